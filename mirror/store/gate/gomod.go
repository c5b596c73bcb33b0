package gate

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
)

// Errors of [CompareMod].
var (
	ErrModCutShort = errors.New("its go.mod is truncated")
	ErrModDiffers  = errors.New("its go.mod differs from the one in its zip")
)

// CompareMod compares the .mod file mod with the go.mod in a zip that has passed artifact.CheckZip.
// Line endings may differ, because .gitattributes applies only to the zip. For a zip without a
// go.mod, the go command generates a one-line .mod file. In that case, CompareMod only checks that
// mod is not a truncated copy of that line.
func CompareMod(f io.ReaderAt, size int64, mv module.Version, mod []byte) error {
	z, err := zip.NewReader(f, size)
	if err != nil {
		return err
	}

	name := mv.String() + "/go.mod"
	// Drop all other entries, because the zip may also contain a directory named go.mod.
	z.File = slices.DeleteFunc(z.File, func(f *zip.File) bool { return f.Name != name })
	inZip := len(z.File) > 0
	want := fmt.Appendf(nil, "module %s\n", modfile.AutoQuote(mv.Path))
	if inZip {
		if want, err = fs.ReadFile(z, name); err != nil {
			return err
		}
	}

	want = bytes.ReplaceAll(want, []byte("\r"), nil)
	mod = bytes.ReplaceAll(mod, []byte("\r"), nil)
	switch {
	case bytes.Equal(want, mod):
		return nil
	case bytes.HasPrefix(want, bytes.TrimRight(mod, "\x00")):
		return ErrModCutShort
	case inZip:
		return ErrModDiffers
	}
	return nil
}
