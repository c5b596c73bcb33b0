package gate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/retry"
)

// The go command tries its next proxy after a 404, so only the upstream may say that a version
// does not exist. If the upstream fails, the mirror passes its answer on:
//
//	upstream        checksum database    answer
//	404, 410        anything             404, without waiting for the database
//	refuses, fails  has no record, down  the upstream's refusal or failure: 403, 502, 503 or 504
//	has it          has no record        wait for the record, then 503
//	has it          down                 503
//
// A missing record proves nothing. The database knows no private modules, lags up to minutes
// behind the proxies (go.dev/issue/70042), and says 404 when its own search times out.

// The backoff between lookups of a version that the database does not know yet.
const firstRetry, lastRetry = 3 * time.Second, 20 * time.Second

// getRecord returns a manifest that contains the record of mv, but no artifacts. It asks the
// checksum database unless the record is already known.
func (g *Gate) getRecord(ctx context.Context, mv module.Version, have artifact.Manifest, ahead *earlyFetch,
	id string) (artifact.Manifest, error) {
	start := time.Now()
	if have.Record.IsZero() {
		var err error
		if have, err = g.lookUp(ahead.needed, mv, id); err != nil {
			var late <-chan time.Time
			if !artifact.IsAbsent(err) {
				late = time.After(graceTime)
			}
			upstreamErr := ahead.refused(late)
			if artifact.IsAbsent(upstreamErr) || upstreamErr != nil && !artifact.IsRefusal(err) {
				return artifact.Manifest{}, artifact.ExplainTimeout(ctx, g.log, "the upstream", upstreamErr)
			}
		}

		if artifact.IsAbsent(err) {
			have, err = g.awaitRecord(ctx, mv, id)
		}
		if err != nil {
			return artifact.Manifest{}, err
		}
	}

	g.stages.done(stageRecord, start)
	g.reached("record")
	return withoutParts(have), nil
}

func withoutParts(man artifact.Manifest) artifact.Manifest {
	man.Info, man.Mod, man.Zip = artifact.Ref{}, artifact.Ref{}, artifact.Ref{}
	return man
}

// lookUp asks the checksum database for the record of mv. It alerts the operator if the record is
// invalid.
func (g *Gate) lookUp(ctx context.Context, mv module.Version, id string) (man artifact.Manifest, err error) {
	r, err := g.config.Checksums.Record(ctx, mv)
	if err == nil {
		man, err = artifact.NewManifest(mv, r)
	}
	if err == nil {
		return man, nil
	}

	err = artifact.ExplainTimeout(ctx, g.log, "the checksum database", err)
	if !errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		err = fmt.Errorf("checksum database: %w", err)
	}
	if artifact.IsRefusal(err) {
		g.config.Reporter.Alarm(id, FailRecord, err, Event{Module: mv})
	}
	return artifact.Manifest{}, err
}

// awaitRecord polls the checksum database for up to Config.RecordWait. While it waits, it releases
// its fetch slot so that other requests can run.
func (g *Gate) awaitRecord(ctx context.Context, mv module.Version, id string) (man artifact.Manifest, err error) {
	leave, ok := g.config.Lagging.Try(ctx)
	if !ok {
		return man, fmt.Errorf("the checksum database does not know it yet, and %d other versions wait for that: %w", g.config.Lagging.Held(), artifact.ErrUnavailable)
	}
	defer leave()

	g.log.Info("the checksum database does not know a version of the upstream yet, waiting", "module", mv.Path, "version", mv.Version)
	slot := fairshare.Held(ctx)
	slot.Leave()

	waiting, cancel := context.WithTimeout(ctx, g.config.RecordWait)
	defer cancel()
	for wait := firstRetry; artifact.Sleep(waiting, wait); wait = min(2*wait, lastRetry) {
		man, err = g.lookUp(waiting, mv, id)
		switch {
		case waiting.Err() != nil:
		case err == nil:
			return man, slot.Take(ctx)
		case !artifact.IsAbsent(err) && !retry.IsSingle(err):
			return man, err
		}
	}

	if errors.Is(ctx.Err(), context.Canceled) {
		return artifact.Manifest{}, context.Cause(ctx)
	}
	return artifact.Manifest{}, artifact.ErrUnrecorded
}
