package browse

import (
	"bytes"
	"go/build"
	"io"
	"path"
	"strings"
)

// Platform is a build target, such as linux/amd64.
type Platform struct{ GOOS, GOARCH string }

func (p Platform) String() string { return p.GOOS + "/" + p.GOARCH }

// platforms are the targets for which documentation can be shown. The default is the first one for
// which a package has files.
var platforms = []Platform{
	{"linux", "amd64"},
	{"windows", "amd64"},
	{"darwin", "amd64"},
	{"js", "wasm"},
	{"wasip1", "wasm"},
	{"freebsd", "amd64"},
	{"netbsd", "amd64"},
	{"openbsd", "amd64"},
	{"dragonfly", "amd64"},
	{"solaris", "amd64"},
	{"illumos", "amd64"},
	{"aix", "ppc64"},
	{"plan9", "amd64"},
	{"android", "arm64"},
	{"ios", "arm64"},
	{"zos", "s390x"},
}

const (
	commonPlatforms = 4  // the number of widely used targets at the start of platforms
	defaultGOOS     = "" // selects a package's default platform
)

// platformSet has a bit for each element of platforms.
type platformSet uint32

// has reports whether the set contains platforms[i].
func (s platformSet) has(i int) bool { return s&(1<<i) != 0 }

// platformsOf returns the platforms on which a Go file is compiled, judging by its name and the
// build constraints in its header. It assumes that cgo is enabled.
func platformsOf(name string, header []byte) (set platformSet) {
	c := build.Context{
		Compiler:    "gc",
		CgoEnabled:  true,
		ReleaseTags: build.Default.ReleaseTags,
		OpenFile:    func(string) (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(header)), nil },
	}
	if !bytes.Contains(header, []byte("go:build")) && !bytes.Contains(header, []byte("+build")) {
		// Without build constraints, only the file name matters, so a minimal header will do.
		header = []byte("package p")
	}

	for i, p := range platforms {
		c.GOOS, c.GOARCH = p.GOOS, p.GOARCH
		if ok, _ := c.MatchFile("", path.Base(name)); ok { // a malformed constraint matches nothing
			set |= 1 << i
		}
	}
	return set
}

// platformInName returns the system and the architecture that a file's name restricts it to, such
// as "linux" and "arm64" for zerrors_linux_arm64.go.
func platformInName(name string) (terms []string) {
	nowhere := build.Context{
		OpenFile: func(string) (io.ReadCloser, error) { return io.NopCloser(strings.NewReader("package p")), nil },
	}

	base, _, _ := strings.Cut(path.Base(name), ".")
	words := strings.Split(base, "_")[1:]
	for i := len(words) - 1; i >= 0 && len(terms) < 2; i-- {
		if ok, _ := nowhere.MatchFile("", "x_"+words[i]+".go"); ok {
			break
		}
		terms = append(terms, words[i])
	}
	return terms
}
