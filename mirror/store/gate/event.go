package gate

import (
	"log/slog"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/report/metric"
)

// What is the type of an [Event].
type What string

// The types of events.
const (
	// Stored means that an artifact was verified and stored. If it came from an upstream, it was
	// also committed.
	Stored  What = "stored"
	Refused What = "refused" // an artifact failed verification
	Damaged What = "damaged" // a stored blob has changed or is missing
	Healed  What = "healed"  // a damaged blob was repaired
	Failed  What = "failed"  // a source of private modules failed
)

// Event records that an artifact was stored, refused, damaged or repaired on this node, or that its
// source failed. The health page shows these events. Fields whose value is unknown are zero.
type Event struct {
	What What
	// Module is zero for a private module, whose name must not be shown. For a public module, the
	// Version is empty if unknown.
	Module module.Version
	Kind   artifact.Kind
	Bytes  int64
	Source string // the upstream or node that sent the artifact
	Reason string // why the artifact was refused, or how it is damaged
}

func (e Event) attrs() (out []any) {
	out = append(out, "module", e.Module.Path)
	if e.Module.Version != "" {
		out = append(out, "version", e.Module.Version)
	}
	if e.Kind != 0 {
		out = append(out, "kind", e.Kind)
	}
	if e.Source != "" {
		out = append(out, "source", e.Source)
	}
	return out
}

// Reasons for a failed check. They are the label values of Reporter.Failures.
const (
	FailSum      = "checksum" // the hash does not match the record
	FailContent  = "content"  // the file is malformed or too large
	FailRecord   = "record"   // the record is invalid, or lacks a sum
	FailConflict = "conflict" // a different file or hash was committed first
	FailPeer     = "peer"     // a peer sent wrong bytes or a wrong manifest
	FailBucket   = "bucket"   // the bucket returned wrong bytes
	FailOther    = "other"
)

// Reporter makes verification results visible to operators. It logs them, counts the failures, and
// emits each [Event] for the health page.
type Reporter struct {
	Log *slog.Logger
	// Private reports whether a module is private. Events omit the names of private modules.
	Private func(modulePath string) bool
	// OnEvent is called for each event, and must not block. It may be nil.
	OnEvent  func(Event)
	Failures *prometheus.CounterVec // counts verification failures by reason

	// OnFetched is called for each artifact that was stored from its source. It may be nil.
	OnFetched func(mv module.Version, size int64)

	imports importTotals
}

// Register creates r.Failures and registers it with reg, which may be nil.
func (r *Reporter) Register(reg prometheus.Registerer) error {
	var set metric.Set
	r.Failures = set.CounterVec("modmirror_mirror_verification_failures_total",
		"Artifacts that failed verification. The log has the details.", "reason")
	for _, reason := range []string{FailSum, FailContent, FailRecord, FailConflict, FailPeer, FailBucket, FailOther} {
		r.Failures.WithLabelValues(reason)
	}
	return set.Register(reg)
}

// maxReason is the maximum length in bytes of an event's Reason and Source.
const maxReason = 420

// Emit sends e to OnEvent. If err is not nil, its text becomes e.Reason. For a private module the
// reason is left out, because it may name the module.
func (r *Reporter) Emit(e Event, err error) {
	if r.OnEvent == nil {
		return
	}

	if err != nil {
		e.Reason = artifact.PublicText(err, maxReason)
	}
	if r.Private(e.Module.Path) {
		// Omit the size and the source too, because they could identify the module.
		e = Event{What: e.What, Kind: e.Kind}
	}
	e.Source = printable.Truncate(e.Source, maxReason)
	r.OnEvent(e)
}

// Alarm counts and logs a failed verification, and emits e as a [Refused] event. id identifies the
// request that led to the failure, and reason is one of the Fail constants.
func (r *Reporter) Alarm(id string, reason string, err error, e Event, attrs ...any) {
	r.Failures.WithLabelValues(reason).Inc()
	attrs = slices.Concat(e.attrs(), attrs, []any{"reason", reason, "err", err, "id", id})
	r.Log.Error("verification failed", attrs...)

	e.What = Refused
	r.Emit(e, err)
}
