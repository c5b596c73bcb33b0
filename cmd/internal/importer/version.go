package importer

import (
	"context"
	"errors"
	"fmt"
	"io"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/importer/source"
	"modmirror/mirror/artifact"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/warm/modlist"
)

var errIncomplete = errors.New("incomplete")

// outcome is the result of importing one version. If neither imported nor stored is set, the
// version was skipped because of an error or a hash mismatch.
type outcome struct {
	imported    bool
	stored      bool // whether the mirror already had the version
	private     bool
	pinned      bool // whether the zip's hash matches a line in a go.sum file
	noZip       bool
	bytes       int64
	differences []string
}

// files holds a version's files, as read from the source, until they are uploaded.
type files struct {
	gate.Offer
	zip *source.Zip // nil if no zip was opened
}

func (r *run) importVersion(ctx context.Context, v source.Version) (out outcome, err error) {
	if v.Err != nil {
		return out, v.Err
	}
	if err := modlist.Check(v.Module); err != nil {
		return out, fmt.Errorf("%v: %w", err, artifact.ErrBadRequest)
	}

	s, err := r.Target.State(ctx, v.Module)
	switch {
	case v.ZipSum != "" && (s.Private || IsRefused(err)):
		// The source has no zip, so import only the go.mod file. Try this even if the mirror
		// refuses the version, because it still serves the go.mod file of a removed version.
		return r.importGoMod(ctx, v, s)
	case err != nil:
		return out, err
	case s.Private:
		return r.importPrivate(ctx, v, s)
	case v.Private:
		return out, fmt.Errorf("it is private in the source; give it a `match` entry under `private`: %w", artifact.ErrPolicy)
	case s.ModSum == "" && module.MatchPrefixPatterns(r.NoLookup, v.Module.Path):
		return out, fmt.Errorf("it matches your GONOSUMDB, GOPRIVATE or ATHENS_GONOSUM_PATTERNS; give it a `match` entry under `private`, "+
			"or set GONOSUMDB=none if it is public: %w", artifact.ErrPolicy)
	}
	return r.importPublic(ctx, v, s)
}

func (r *run) importPublic(ctx context.Context, v source.Version, s State) (outcome, error) {
	// Read only the files that the mirror lacks.
	v.Mod = v.Mod && !s.Mod
	v.Zip = v.Zip && !s.Zip

	var f files
	if v.Mod || v.Zip {
		if r.DryRun {
			return outcome{imported: true, noZip: !v.Zip && !s.Zip}, nil
		}

		defer f.close()
		if err := r.openPublic(ctx, v, &f); err != nil {
			return outcome{}, err
		}
	}

	switch {
	case f.Mod != nil || f.zip != nil:
		return outcome{imported: true, noZip: f.zip == nil && !s.Zip, bytes: f.size()}, r.Target.Import(ctx, f.Offer)
	case s.Mod || s.Zip:
		return outcome{stored: true}, nil
	}
	return outcome{}, fmt.Errorf("the source has neither its go.mod nor its zip: %w", errIncomplete)
}

// SmallVersion is the size in bytes of the largest version that is sent in a batch.
const SmallVersion = 128 << 10

// openPublic opens the files of a public version. Before a download or a large upload, it has the
// mirror look up the version in the checksum database, because the transfer would be wasted if the
// version is unknown there.
func (r *run) openPublic(ctx context.Context, v source.Version, f *files) error {
	if !v.IsInDir() {
		if err := r.Target.Prepare(ctx, v.Module); err != nil {
			return err
		}
		return f.open(ctx, v)
	}

	if err := f.open(ctx, v); err != nil || f.size() <= SmallVersion {
		return err
	}
	return r.Target.Prepare(ctx, v.Module)
}

// importPrivate imports a private version. It reads the source even if the version is already
// stored, to detect that the mirror has built different content from git.
func (r *run) importPrivate(ctx context.Context, v source.Version, s State) (outcome, error) {
	out := outcome{private: true, stored: s.Mod && s.Zip}
	pins := r.Sums.Versions[v.Module]

	var f files
	if err := f.open(ctx, v); err != nil {
		return out, err
	}
	defer f.close()

	modSum, zipSum, err := f.sums(ctx)
	// If neither the source's own record nor a go.sum file vouches for the go.mod file, check it
	// against the copy inside the zip.
	if err == nil && !v.Private && !pins.Has(artifact.Mod, modSum) {
		err = f.checkMod()
	}

	if out.stored {
		out.differences, _ = pins.Compare("the mirror", s.ModSum, s.ZipSum)
		if errors.Is(err, errIncomplete) || artifact.IsRefusal(err) {
			// The source's copy is broken, but that does not matter because the mirror already has
			// the version.
			return out, nil
		}
		if err == nil && (modSum != s.ModSum || zipSum != s.ZipSum) {
			out.differences = append(out.differences,
				fmt.Sprintf("the mirror has zip %s and go.mod %s, and the source has %s and %s", s.ZipSum, s.ModSum, zipSum, modSum))
		}
		return out, err
	}
	if err != nil {
		return out, err
	}

	out.differences, out.imported = pins.Compare("the source", modSum, zipSum)
	out.pinned = pins.Has(artifact.Zip, zipSum)
	if !out.imported || r.DryRun {
		return out, nil
	}

	out.bytes = f.size()
	return out, r.Target.Import(ctx, f.Offer)
}

// open reads a version's files from the source. It ignores a malformed .info file, because the
// mirror can do without it.
func (f *files) open(ctx context.Context, v source.Version) error {
	f.Module = v.Module
	info, err := v.Read(ctx, artifact.Info)
	if err == nil {
		f.Info, err = artifact.CanonicalInfo(info, v.Module)
	}
	if err != nil && !artifact.IsAbsent(err) && !artifact.IsRefusal(err) {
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
		f.Zip, f.ZipSize = io.NewSectionReader(f.zip, 0, f.zip.Size), f.zip.Size
	}
	return nil
}

func (f *files) close() {
	if f.zip != nil {
		// The error can be ignored. The zip was only read, and the download directory is removed
		// when the import ends.
		_ = f.zip.Close()
	}
}

func (f *files) size() int64 { return sizeOf(f.Offer) }

// sums returns the go.sum hashes of a private version, or an error if it is incomplete.
func (f *files) sums(ctx context.Context) (modSum, zipSum string, err error) {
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
func (f *files) checkMod() error {
	err := gate.CompareMod(f.zip, f.ZipSize, f.Module, f.Mod)
	switch {
	case errors.Is(err, gate.ErrModCutShort):
		return fmt.Errorf("%v: %w", err, errIncomplete)
	case errors.Is(err, gate.ErrModDiffers):
		return fmt.Errorf("%v, and no go.sum confirms it: %w", err, artifact.ErrRefused)
	}
	return err
}
