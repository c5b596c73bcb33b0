package gate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Offer is a version that an operator imports from another store. Any of its files may be nil.
type Offer struct {
	Module    module.Version
	Info, Mod []byte
	Zip       io.Reader
	ZipSize   int64
	// ZipSum is the go.sum hash of the zip. It is set only if a private version is imported without
	// its zip.
	ZipSum string
	// Provenance is set if a client has uploaded the version to the mirror that it comes from. The
	// version then stays an upload, whose loss a restore reports.
	Provenance *artifact.Provenance
}

// body returns a reader for the file of kind k, and its size. The reader is nil if the offer does
// not include that file.
func (o Offer) body(k artifact.Kind) (io.Reader, int64) {
	switch {
	case k == artifact.Zip:
		return o.Zip, o.ZipSize
	case k == artifact.Mod && o.Mod != nil:
		return bytes.NewReader(o.Mod), int64(len(o.Mod))
	case k == artifact.Info && o.Info != nil:
		return bytes.NewReader(o.Info), int64(len(o.Info))
	}
	return nil, 0
}

// importSource is the source name of imported files in logs and events.
const importSource = "import"

// ImportRecord returns a manifest that contains only the version's record, which it looks up if
// necessary. A new private version has no record yet.
//
// If the checksum database does not contain a public version, ImportRecord returns
// artifact.ErrUnrecorded at once. Imported versions are not fresh releases, so waiting for the
// database to catch up would not help.
func (g *Gate) ImportRecord(ctx context.Context, current artifact.Manifest) (artifact.Manifest, error) {
	if !current.Record.IsZero() || g.config.Private.IsServed(current.Module.Path) {
		return withoutArtifacts(current), nil
	}

	man, err := g.lookUp(ctx, current.Module)
	if artifact.IsAbsent(err) {
		err = artifact.ErrUnrecorded
	}
	return man, err
}

// Stage verifies the offered files that the current manifest lacks, and puts their blobs into the
// store. The caller must release the result. A file that fails verification is neither reported nor
// quarantined, because the operator sees the error and still has the original.
func (g *Gate) Stage(ctx context.Context, current artifact.Manifest, offer Offer) (*Staged, error) {
	ctx, end := g.measure(ctx)
	defer end()

	s := &Staged{}
	man, err := g.ImportRecord(ctx, current)
	if err != nil {
		return nil, err
	}
	if man.Record.IsZero() && (offer.Mod == nil || offer.Zip == nil) {
		return nil, fmt.Errorf("a private version needs its go.mod and its zip: %w", artifact.ErrBadRequest)
	}

	for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
		body, size := offer.body(k)
		if body == nil || !current.Ref(k).IsZero() {
			continue
		}

		in := &intake{
			gate:     g,
			kind:     k,
			man:      man,
			quiet:    true,
			noSpread: true,
			staged:   true,
		}
		if man.Record.IsZero() { // a new private version
			in.upload = offer.Provenance
		}
		in.modSum = func(context.Context) (string, error) { return artifact.ModSum(offer.Mod), nil }
		s.parts = append(s.parts, in)
		if err := in.accept(ctx, body, size, importSource); err != nil {
			s.Release()
			return nil, importError(k, err)
		}
	}
	return s, nil
}

// RestoreZip stores the offered zip of a version whose published zip is missing from this node. It
// needs no quorum. If the zip has the recorded h1 but other bytes, the error is a [RepackedError].
func (g *Gate) RestoreZip(ctx context.Context, current artifact.Manifest, offer Offer) error {
	in := &intake{gate: g, kind: artifact.Zip, man: withoutArtifacts(current), want: current.Zip, quiet: true}
	defer in.unreserve()

	if err := in.accept(ctx, offer.Zip, offer.ZipSize, importSource); err != nil {
		return importError(artifact.Zip, err)
	}
	if in.ref != current.Zip {
		return &RepackedError{Verified: in.verified()}
	}
	in.reportStored()
	return nil
}

// importError rewords the error for an imported file, so that it does not blame an upstream.
func importError(k artifact.Kind, err error) error {
	if m, ok := errors.AsType[*mismatchError](err); ok {
		return fmt.Errorf("the %s has %s, and %s has %s: %w",
			m.line, m.got, m.wantFrom, m.want, artifact.ErrVerification)
	}
	if errors.Is(err, artifact.ErrInvalidMod) { // an import would take it for a refusal by the mirror's settings
		return fmt.Errorf("%v: %w", err, artifact.ErrVerification)
	}
	return fmt.Errorf("%s: %w", k, err)
}
