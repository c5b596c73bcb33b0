// Package dl presents toolchain modules in the form of Go's download site, which actions/setup-go
// and many Dockerfiles expect.
//
//	/dl/?mode=json&include=all        the releases and their files, newest first
//	/dl/go1.26.1.linux-amd64.tar.gz   golang.org/toolchain@v0.0.1-go1.26.1.linux-amd64, below go/
//	/dl/go1.26.1.windows-amd64.zip    the same for Windows
//	/dl/ARCHIVE.sha256                the SHA-256 of that archive, in hex and without a line break
//
// # Promises
//
//   - An archive depends only on the names and contents of the module's files, which its h1 hash
//     covers. All mirrors therefore send the same bytes.
//   - An archive is streamed. Only the list of its files is in memory, once for all its downloads.
//
// Archives are not compressed. Compression would cost seconds of CPU for each download, and its
// output changes with the library's version.
package dl

import (
	"go/version"
	"strings"

	"modmirror/mirror/artifact/toolchain"
)

// The download site and the module have different names for 32-bit ARM on Linux.
const armInModule, armInFile = "linux-arm", "linux-armv6l"

// ParseName returns the toolchain in the archive with the given file name.
func ParseName(name string) (t toolchain.Toolchain, ok bool) {
	t, ok = toolchain.Parse(strings.TrimSuffix(strings.TrimSuffix(name, ".zip"), ".tar.gz"))
	if t.Platform == armInFile {
		t.Platform = armInModule
	}
	return t, ok && fileOf(t).Filename == name
}

func isZip(t toolchain.Toolchain) bool { return strings.HasPrefix(t.Platform, "windows-") }

// Release is an element of the index.
type Release struct {
	Version string `json:"version"`
	Stable  bool   `json:"stable"`
	Files   []File `json:"files"`
}

// File describes an archive.
type File struct {
	Filename string `json:"filename"`
	OS       string `json:"os"`
	Arch     string `json:"arch"`
	Version  string `json:"version"`
	Kind     string `json:"kind"`
	// SHA256 is empty if the hash is unknown. Bazel's rules_go needs the key, and then checks nothing.
	SHA256 string `json:"sha256"`
}

func fileOf(t toolchain.Toolchain) File {
	if t.Platform == armInModule {
		t.Platform = armInFile
	}

	f := File{Filename: t.String() + ".tar.gz", Version: t.Release, Kind: "archive"}
	f.OS, f.Arch, _ = strings.Cut(t.Platform, "-")
	if isZip(t) {
		f.Filename = t.String() + ".zip"
	}
	return f
}

// Index groups a result of [toolchain.ParseList] by release. sums has the known hashes.
func Index(listed []toolchain.Toolchain, sums map[toolchain.Toolchain]string) []Release {
	index := []Release{}
	for i, t := range listed {
		if i == 0 || t.Release != listed[i-1].Release {
			index = append(index, Release{Version: t.Release, Stable: toolchain.IsStable(t.Release)})
		}

		f := fileOf(t)
		f.SHA256 = sums[t]
		last := &index[len(index)-1]
		last.Files = append(last.Files, f)
	}
	return index
}

// Current returns the newest release of each of the two newest stable series in an index.
func Current(index []Release) []Release {
	current, series := []Release{}, ""
	for _, r := range index {
		if r.Stable && len(current) < 2 && version.Lang(r.Version) != series {
			current, series = append(current, r), version.Lang(r.Version)
		}
	}
	return current
}
