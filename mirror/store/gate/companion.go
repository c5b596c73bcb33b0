package gate

import (
	"bytes"
	"context"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/trace"
)

// A client that requests the info of a new public version usually requests its go.mod next, and would
// wait for a second commit. So the gate fetches the go.mod too, as the info's companion. The info never
// waits for it. A companion that is late, missing or invalid is dropped, and the client's own request
// for the go.mod fetches it again.
//
// Companions use the upstream's request slots and rate limit. So only one runs at a time, and a module
// gets only one per companionEvery. Renovate, for example, requests the infos of all its versions.

const (
	companionEvery   = time.Minute
	accompaniedBytes = 1 << 20 // size limit of Gate.accompanied
)

// fetchCompanion starts fetching the go.mod if in is the first ingest of a version, and for its info.
// The caller must call stop.
func (in *intake) fetchCompanion(ctx context.Context, current artifact.Manifest) (stop func()) {
	g, mv := in.gate, current.Module
	isFirstInfo := in.kind == artifact.Info && current.Record.IsZero() && !in.options.IsFollowing
	if !isFirstInfo || !g.config.Companions || g.config.Brake.IsOn() {
		return func() {}
	}
	if _, isRecent := g.accompanied.Get(mv.Path); isRecent || !g.companionSlot.TryAcquire() {
		return func() {}
	}
	g.accompanied.Put(mv.Path, true, 0, companionEvery)

	ctx, _ = trace.Branch(ctx) // the request does not wait for these steps
	in.companion = g.newEarlyFetch(ctx, mv, artifact.Mod, current)
	return func() {
		in.companion.stop()
		g.companionSlot.Release()
	}
}

// addCompanion adds the go.mod to the commit of the info, if it has arrived and matches the record.
func (in *intake) addCompanion(ctx context.Context) {
	e := in.companion
	if e == nil {
		return
	}

	// Counted any earlier, the companion would excuse the 429 of its own info.
	in.gate.config.Brake.NotePrefetch()
	if !e.hasArrived() {
		return
	}

	mod := &intake{gate: in.gate, kind: artifact.Mod, man: in.man, quiet: true}
	if mod.accept(ctx, bytes.NewReader(e.body), int64(len(e.body)), e.source) == nil {
		in.siblings = append(in.siblings, mod)
	}
}
