package web

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/web/layout"
)

// These limits keep an Activity at about 100 kB.
const (
	maxActivity = 100 // number of events kept
	maxName     = 500 // maximum length of Event.Module and Event.Version, in bytes
	maxText     = 420 // maximum length of Event.Reason and Event.From, in bytes
)

// Activity keeps the newest events of this node. [Activity.Add] never waits for readers. The zero
// value is ready to use.
type Activity struct {
	mu    sync.Mutex // guards the fields below
	ring  [maxActivity]Event
	seq   uint64        // ID of the newest event; IDs start at 1 and have no gaps
	added chan struct{} // closed when the next event is added; nil if no reader is waiting
}

// Add records e, and sets its ID and At. If the Activity is full, it drops the oldest event.
func (a *Activity) Add(e Event) {
	e.Module = printable.Truncate(printable.Text(e.Module), maxName)
	e.Version = printable.Truncate(printable.Text(e.Version), maxName)
	e.From = artifact.PublicText(errors.New(e.From), maxText)
	e.Reason = artifact.PublicText(errors.New(e.Reason), maxText)

	a.mu.Lock()
	defer a.mu.Unlock()
	a.seq++
	e.ID = fmt.Sprint(a.seq)
	e.At = time.Now()
	a.ring[a.seq%maxActivity] = e

	if a.added != nil {
		close(a.added)
		a.added = nil
	}
}

// Alarm records an event that needs the attention of an operator.
func (a *Activity) Alarm(format string, args ...any) {
	a.Add(Event{Label: "alarm", State: layout.Bad, Reason: fmt.Sprintf(format, args...)})
}

// Events implements [Source].
func (a *Activity) Events() ([]Event, <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()

	out := make([]Event, 0, min(a.seq, maxActivity))
	for seq := a.seq; seq > 0 && len(out) < maxActivity; seq-- {
		out = append(out, a.ring[seq%maxActivity])
	}

	if a.added == nil {
		a.added = make(chan struct{})
	}
	return out, a.added
}
