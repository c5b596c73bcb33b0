package gate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
)

// A version's record holds its go.sum hashes, and comes from the checksum database. If the lookup
// fails, the mirror must choose its status with care, because a 404 makes the go command move on to
// its next proxy. The mirror therefore answers 404 only if the upstream lacks the version:
//
//	upstream        checksum database    answer
//	404, 410        anything             404, without waiting for the database
//	refuses, fails  has no record, down  the upstream's refusal or failure: 403, 502, 503 or 504
//	has it          has no record        wait for the record once, then 503
//	has it          down                 503
//
// A version may exist even though it has no record. The database contains no private modules, can
// lag minutes behind the proxies (go.dev/issue/70042), and answers 404 when its own search times
// out.

// The backoff between lookups of a version that is not in the database yet.
const (
	minLookupBackoff = 3 * time.Second
	maxLookupBackoff = 20 * time.Second
)

// unrecordedBytes is the size limit of Gate.unrecorded.
const unrecordedBytes = 1 << 20

// getRecord returns a manifest that contains the version's record, but no artifacts. It queries
// the checksum database unless the record is already known.
func (in *intake) getRecord(ctx context.Context, current artifact.Manifest, early *earlyFetch) (artifact.Manifest, error) {
	g := in.gate
	if current.Record.IsZero() {
		var err error
		current, err = in.fetchRecord(ctx, current.Module, early)
		if err != nil {
			return artifact.Manifest{}, err
		}
	}

	g.stepDone("record")
	return withoutArtifacts(current), nil
}

// fetchRecord looks up the record of mv. If the lookup fails, the outcome depends on the upstream's
// response to early, a concurrent request for the same version. See the table at the top of this
// file.
func (in *intake) fetchRecord(ctx context.Context, mv module.Version, early *earlyFetch) (artifact.Manifest, error) {
	defer trace.Begin(ctx, trace.SumDB).End()

	g, record := in.gate, in.record
	if record == nil {
		record = g.config.Checksums.Record
	}

	man, lookupErr := g.lookUpWith(early.lookupCtx, record, mv)
	if lookupErr == nil {
		return man, nil
	}
	noRecord := artifact.IsAbsent(lookupErr)

	var timeout <-chan time.Time // a nil channel never fires
	if !noRecord {
		timeout = time.After(graceTime)
	}
	upstreamErr := early.awaitError(ctx, timeout)

	// A record that failed verification takes precedence over any upstream error but "not found".
	if artifact.IsAbsent(upstreamErr) || upstreamErr != nil && !artifact.IsBadData(lookupErr) {
		return artifact.Manifest{}, retry.ExplainTimeout(ctx, g.log, "the source", upstreamErr)
	}
	if noRecord {
		return g.awaitRecord(ctx, mv, lookupErr)
	}
	return artifact.Manifest{}, lookupErr
}

func withoutArtifacts(man artifact.Manifest) artifact.Manifest {
	man.Info = artifact.Ref{}
	man.Mod = artifact.Ref{}
	man.Zip = artifact.Ref{}
	return man
}

// lookUp asks the checksum database for the record of mv. It alerts the operator if the record is
// invalid.
func (g *Gate) lookUp(ctx context.Context, mv module.Version) (artifact.Manifest, error) {
	return g.lookUpWith(ctx, g.config.Checksums.Record, mv)
}

func (g *Gate) lookUpWith(ctx context.Context, record RecordFunc, mv module.Version) (man artifact.Manifest, err error) {
	r, err := record(ctx, mv)
	if err == nil {
		man, err = artifact.NewManifest(mv, r)
	}
	if err == nil {
		return man, nil
	}

	err = retry.ExplainTimeout(ctx, g.log, "the checksum database", err)
	if !errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		err = fmt.Errorf("checksum database: %w", err)
	}
	if artifact.IsBadData(err) {
		g.config.Reporter.Alarm(trace.ID(ctx), FailRecord, err, Event{Module: mv})
	}
	return artifact.Manifest{}, err
}

// awaitRecord polls the checksum database for up to Config.RecordWait. While it waits, it releases
// its fetch slot so that other requests can run. reason is the database's "not found".
//
// It waits only once for each version. The database never records a broken release, and "go get"
// requests the newest release of each dependency.
func (g *Gate) awaitRecord(ctx context.Context, mv module.Version, reason error) (man artifact.Manifest, err error) {
	unrecorded := fmt.Errorf("%w; %v", artifact.ErrUnrecorded, reason)
	if _, hasWaited := g.unrecorded.Get(mv); hasWaited {
		return man, unrecorded
	}

	release, ok := g.config.Lagging.Try(ctx)
	if !ok {
		return man, fmt.Errorf("the checksum database does not know it yet, and %d other versions are already waiting: %w",
			g.config.Lagging.Held(), artifact.ErrUnavailable)
	}
	defer release()

	g.log.Info("the checksum database does not know a version of the upstream yet, waiting",
		"module", mv.Path, "version", mv.Version)
	slot := fairshare.Held(ctx)
	slot.Leave()

	waitCtx, cancel := context.WithTimeout(ctx, g.config.RecordWait)
	defer cancel()
	for wait := minLookupBackoff; task.Sleep(waitCtx, wait); wait = min(2*wait, maxLookupBackoff) {
		man, err = g.lookUp(waitCtx, mv)
		switch {
		case waitCtx.Err() != nil:
			continue // Sleep ends the loop
		case err == nil:
			return man, slot.Take(ctx)
		case !artifact.IsAbsent(err) && !retry.IsIsolated(err):
			return man, err
		}
	}

	if errors.Is(ctx.Err(), context.Canceled) {
		return artifact.Manifest{}, context.Cause(ctx)
	}

	const noExpiry = 0
	g.unrecorded.Put(mv, true, int64(len(mv.String())), noExpiry)
	return artifact.Manifest{}, unrecorded
}
