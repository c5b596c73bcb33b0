package lfs

import (
	"archive/zip"
	"io"
	"path"
	"regexp"
	"strings"

	"modmirror/mirror/base/bounded"
)

var lfsAttribute = regexp.MustCompile(`(?m)^[^#\n]*\sfilter=lfs\b`)

// Use describes the traces of Git LFS in a module zip, which may explain why its hash differs from
// go.sum. The go command zips the content of such files only where git-lfs is installed.
type Use struct {
	Pointer    string // the first file that is a pointer, if any
	Attributes string // a .gitattributes file that turns LFS on, if there is no pointer before it
}

// Find searches a module zip for traces of Git LFS.
func Find(r io.ReaderAt, size int64) (use Use, err error) {
	const maxAttributes = 1 << 20 // bytes

	z, err := zip.NewReader(r, size)
	if err != nil {
		return use, err
	}

	for _, f := range z.File {
		_, name, _ := strings.Cut(f.Name, "@")
		_, name, _ = strings.Cut(name, "/")
		isAttributes := path.Base(name) == ".gitattributes"
		if !isAttributes && !MayBePointer(f.UncompressedSize64) {
			continue
		}

		text, err := bounded.ReadStart(f.Open, maxAttributes)
		_, isPointer := Parse(text)
		switch {
		case err != nil:
			return use, err
		case isAttributes && lfsAttribute.Match(text):
			use.Attributes = name
		case isPointer:
			use.Pointer = name
			return use, nil
		}
	}
	return use, nil
}
