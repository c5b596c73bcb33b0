package gate

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/bounded"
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
	want, inZip, err := readModInZip(f, size, mv, artifact.Mod.Limit())
	if err != nil {
		return err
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

// readModInZip returns up to limit bytes of the go.mod in a zip that has passed artifact.CheckZip. If
// the zip has none, it returns the file that the go command generates.
func readModInZip(f io.ReaderAt, size int64, mv module.Version, limit int64) (mod []byte, inZip bool, _ error) {
	z, err := zip.NewReader(f, size)
	if err != nil {
		return nil, false, err
	}

	name := mv.String() + "/go.mod"
	i := slices.IndexFunc(z.File, func(f *zip.File) bool { return f.Name == name })
	if i < 0 {
		return generatedMod(mv), false, nil
	}

	mod, err = bounded.ReadStart(z.File[i].Open, limit)
	return mod, true, err
}

// generatedMod returns the .mod file of a version whose author has written no go.mod.
func generatedMod(mv module.Version) []byte {
	return fmt.Appendf(nil, "module %s\n", modfile.AutoQuote(mv.Path))
}
