// Package health applies the health of a module's source to clients that could get a stored answer
// instead. It decides how long they wait, and whether new versions are available.
//
// A source that is up can still fail to deliver. Only its zips may fail, or the checksum database,
// or the source behind a centre. Such a failure leaves a symptom. A failed download only makes the
// node test a download of each module before it offers a new version of that module.
package health

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/retry"
)

// Index is the part of the catalog that shows what a source has delivered.
type Index interface {
	Manifest(ctx context.Context, mv module.Version) (artifact.Manifest, error)
	FirstVersion(ctx context.Context, path string) (string, error)
}

// Config configures a Monitor.
type Config struct {
	// Source returns the health of a module's source; see [retry.Host.Health]. It must not block.
	Source    func(path string, waited time.Duration) retry.Health
	Index     Index
	Private   *private.List // if nil, all modules are public
	Retry     retry.Loop
	StaleWait time.Duration // the wait for a failing source if there is an older answer
	ExtraWait time.Duration // how much longer a slow source may take before it counts as stalled
}

// Monitor remembers the symptoms of modules and sources. It is safe for concurrent use.
type Monitor struct {
	config Config

	mu       sync.Mutex                 // held while symptoms are updated
	symptoms lru.Cache[string, symptom] // by [Monitor.symptomKeys]
}

// New returns a Monitor.
func New(c Config) *Monitor {
	const maxBytes = 4 << 20
	return &Monitor{config: c, symptoms: lru.New[string, symptom](maxBytes)}
}

// IsUp reports whether the source of a module works, although it may be slow.
func (m *Monitor) IsUp(path string) bool { return m.config.Source(path, 0).State == retry.Up }

// MayWork reports whether there is no evidence that the source of a module is down.
func (m *Monitor) MayWork(path string) bool { return m.config.Source(path, 0).MayWork() }

// symptom is a recent problem of a module or its source. The next success removes it.
type symptom struct {
	failed    artifact.Kind // the kind of artifact whose download failed, or 0
	repeated  bool          // that download timed out, or a test has failed too
	stalledAt time.Time     // when a client gave up waiting for a response, or zero
}

// symptomTTL is how long a symptom is remembered if no request succeeds.
const symptomTTL = time.Hour

// symptomKeys returns the keys of a module's own symptom, and of its source's.
func (m *Monitor) symptomKeys(path string) []string {
	if e := m.config.Private.Of(path); e != nil && !e.Public {
		return []string{path, "source " + e.Match}
	}
	return []string{path, "source "}
}

// symptomOf returns the symptom of a module, completed by that of its source.
func (m *Monitor) symptomOf(path string) symptom {
	keys := m.symptomKeys(path)
	s, _ := m.symptoms.Get(keys[0])
	ofSource, _ := m.symptoms.Get(keys[1])

	if s.failed == 0 {
		s.failed = ofSource.failed
	}
	if s.stalledAt.IsZero() {
		s.stalledAt = ofSource.stalledAt
	}
	return s
}

// updateSymptoms applies change to the symptoms of a module and of its source.
func (m *Monitor) updateSymptoms(path string, change func(*symptom)) {
	m.updateSymptomsOf(m.symptomKeys(path), change)
}

func (m *Monitor) updateSymptomsOf(keys []string, change func(*symptom)) {
	m.mu.Lock()
	defer m.mu.Unlock()

	for _, key := range keys {
		old, _ := m.symptoms.Get(key)
		s := old
		change(&s)

		if s == (symptom{}) {
			m.symptoms.Delete(key)
		} else if s != old {
			m.symptoms.Put(key, s, int64(len(key)), symptomTTL)
		}
	}
}

// NoteFetch must be called with the result of each client's request for an artifact.
func (m *Monitor) NoteFetch(req artifact.Request, err error) {
	if req.CachedOnly || !isOutage(err) {
		return
	}

	timedOut := errors.Is(err, context.DeadlineExceeded) && !retry.IsIsolated(err)
	m.updateSymptoms(req.Module.Path, func(s *symptom) { s.failed, s.repeated = req.Kind, timedOut })
}

// Suspect makes the node test a download before it offers a new version of a module.
func (m *Monitor) Suspect(path string) {
	m.updateSymptoms(path, func(s *symptom) { s.failed = artifact.Mod })
}

// isOutage reports whether err is a 503 or 504 whose cause is not a particular client, a missing
// checksum record or the Git LFS files of one version.
func isOutage(err error) bool {
	if !artifact.IsFailure(err) || artifact.IsUnknown(err) || errors.Is(err, artifact.ErrLFS) {
		return false
	}
	return !errors.Is(err, artifact.ErrMalformed) && !errors.Is(err, context.Canceled) &&
		!errors.Is(err, artifact.ErrUnrecorded)
}

// NoteDelivered removes the symptoms that a newly published artifact of mv disproves.
func (m *Monitor) NoteDelivered(ctx context.Context, mv module.Version) {
	if m.symptomOf(mv.Path) == (symptom{}) {
		return
	}

	man, _ := m.config.Index.Manifest(ctx, mv) // after an error, the symptoms stay
	m.updateSymptoms(mv.Path, func(s *symptom) {
		if s.failed == 0 || !man.Ref(s.failed).IsZero() {
			*s = symptom{}
		}
	})
}

// NoteStall records that a client has waited in vain, so that the next ones wait only briefly.
func (m *Monitor) NoteStall(ctx context.Context, path string) {
	affected := m.symptomKeys(path)

	// A path without a stored version may be broken, or no module. It says nothing about its source.
	if first, _ := m.config.Index.FirstVersion(context.WithoutCancel(ctx), path); first == "" {
		affected = affected[:1]
	}

	m.updateSymptomsOf(affected, func(s *symptom) {
		if s.stalledAt.IsZero() {
			s.stalledAt = time.Now()
		}
	})
}

// EndStall records that the source of a module has responded.
func (m *Monitor) EndStall(path string) {
	m.updateSymptoms(path, func(s *symptom) { s.stalledAt = time.Time{} })
}

// MayBeUnavailable reports whether there is any sign that new versions of a module cannot be
// fetched. It is a cheap check before [Monitor.CanDownload].
func (m *Monitor) MayBeUnavailable(path string) bool {
	return m.symptomOf(path).failed != 0 || !m.IsUp(path)
}

// CanDownload reports whether new versions of a module can be fetched. In doubt it calls fetch, which
// must download an artifact of a version that is not held.
func (m *Monitor) CanDownload(ctx context.Context, path string, fetch func(context.Context, artifact.Kind) error) bool {
	err := m.testDownload(ctx, path, fetch)
	paused, sent := m.config.Retry.IsPaused(err)
	switch {
	case flight.IsWaitError(err), paused && !sent: // no result: a large zip may still be downloading
		return !m.config.Source(path, 0).IsConfirmed() && !m.symptomOf(path).repeated
	case isOutage(err):
		m.updateSymptoms(path, func(s *symptom) { s.repeated = s.failed != 0 })
		return false
	}
	return true
}

// testDownload fetches the artifacts of a version, until one fails or no sign of an outage is left.
func (m *Monitor) testDownload(ctx context.Context, path string,
	fetch func(context.Context, artifact.Kind) error) error {
	ctx, cancel := m.WithPatience(ctx, path, time.Now(), Briefly)
	defer cancel()

	for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
		if !m.MayBeUnavailable(path) {
			break
		}

		attempt := func(ctx context.Context) (struct{}, error) { return struct{}{}, fetch(ctx, k) }
		if _, err := retry.Briefly(ctx, m.config.Retry, attempt); err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
	}
	return nil
}

// MarkOutage marks err as transient if the source of a module is known to be failing.
func (m *Monitor) MarkOutage(path string, err error) error {
	if health := m.config.Source(path, 0); health.State != retry.Up {
		return retry.MarkSince(err, health.Since)
	}
	return err
}
