package importer

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/feature/importer/source"
	"modmirror/mirror/artifact"
	"modmirror/mirror/warm/modlist"
)

var errIncomplete = errors.New("incomplete")

// outcome is the result of importing one version. If neither imported nor alreadyStored is set, the
// version was skipped because of an error or a hash mismatch.
type outcome struct {
	imported      bool
	alreadyStored bool // whether the mirror already had the version
	private       bool
	pinned        bool     // whether the zip's hash matches a line in a go.sum file
	noZip         bool     // whether the version was imported without a zip
	bytes         int64    // total size of the imported files
	differences   []string // a message for each hash mismatch
}

// importVersion asks the mirror for the state of v, and imports v as a public or a private version.
// It refuses v if the mirror considers it public but the source or Config.NoLookup marks it as
// private. The mirror would otherwise leak its name by looking it up in a checksum database.
func (r *run) importVersion(ctx context.Context, v source.Version) (out outcome, err error) {
	if v.Err != nil {
		return out, v.Err
	}
	if err := modlist.Check(v.Module); err != nil {
		return out, fmt.Errorf("%v: %w", err, artifact.ErrBadRequest)
	}

	state, err := r.Target.State(ctx, v.Module)
	switch {
	case v.ZipSum != "" && (state.Private || IsRefused(err)):
		// The source has no zip, so import only the go.mod file. Try this even if the mirror
		// refuses the version, because it still serves the go.mod file of a removed version.
		return r.importGoMod(ctx, v, state)
	case err != nil:
		return out, err
	case state.Private:
		return r.importPrivate(ctx, v, state)
	case v.Private:
		return out, fmt.Errorf("it is private in the source; give it a `match` entry under `private`: %w", artifact.ErrPolicy)
	case state.ModSum == "" && module.MatchPrefixPatterns(r.NoLookup, v.Module.Path):
		return out, fmt.Errorf("it matches your GONOSUMDB, GOPRIVATE or ATHENS_GONOSUM_PATTERNS; "+
			"if it is private, give it a `match` entry under `private`: %w", artifact.ErrPolicy)
	}
	return r.importPublic(ctx, v, state)
}

func (r *run) importPublic(ctx context.Context, v source.Version, state api.ImportState) (outcome, error) {
	// Read only the files that the mirror lacks.
	v.Mod = v.Mod && !state.Mod
	v.Zip = v.Zip && !state.Zip

	var upload versionFiles
	if v.Mod || v.Zip {
		if r.DryRun && state.Refusal != "" {
			return outcome{}, artifact.Rejected("%s", state.Refusal)
		}
		if r.DryRun {
			return outcome{imported: true, noZip: !v.Zip && !state.Zip}, nil
		}

		defer upload.close()
		if err := r.openPublic(ctx, v, &upload); err != nil {
			return outcome{}, err
		}
	}

	switch {
	case upload.Mod != nil || upload.zip != nil:
		out := outcome{imported: true, noZip: upload.zip == nil && !state.Zip, bytes: upload.size()}
		return out, r.Target.Import(ctx, upload.Offer)
	case state.Mod || state.Zip:
		return outcome{alreadyStored: true}, nil
	}
	return outcome{}, fmt.Errorf("the source has neither its go.mod nor its zip: %w", errIncomplete)
}

// SmallVersion is the size in bytes up to which a version's files are uploaded in one request
// together with those of other versions.
const SmallVersion = 128 << 10

// openPublic opens the files of a public version. Before a download or a large upload, it asks the
// mirror to look up the version in the checksum database, because the transfer would be wasted if
// the version is unknown there.
func (r *run) openPublic(ctx context.Context, v source.Version, f *versionFiles) error {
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
// stored: the mirror may have built its copy from git, and the operator must learn if that copy
// differs from the source's.
func (r *run) importPrivate(ctx context.Context, v source.Version, state api.ImportState) (outcome, error) {
	out := outcome{private: true, alreadyStored: state.Mod && state.Zip}
	goSum := r.Sums.Versions[v.Module]

	var upload versionFiles
	defer upload.close()

	var modSum, zipSum string
	err := upload.open(ctx, v)
	if err == nil {
		modSum, zipSum, err = upload.sums(ctx)
	}
	// Unless the source has itself recorded the version as private, or a go.sum file lists the hash
	// of its go.mod, check the go.mod against the copy inside the zip.
	if err == nil && !v.Private && !goSum.Has(artifact.Mod, modSum) {
		err = upload.checkMod()
	}

	if out.alreadyStored {
		out.differences, _ = goSum.Compare("the mirror", state.ModSum, state.ZipSum)
		if errors.Is(err, errIncomplete) || artifact.IsBadData(err) {
			// The source's copy is broken, but that does not matter because the mirror already has
			// the version.
			return out, nil
		}
		if err == nil && (modSum != state.ModSum || zipSum != state.ZipSum) {
			mismatch := fmt.Sprintf("the mirror has zip %s and go.mod %s, and the source has %s and %s",
				state.ZipSum, state.ModSum, zipSum, modSum)
			out.differences = append(out.differences, mismatch)
		}
		return out, err
	}
	if err != nil {
		return out, err
	}

	out.differences, out.imported = goSum.Compare("the source", modSum, zipSum)
	out.pinned = goSum.Has(artifact.Zip, zipSum)
	if !out.imported || r.DryRun {
		return out, nil
	}

	out.bytes = upload.size()
	return out, r.Target.Import(ctx, upload.Offer)
}

// importGoMod imports only the go.mod file of a private version. It is used when the source
// provides the zip's hash but not the zip itself.
func (r *run) importGoMod(ctx context.Context, v source.Version, state api.ImportState) (outcome, error) {
	out := outcome{private: true, alreadyStored: state.Mod}
	var upload versionFiles
	if err := upload.open(ctx, v); err != nil {
		return out, err
	}
	if upload.Mod == nil {
		return out, fmt.Errorf("the source has neither its go.mod nor its zip: %w", errIncomplete)
	}

	modSum := artifact.ModSum(upload.Mod)
	if state.ModSum != "" && (modSum != state.ModSum || v.ZipSum != state.ZipSum) {
		out.differences = []string{fmt.Sprintf("the mirror has zip %s and go.mod %s, and the source has %s and %s",
			state.ZipSum, state.ModSum, v.ZipSum, modSum)}
	}
	if out.alreadyStored || out.differences != nil {
		return out, nil
	}

	out.differences, out.imported = r.Sums.Versions[v.Module].Compare("the source", modSum, v.ZipSum)
	out.noZip = true
	out.bytes = upload.size()
	upload.ZipSum = v.ZipSum
	if !out.imported || r.DryRun {
		return out, nil
	}
	return out, r.Target.Import(ctx, upload.Offer)
}
