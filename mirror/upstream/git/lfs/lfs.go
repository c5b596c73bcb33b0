// Package lfs reads the pointers of Git LFS, and downloads their objects. A pointer stands in git for
// the content of a file:
//
//	version https://git-lfs.github.com/spec/v1
//	oid sha256:4d7a214614ab2935c943f9e0ff69d22eadbb8f32b1258daaa5e2ca24d17e2393
//	size 12345
//
// A client posts a list of objects to the repository's LFS server, gets a link for each, and
// downloads those. The specifications of both are in github.com/git-lfs/git-lfs, below docs.
//
// The git-lfs program is not used, because it lets a repository's .lfsconfig choose the server.
//
// Promises:
//   - A download succeeds only if each object has the size and SHA-256 of its pointer.
//   - No object is downloaded for a list of which the server says that it lacks one.
//   - The git credential goes only to the repository's origin, and a link's headers only to its own.
//   - No error contains the path, query or headers of a link, which may work like a password.
package lfs

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"regexp"
	"strconv"
)

// The size of a pointer is within these limits, in bytes.
const (
	minPointer = 100
	maxPointer = 1024
)

// Object identifies the content of a file.
type Object struct {
	OID  string `json:"oid"` // the SHA-256, in hexadecimal
	Size int64  `json:"size"`
}

// Pointer is a parsed pointer file.
type Pointer struct {
	Object
	// HasExtension is true if a program on the author's machine has transformed the content.
	HasExtension bool
}

// ContentDigest returns the SHA-256 of the file that the pointer stands for, in hexadecimal.
func (p Pointer) ContentDigest() string {
	if p.Size == 0 { // git-lfs then ignores the OID
		return fmt.Sprintf("%x", sha256.Sum256(nil))
	}
	return p.OID
}

// pointerText is as lenient as git-lfs, which accepts CRLF, blank lines, and two older versions.
var pointerText = regexp.MustCompile(
	`^version (?:https://(?:git-lfs|hawser)\.github\.com/spec/v1|http://git-media\.io/v/2)(?:\r?\n)+` +
		`(ext-\d-\w.*(?:\r?\n)+)*` +
		`oid sha256:([0-9a-f]{64})(?:\r?\n)+` +
		`size (\+?\d+)$`)

// MayBePointer reports whether a file of this size can be a pointer.
func MayBePointer(size uint64) bool { return minPointer <= size && size <= maxPointer }

// Parse parses the text of a file. It returns false if that is no pointer.
func Parse(text []byte) (Pointer, bool) {
	match := pointerText.FindSubmatch(bytes.TrimSpace(text))
	if match == nil {
		return Pointer{}, false
	}

	size, err := strconv.ParseInt(string(match[3]), 10, 64)
	if err != nil {
		return Pointer{}, false
	}
	return Pointer{Object: Object{OID: string(match[2]), Size: size}, HasExtension: match[1] != nil}, true
}
