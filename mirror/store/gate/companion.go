package gate

import (
	"bytes"
	"context"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/trace"
)

// A client that requests the info of a new public version usually requests its go.mod next, and would
// wait for a second commit. So the gate fetches the go.mod too, as the info's companion. The info never
// waits for it. A companion that is late, missing or invalid is dropped without a report, and the
// client's own request for the go.mod fetches it again.

// fetchCompanion starts fetching the go.mod if in is the first ingest of a version, and for its info.
// The caller must call stop.
func (in *intake) fetchCompanion(ctx context.Context, current artifact.Manifest) (stop func()) {
	g := in.gate
	isFirstInfo := in.kind == artifact.Info && current.Record.IsZero()
	if !isFirstInfo || in.options.IsFollowing || g.config.BeginPrefetch == nil {
		return func() {}
	}

	endPrefetch, ok := g.config.BeginPrefetch()
	if !ok {
		return endPrefetch
	}

	ctx, _ = trace.Branch(ctx) // the request does not wait for these steps
	in.companion = g.newEarlyFetch(ctx, current.Module, artifact.Mod, current)
	return func() {
		in.companion.stop()
		endPrefetch()
	}
}

// addCompanion adds the go.mod to the commit of the info, if it has arrived and matches the record.
func (in *intake) addCompanion(ctx context.Context) {
	e := in.companion
	if e == nil || !e.hasArrived() {
		return
	}

	mod := &intake{gate: in.gate, kind: artifact.Mod, man: in.man, quiet: true}
	if mod.accept(ctx, bytes.NewReader(e.body), int64(len(e.body)), e.source) == nil {
		in.siblings = append(in.siblings, mod)
	}
}
