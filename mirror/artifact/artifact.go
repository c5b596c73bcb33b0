// Package artifact defines the types that all packages share: manifests, records, digests and
// classes of errors. It also provides the functions that validate untrusted input.
//
// A module version has three artifacts (go.dev/ref/mod#goproxy-protocol): its info (JSON), its
// go.mod and its zip. A [Digest] is the SHA-256 of an artifact's bytes. A sum ("h1:…") is the hash
// in go.sum, which for a zip covers only the names and contents of its files.
//
// A [Record] holds the sums of one version, with the proof that a checksum database contains them.
// A [Manifest] holds the record and the digests of the artifacts published so far. Publishing more
// artifacts adds to it, but never changes the existing ones; see [Manifest.Merge].
//
// [CheckZip] validates a module zip and computes its sum. [ModSum] computes the sum of a go.mod.
// [CanonicalInfo] and [ParseList] normalize an upstream's answers. Only [CheckOf] compares a sum
// with a record.
//
// The package imports only the lowest packages of base, uses no network and writes no file.
//
// Subpackages:
//
//	names       paths, patterns and ranges of versions
//	gomod       go.mod files
//	toolchain   Go releases as module versions
//	checkpoint  checkpoints of a transparency log, and its witnesses
//	bulk        the wire format in which nodes exchange many blobs at once
package artifact

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
)

// Kind identifies one of the three artifacts of a module version.
type Kind uint8

// The artifacts of a module version, in the order in which the go command asks for them.
const (
	Info Kind = iota + 1 // JSON with version and time; not authenticated by any checksum database
	Mod                  // the go.mod file
	Zip                  // the source code
)

// String returns the file name extension that the GOPROXY protocol uses for k, without the dot.
func (k Kind) String() string {
	switch k {
	case Info:
		return "info"
	case Mod:
		return "mod"
	case Zip:
		return "zip"
	}
	return fmt.Sprintf("Kind(%d)", uint8(k))
}

// These are size limits in bytes. The limits for zip and go.mod files are the same as in the go
// command (golang.org/x/mod/zip).
const (
	MaxInfo   = 1 << 20   // maximum size of a .info file
	MaxMod    = 16 << 20  // maximum size of a go.mod file
	MaxZip    = 500 << 20 // maximum size of a zip
	MaxInline = 64 << 10  // a larger .info or go.mod is stored as a blob, not in a Raft entry
)

// Limit returns the largest size in bytes that an artifact of kind k may have.
func (k Kind) Limit() int64 {
	switch k {
	case Info:
		return MaxInfo
	case Mod:
		return MaxMod
	case Zip:
		return MaxZip
	}
	return 0
}

// IsBlob reports whether an artifact of kind k and the given size is stored as a file.
// Other artifacts are inline: the catalog holds their bytes.
func (k Kind) IsBlob(size int64) bool { return k == Zip || size > MaxInline }

// Digest is the SHA-256 of an artifact's bytes, and its name in the store. It is not a go.sum
// hash.
type Digest [sha256.Size]byte

// DigestOf returns the digest of b.
func DigestOf(b []byte) Digest { return sha256.Sum256(b) }

// String returns d as 64 lower-case hexadecimal digits.
func (d Digest) String() string { return hex.EncodeToString(d[:]) }

// ParseDigest parses a digest. It accepts only the exact format produced by [Digest.String].
func ParseDigest(s string) (Digest, error) {
	var d Digest
	b, err := hex.DecodeString(s)
	if err != nil || copy(d[:], b) != len(b) || d.String() != s {
		return Digest{}, fmt.Errorf("malformed digest %q", s)
	}
	return d, nil
}

// Ref is the digest and the size of an artifact. The zero Ref means "not published".
type Ref struct {
	Digest Digest
	Size   int64
}

// RefOf returns the Ref of b.
func RefOf(b []byte) Ref { return Ref{Digest: DigestOf(b), Size: int64(len(b))} }

// IsZero reports whether r is the zero Ref.
func (r Ref) IsZero() bool { return r == Ref{} }

// String returns the digest and the size, for messages.
func (r Ref) String() string { return fmt.Sprintf("sha256:%s (%d bytes)", r.Digest, r.Size) }
