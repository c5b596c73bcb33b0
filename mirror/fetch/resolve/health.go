package resolve

import (
	"cmp"
	"context"
	"errors"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/retry"
)

// This file applies the health of a source ([Config.Health]) to clients that could get a stored
// answer instead. It decides how long they wait, and whether new versions are available.
//
// A source that is up can still fail to deliver. Only its zips may fail, or the checksum database,
// or the source behind a centre. Such a failure leaves a symptom. A failed download only makes the
// node test a download of each module before it offers a new version of that module.

// symptom is a recent problem of a module or its source. The next success removes it.
type symptom struct {
	failed    artifact.Kind // the kind of artifact whose download failed, or 0
	repeated  bool          // that download timed out, or a test has failed too
	stalledAt time.Time     // when a client gave up waiting for a response, or zero
}

// symptomTTL is how long a symptom is remembered if no request succeeds.
const symptomTTL = time.Hour

// symptomKeys returns the keys of a module's own symptom, and of its source's.
func (r *Resolver) symptomKeys(path string) [2]string {
	if e := r.config.Private.Of(path); e != nil && !e.Public {
		return [2]string{path, "source " + e.Match}
	}
	return [2]string{path, "source "}
}

// symptomOf returns the symptom of a module, completed by that of its source.
func (r *Resolver) symptomOf(path string) symptom {
	keys := r.symptomKeys(path)
	s, _ := r.symptoms.Get(keys[0])
	ofSource, _ := r.symptoms.Get(keys[1])

	if s.failed == 0 {
		s.failed = ofSource.failed
	}
	if s.stalledAt.IsZero() {
		s.stalledAt = ofSource.stalledAt
	}
	return s
}

// updateSymptoms applies change to the symptoms of a module and of its source.
func (r *Resolver) updateSymptoms(path string, change func(*symptom)) {
	keys := r.symptomKeys(path)
	r.updateSymptomsOf(keys[:], change)
}

func (r *Resolver) updateSymptomsOf(keys []string, change func(*symptom)) {
	r.symptomsMu.Lock()
	defer r.symptomsMu.Unlock()

	for _, key := range keys {
		old, _ := r.symptoms.Get(key)
		s := old
		change(&s)

		if s == (symptom{}) {
			r.symptoms.Delete(key)
		} else if s != old {
			r.symptoms.Put(key, s, int64(len(key)), symptomTTL)
		}
	}
}

// NoteFetch must be called with the result of each client's request for an artifact.
func (r *Resolver) NoteFetch(req artifact.Request, err error) {
	if req.CachedOnly || !isOutage(err) {
		return
	}

	timedOut := errors.Is(err, context.DeadlineExceeded) && !retry.IsIsolated(err)
	r.updateSymptoms(req.Module.Path, func(s *symptom) { s.failed, s.repeated = req.Kind, timedOut })
}

// isOutage reports whether err is a 503 or 504 whose cause is neither a particular client nor a
// missing checksum record.
func isOutage(err error) bool {
	if !artifact.IsFailure(err) || artifact.IsUnknown(err) {
		return false
	}
	return !errors.Is(err, artifact.ErrMalformed) && !errors.Is(err, context.Canceled) &&
		!errors.Is(err, artifact.ErrUnrecorded)
}

// noteDelivered removes the symptoms that a newly published artifact of mv disproves.
func (r *Resolver) noteDelivered(ctx context.Context, mv module.Version) {
	if r.symptomOf(mv.Path) == (symptom{}) {
		return
	}

	man, _ := r.Manifest(ctx, mv) // after an error, the symptoms stay
	r.updateSymptoms(mv.Path, func(s *symptom) {
		if s.failed == 0 || !man.Ref(s.failed).IsZero() {
			*s = symptom{}
		}
	})
}

// noteStall records that a client has waited in vain, so that the next ones wait only briefly.
func (r *Resolver) noteStall(ctx context.Context, path string) {
	keys := r.symptomKeys(path)
	affected := keys[:]

	// A path without a stored version may be broken, or no module. It says nothing about its source.
	if first, _ := r.Index.FirstVersion(context.WithoutCancel(ctx), path); first == "" {
		affected = keys[:1]
	}

	r.updateSymptomsOf(affected, func(s *symptom) {
		if s.stalledAt.IsZero() {
			s.stalledAt = time.Now()
		}
	})
}

// endStall records that the source of a module has responded.
func (r *Resolver) endStall(path string) {
	r.updateSymptoms(path, func(s *symptom) { s.stalledAt = time.Time{} })
}

// healthPoll is how often a waiting client checks the health of its source.
const healthPoll = 100 * time.Millisecond

// withPatience returns a context that ends with a [flight.WaitError] when a client that has been
// waiting since start should stop waiting for the source of a module.
func (r *Resolver) withPatience(ctx context.Context, path string, start time.Time,
	p patience) (context.Context, context.CancelFunc) {
	waitCtx, cancel := context.WithCancelCause(ctx)

	var check func()
	check = func() {
		if waitCtx.Err() != nil {
			return
		}
		if waited := time.Since(start); r.keepsWaiting(ctx, path, waited, p) {
			time.AfterFunc(healthPoll, check)
		} else {
			cancel(&flight.WaitError{Wait: waited.Round(healthPoll)})
		}
	}

	first := time.AfterFunc(time.Until(start.Add(healthPoll)), check)
	return waitCtx, func() {
		first.Stop()
		cancel(nil)
	}
}

// keepsWaiting makes the decision for [Resolver.withPatience]. It records a stall if a source that
// is up takes too long.
func (r *Resolver) keepsWaiting(ctx context.Context, path string, waited time.Duration, p patience) bool {
	health := r.config.Health(path, waited)
	if p == toTheEnd || waited < r.config.StaleWait && health.State != retry.Silent {
		return true
	}

	// A git host needs up to six round trips for a list. A caller with an earlier deadline needs
	// its remaining time to use the stored answer.
	limit := 4*r.config.StaleWait + 6*health.Latency
	if end, ok := ctx.Deadline(); p == briefly || ok && time.Until(end) < limit {
		return false
	}

	limit += r.config.ExtraWait

	// A stall may be that of another module, so a slow source still gets time for its round trips.
	if health.State == retry.Up && (p == untilDown || waited < r.config.StaleWait+6*health.Latency) {
		return true
	}

	problemSince := r.symptomOf(path).stalledAt
	if health.State != retry.Up {
		problemSince = health.Since
	}
	if problemSince.IsZero() {
		if waited < limit {
			return true
		}
		r.noteStall(ctx, path)
		problemSince = time.Now()
	}

	if p >= wholeWindow {
		return time.Since(problemSince) < r.config.Retry.Window
	}
	return p == untilConfirmed && time.Since(problemSince) < retry.ConfirmAfter
}

// MayBeUnavailable reports whether there is any sign that new versions of a module cannot be
// fetched. It is a cheap check before [Resolver.IsAvailable].
func (r *Resolver) MayBeUnavailable(path string) bool {
	return r.symptomOf(path).failed != 0 || r.config.Health(path, 0).State != retry.Up
}

// IsAvailable reports whether new versions of a module can be fetched. Call it after List or Latest
// has answered req. If that answer was stale, staleSince is when the client began to wait for it,
// and otherwise zero. fetch must download an artifact of a version that is not held.
func (r *Resolver) IsAvailable(ctx context.Context, req artifact.Request, staleSince time.Time,
	fetch func(context.Context, artifact.Kind) error) bool {
	path := req.Module.Path
	if !staleSince.IsZero() {
		e, err := r.cacheOf(req.Op).lastRefresh(ctx, path, staleSince)
		if err != nil || e.failure != nil && !e.paused {
			return false
		}
		if e.paused { // one failure proves nothing, and its Retry-After forbids a second attempt
			r.updateSymptoms(path, func(s *symptom) { s.failed = artifact.Mod })
		}
	}

	err := r.testDownload(ctx, path, fetch)
	paused, sent := r.config.Retry.IsPaused(err)
	switch {
	case flight.IsWaitError(err), paused && !sent: // no result: a large zip may still be downloading
		return !r.config.Health(path, 0).IsConfirmed() && !r.symptomOf(path).repeated
	case isOutage(err):
		r.updateSymptoms(path, func(s *symptom) { s.repeated = s.failed != 0 })
		return false
	}
	return true
}

// testDownload fetches the artifacts of a version, until one fails or no sign of an outage is left.
func (r *Resolver) testDownload(ctx context.Context, path string,
	fetch func(context.Context, artifact.Kind) error) error {
	ctx, cancel := r.withPatience(ctx, path, time.Now(), briefly)
	defer cancel()

	for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
		if !r.MayBeUnavailable(path) {
			break
		}

		attempt := func(ctx context.Context) (struct{}, error) { return struct{}{}, fetch(ctx, k) }
		if _, err := retry.Briefly(ctx, r.config.Retry, attempt); err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
	}
	return nil
}
