package importer

import (
	"context"
	"errors"
	"fmt"
	"io"

	"modmirror/cmd/internal/feature/importer/source"
	"modmirror/mirror/artifact"
	"modmirror/mirror/store/gate"
)

// versionFiles holds a version's files, as read from the source, until they are uploaded.
type versionFiles struct {
	gate.Offer
	zip *source.Zip // nil if no zip was opened
}

// open reads a version's files from the source. It ignores a malformed .info file, because the
// mirror can do without it.
func (f *versionFiles) open(ctx context.Context, v source.Version) error {
	f.Module, f.Provenance = v.Module, v.Provenance
	info, err := v.Read(ctx, artifact.Info)
	if err == nil {
		f.Info, err = artifact.CanonicalInfo(info, v.Module)
	}
	if err != nil && !artifact.IsAbsent(err) && !artifact.IsBadData(err) {
		return err
	}

	if v.Mod {
		f.Mod, err = v.Read(ctx, artifact.Mod)
		if err != nil && !artifact.IsAbsent(err) {
			return err
		}
	}

	if v.Zip {
		f.zip, err = v.OpenZip(ctx)
		if err != nil && !artifact.IsAbsent(err) {
			return err
		}
	}
	if f.zip != nil {
		f.Zip = io.NewSectionReader(f.zip, 0, f.zip.Size)
		f.ZipSize = f.zip.Size
	}
	return nil
}

func (f *versionFiles) close() {
	if f.zip != nil {
		// The error can be ignored. The zip was only read, and the download directory is removed
		// when the import ends.
		_ = f.zip.Close()
	}
}

func (f *versionFiles) size() int64 { return sizeOf(f.Offer) }

// sums returns the go.sum hashes of a private version, or an error if it is incomplete.
func (f *versionFiles) sums(ctx context.Context) (modSum, zipSum string, err error) {
	switch {
	case f.zip == nil:
		return "", "", fmt.Errorf("it is private, and the source does not have its zip: %w", errIncomplete)
	case f.Mod == nil:
		return "", "", fmt.Errorf("it is private, and the source does not have its go.mod: %w", errIncomplete)
	}

	sums, err := artifact.CheckZip(ctx, f.zip, f.ZipSize, f.Module)
	if err != nil {
		return "", "", fmt.Errorf("not a module zip: %w", err)
	}
	return artifact.ModSum(f.Mod), sums.H1, nil
}

// checkMod verifies that the go.mod file matches the copy inside the zip. This catches a
// half-written go.mod file that still parses. It also catches a cache that fetched one file before
// a git tag was moved and the other afterward.
func (f *versionFiles) checkMod() error {
	err := gate.CompareMod(f.zip, f.ZipSize, f.Module, f.Mod)
	switch {
	case errors.Is(err, gate.ErrModCutShort):
		return fmt.Errorf("%v: %w", err, errIncomplete)
	case errors.Is(err, gate.ErrModDiffers):
		return fmt.Errorf("%v, and no go.sum confirms it: %w", err, artifact.ErrVerification)
	}
	return err
}
