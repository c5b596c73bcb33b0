package gate

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/base/retry"
)

// An ingest brings one artifact, such as the zip of example.com/m@v1.0.0, from an upstream into the
// mirror. It has six steps: (1) get the record, which holds the expected go.sum hashes, (2)
// download to a temporary file, the draft, (3) check the draft against the record, (4) store it,
// (5) spread it, that is, copy it to peers, and (6) publish the manifest. To save time, step 5 begins
// with step 3, and an info or go.mod is downloaded during step 1. A zip waits for its record. The
// package comment explains what a crash leaves behind at each step.

// RepackedError means that a source has delivered the files of a published zip in other bytes. That
// zip is verified and stored. [Gate.Publish] can commit it once the published one is dropped.
type RepackedError struct{ Verified *Verified }

func (*RepackedError) Error() string {
	return "the zip has the recorded hash, but is packed differently"
}

// Options holds the settings of an ingest for which no client waits.
type Options struct {
	Pace Pacer // limits the download rate; may be nil
	// IsFollowing is true for the copy of another mirror. The version is then logged at the debug
	// level, because the follower logs a summary of its progress.
	IsFollowing bool
}

// Ingest fetches, verifies and publishes the artifact of kind k. It takes the version's current
// manifest. It returns the new manifest, and the artifact's contents if they are in memory. Its errors
// do not name the artifact.
//
// If the current manifest already lists an info or go.mod, the upstream must deliver the same bytes.
// A zip needs only the recorded h1; see [RepackedError]. For a new private version, all three
// artifacts are fetched regardless of k. If the source has no .info file for it, the manifest is
// published without one.
func (g *Gate) Ingest(ctx context.Context, current artifact.Manifest, k artifact.Kind,
	o Options) (artifact.Manifest, []byte, error) {
	ctx, end := g.measure(ctx)
	defer end()
	return g.ingest(ctx, current, k, o)
}

func (g *Gate) ingest(ctx context.Context, current artifact.Manifest, k artifact.Kind,
	o Options) (artifact.Manifest, []byte, error) {
	if err := cmp.Or(g.config.Store.Err(), g.config.CheckSpace(0)); err != nil {
		return current, nil, err // do not fetch bytes that cannot be stored
	}

	mv := current.Module
	if current.Record.IsZero() && g.config.Private.IsServed(mv.Path) && !g.ComputesSums() {
		return g.ingestSigned(ctx, mv, k, o)
	}
	if current.Record.IsZero() && g.config.Private.IsServed(mv.Path) {
		published, err := g.ingestPrivate(ctx, mv, o)
		return published, nil, err
	}

	in := &intake{
		gate:    g,
		kind:    k,
		want:    current.Ref(k),
		options: o,
		record:  g.config.QuickRecord,

		yieldsToPull:   k == artifact.Zip && current.Zip.IsZero(),
		mayDeferCommit: g.config.PassThrough && !g.config.Private.IsServed(mv.Path),
	}
	defer in.endSpread()
	defer in.unreserve()

	stopCompanion := in.fetchCompanion(ctx, current)
	defer stopCompanion()

	if err := in.fetchWithRecord(ctx, current); err != nil {
		return current, nil, err
	}

	if in.want == in.ref {
		// The artifact was already published, and this node only lacked its contents.
		in.republish(ctx)
		in.reportStored()
		return current, in.data, nil
	}
	if !in.want.IsZero() {
		return current, nil, &RepackedError{Verified: in.verified()}
	}

	if current.Record.IsZero() && g.config.Private.IsServed(mv.Path) {
		// The module was configured as private during the fetch. Do not publish public content
		// under a path that is now private.
		return current, nil, errEntryChanged
	}

	in.addCompanion(ctx)
	published, err := in.publish(ctx)
	if errors.Is(err, artifact.ErrNoQuorum) && !g.config.Private.IsServed(mv.Path) {
		return current, nil, &UncommittedError{Verified: in.verified(), Err: err}
	}
	if err != nil {
		return current, nil, err
	}

	if published.Ref(k) != in.ref {
		// A different copy was published first, so the downloaded contents must not be served.
		return published, nil, nil
	}
	in.reportStored()
	for _, sibling := range in.siblings {
		sibling.reportStored()
	}
	return published, in.data, nil
}

// fetchWithRecord takes an artifact from the upstream through steps 1 to 4.
func (in *intake) fetchWithRecord(ctx context.Context, current artifact.Manifest) error {
	g, mv, k := in.gate, current.Module, in.kind
	early := g.newEarlyFetch(ctx, mv, k, current)
	defer early.stop()

	var err error
	if in.man, err = in.getRecord(ctx, current, early); err != nil {
		return err
	}
	fault.Point(fault.RecordKnown)

	done, err := early.deliver(ctx, in)
	if !done {
		err = in.download(ctx, ctx, in.store)
	}
	if err != nil {
		return retry.ExplainTimeout(ctx, g.log, "the source", err)
	}
	if in.ref.IsZero() {
		return fmt.Errorf("no upstream returned this file: %w", artifact.ErrUnavailable)
	}

	if g.config.Verified != nil {
		g.config.Verified(mv, k, in.data)
	}
	return nil
}
