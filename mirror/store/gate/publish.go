package gate

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/base/report/trace"
)

// Verified is an artifact that has been verified and stored, but not yet committed.
type Verified struct {
	Kind     artifact.Kind
	Manifest artifact.Manifest // holds only the record and its sums
	Ref      artifact.Ref
	// Small holds the artifact's contents. It is nil for a blob, which must be read from the store.
	Small  []byte
	Source string // where the artifact came from; may be empty

	transfer *peerTransfer // a slow copy to peers that is still running, or nil
}

// UncommittedError means that a verified artifact is not committed, because there is no quorum.
type UncommittedError struct {
	Verified *Verified
	Err      error
}

func (e *UncommittedError) Error() string { return e.Err.Error() }
func (e *UncommittedError) Unwrap() error { return e.Err }

func (in *intake) verified() *Verified {
	v := &Verified{Kind: in.kind, Manifest: in.man, Ref: in.ref, Small: in.data, Source: in.source}
	if in.kind.IsBlob(in.ref.Size) {
		v.Small = nil
	}
	if in.transfer != nil && in.transfer.detach() {
		v.transfer, in.transfer = in.transfer, nil
	}
	return v
}

// ErrLost means that the blob of a verified artifact is no longer in the store.
var ErrLost = errors.New("its bytes are lost")

// Publish copies a verified artifact to peers and commits it. It returns the committed manifest.
func (g *Gate) Publish(ctx context.Context, v *Verified) (artifact.Manifest, error) {
	ctx, end := g.measure(ctx)
	defer end()

	in := &intake{
		gate:   g,
		kind:   v.Kind,
		man:    v.Manifest,
		ref:    v.Ref,
		data:   v.Small,
		source: v.Source,
	}
	defer in.endSpread()
	defer in.unreserve()

	if v.Small == nil {
		if err := in.reserve(v.Ref.Digest); err != nil {
			return artifact.Manifest{}, err
		}
		if v.transfer != nil && !v.transfer.adopted.Swap(true) {
			in.transfer = v.transfer
		}
	}
	if v.Small == nil && in.transfer == nil {
		err := in.spreadStored(ctx)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, artifact.ErrDamaged) {
			return artifact.Manifest{}, fmt.Errorf("%w: %v", ErrLost, err)
		}
		if err != nil {
			return artifact.Manifest{}, err
		}
	}

	published, err := in.publish(ctx)
	if err == nil && published.Ref(v.Kind) == v.Ref {
		in.reportStored()
	}
	return published, err
}

// publish waits for the peers to acknowledge their copies, and then commits the artifact.
func (in *intake) publish(ctx context.Context) (artifact.Manifest, error) {
	p, err := in.awaitPublication(ctx)
	if err != nil {
		return in.handleSpreadError(ctx, err)
	}
	return in.commit(ctx, p)
}

// awaitPublication waits until peers have acknowledged all blobs, and returns the publication to
// commit.
func (in *intake) awaitPublication(ctx context.Context) (artifact.Publication, error) {
	p := artifact.Publication{Manifest: in.man, Upload: in.upload, Imported: in.staged}
	parts := append([]*intake{in}, in.siblings...)
	for _, part := range parts {
		part.addTo(&p)
	}
	in.gate.addModOfZip(ctx, &p) // while the zip is on its way to the peers

	for _, part := range parts {
		acks, err := part.awaitAcks(ctx)
		if err != nil {
			return p, err
		}
		p.Acks = append(p.Acks, acks...)
	}

	fault.Point(fault.AcksCounted)
	return p, nil
}

// handleSpreadError handles a failure to copy a blob to peers. The ingest still succeeds if another
// node has published the same artifact in the meantime.
func (in *intake) handleSpreadError(ctx context.Context, err error) (artifact.Manifest, error) {
	if published, ok := in.publishedByPeer(ctx); ok {
		return published, nil
	}
	if in.man.Record.IsOwn() && errors.Is(err, artifact.ErrConflict) {
		// Another node committed different hashes for this private version, and the peers had
		// already applied that commit.
		in.reportConflict(ctx, err)
	}
	return artifact.Manifest{}, err
}

// commit adds the publication to the catalog.
func (in *intake) commit(ctx context.Context, p artifact.Publication) (artifact.Manifest, error) {
	defer trace.Begin(ctx, trace.Commit).End()

	published, err := in.gate.config.Catalog.CommitVersion(ctx, p)
	if err != nil {
		err = fmt.Errorf("publish: %w", err)
		if artifact.IsBadData(err) {
			in.reportConflict(ctx, err)
		}
		return artifact.Manifest{}, artifact.NotAbsent(err)
	}

	fault.Point(fault.PublishDone)
	in.gate.stepDone("publish")
	in.logCommitted(ctx, published)
	return published, nil
}

func (in *intake) addTo(p *artifact.Publication) {
	switch in.kind {
	case artifact.Info:
		p.Manifest.Info, p.Info = in.ref, in.data
	case artifact.Mod:
		p.Manifest.Mod = in.ref
		if in.ref.Size <= artifact.MaxInline {
			p.Mod = in.data
		}
	case artifact.Zip:
		p.Manifest.Zip = in.ref
	}
}

// reportConflict alerts the operator that the cluster has already committed a different file or
// different hashes for this version.
func (in *intake) reportConflict(ctx context.Context, err error) {
	if in.upload != nil {
		return // only the publisher needs to know
	}
	in.gate.config.Reporter.Alarm(trace.ID(ctx), FailConflict, err, Event{
		Module: in.man.Module,
		Kind:   in.kind,
		Source: in.source,
	})
}

// republish restores an info or small go.mod whose contents are missing from the catalog. It only
// logs a failure, because the downloaded copy can be served anyway.
func (in *intake) republish(ctx context.Context) {
	if in.kind.IsBlob(in.ref.Size) {
		return // the catalog does not hold the contents of blobs
	}
	if _, err := in.publish(ctx); err != nil {
		in.gate.log.Warn("cannot restore an artifact that the catalog has lost",
			"module", in.man.Module.Path, "version", in.man.Module.Version, "kind", in.kind, "err", err)
	}
}
