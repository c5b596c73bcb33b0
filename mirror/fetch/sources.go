package fetch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/store/gate"
)

// Upstream is the source of new artifacts, lists and queries.
type Upstream = resolve.Upstream

// Sources is an Upstream that monitors the sources of private modules. When such a source denies
// access, the mirror's credentials are at fault rather than the client's. The client therefore gets
// a 502, which is not cached, and the operator is alerted.
type Sources struct {
	// CallerRetries indicates that the caller retries failed requests, in which case an isolated
	// failure raises no alarm. Set it before the first use.
	CallerRetries bool
	// IsEdge indicates that the upstream is a primary mirror. Set it before the first use.
	IsEdge bool

	upstream Upstream
	private  *private.List
	events   *gate.Reporter
	failures *prometheus.CounterVec

	mu        sync.Mutex
	lastAlarm map[string]time.Time // when each source last caused an alarm, by pattern; guarded by mu
}

const alarmInterval = time.Minute // minimum time between alarms about the same source

// NewSources wraps an upstream. The metrics argument may be nil.
func NewSources(up Upstream, l *private.List, events *gate.Reporter, metrics prometheus.Registerer) *Sources {
	var set metric.Set
	failures := set.CounterVec("modmirror_mirror_private_source_failures_total",
		"Failed or refused requests to sources of private modules, by reason and pattern of the entry.",
		"reason", "match")
	set.MustRegister(metrics)

	s := &Sources{upstream: up, private: l, events: events, failures: failures, lastAlarm: map[string]time.Time{}}
	s.AddCounters()
	return s
}

// AddCounters gives each private source its failure counters, so that Prometheus sees the first
// failure as an increase. Call it when the private configuration has changed.
func (s *Sources) AddCounters() {
	if s.upstream == nil {
		return
	}
	for _, match := range s.private.Served() {
		s.failures.WithLabelValues("refused", match)
		s.failures.WithLabelValues("failed", match)
	}
}

// Open implements [Upstream].
func (s *Sources) Open(m module.Version) artifact.Revision {
	return observedRevision{from: s.upstream.Open(m), sources: s, path: m.Path}
}

// observedRevision is a revision whose fetches are monitored.
type observedRevision struct {
	from    artifact.Revision
	sources *Sources
	path    string
}

// Fetch implements [artifact.Revision].
func (r observedRevision) Fetch(ctx context.Context, k artifact.Kind, resume *artifact.Resume,
	accept artifact.AcceptFunc) error {
	defer r.sources.beginStep(ctx, r.path).End()

	var acceptErr error
	err := r.from.Fetch(ctx, k, resume, func(body io.Reader, size int64, source string) error {
		acceptErr = accept(body, size, source)
		return acceptErr
	})

	if acceptErr != nil {
		// The source did respond, but accept rejected the download. That does not count as a
		// failure of the source.
		return err
	}
	return r.sources.observe(ctx, r.path, err)
}

// Ask implements [Upstream].
func (s *Sources) Ask(ctx context.Context, q artifact.Question) (artifact.Reply, error) {
	defer s.beginStep(ctx, q.Module.Path).End()

	reply, err := s.upstream.Ask(ctx, q)
	if artifact.IsInvalidReply(err) { // like a rejected download, this is no failure of the source
		return reply, err
	}
	return reply, s.observe(ctx, q.Module.Path, err)
}

// beginStep begins the wait for the source of a module.
func (s *Sources) beginStep(ctx context.Context, path string) *trace.Span {
	source := trace.Upstream
	if s.private.IsFromGit(path) {
		source = trace.Git
	}

	if s.IsEdge {
		return trace.BeginPull(ctx, source)
	}
	return trace.Begin(ctx, source)
}

// Pushed tells the upstream, if it caches git repositories, that someone has pushed to the
// repository whose module path is root.
func (s *Sources) Pushed(root string) {
	if cached, ok := s.upstream.(interface{ Pushed(root string) }); ok {
		cached.Pushed(root)
	}
}

// observe alerts the operator if a request to the source of a private module has failed. It returns
// err, or a [credentialsError] if the source rejected this node's credentials.
func (s *Sources) observe(ctx context.Context, path string, err error) error {
	entry := s.private.Of(path)
	if entry == nil || entry.Public || !entry.Served { // a bare pattern has no source, and is secret
		return err
	}
	if errors.Is(err, artifact.ErrWithheld) && !artifact.IsAbsent(err) {
		return err
	}

	switch {
	case err == nil, artifact.IsAbsent(err), errors.Is(err, artifact.ErrBadVersion),
		errors.Is(ctx.Err(), context.Canceled):
		return err // the source is not at fault
	case s.CallerRetries && retry.IsIsolated(err):
		return err // raise an alarm only if the retry fails too
	case errors.Is(err, artifact.ErrPolicy):
		s.alarm(entry.Match, "refused", "refuses this mirror", err)
		reason, _ := errors.AsType[artifact.SourceRefusal](err)
		return &credentialsError{entry.Match, string(reason)}
	default:
		s.alarm(entry.Match, "failed", "is failing", err)
	}
	return err
}

// alarm counts a failure and notifies the operator, at most once per alarmInterval for each source.
// It redacts private module paths from err.
func (s *Sources) alarm(match, reason, problem string, err error) {
	s.failures.WithLabelValues(reason, match).Inc()

	s.mu.Lock()
	due := time.Since(s.lastAlarm[match]) >= alarmInterval
	if due {
		s.lastAlarm[match] = time.Now()
	}
	s.mu.Unlock()

	if due {
		s.events.Log.Error("the source of private modules "+problem,
			"private", match, "err", s.private.Hide(artifact.WithoutClass(err.Error(), artifact.ErrPolicy)))
		// Anonymous viewers see events on the dashboard, so this one does not name the source.
		s.events.Emit(gate.Event{What: gate.Failed}, fmt.Errorf("a source of private modules %s", problem))
	}
}

// credentialsError tells a client that a source rejects this node's credentials. It is specific to
// the node, because a peer may have different credentials. The message omits the name of the
// credential file, which appears only in the log.
type credentialsError struct{ match, reason string }

func (e *credentialsError) Error() string {
	reason := ""
	if e.reason != "" {
		reason = " (" + e.reason + ")"
	}
	return fmt.Sprintf("the source of the private modules %s refuses the mirror's credentials%s; "+
		"tell the mirror's operator", e.match, reason)
}
func (e *credentialsError) Unwrap() error        { return artifact.ErrMalformed }
func (e *credentialsError) IsNodeSpecific() bool { return true }
