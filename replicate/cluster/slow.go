package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

// A slow node must not hold up its share of new modules. Its status says that it is slow if its disk is, if its catalog is behind the
// leader's, or if no leader reaches it. A node that is frozen sends no status, so its silence counts. While another node can fetch, a slow
// node gets no turns ([Turns]), and a node that waits for it asks the next one ([Turns.While]).

const (
	quietIsSlow = 5 * time.Second // since the last status; a far node is asked every 3.75 s, see [peer.Table]
	tripIsSlow  = time.Second     // for one question to another node; a new module needs several
)

// Late returns how many other members answer this node late or not at all, and how many there are.
func (m *Members) Late() (late, all int) {
	others := m.Others()
	for _, o := range others {
		if s, ok := m.Seen(o.ID); ok && s.Asked && !isStarting(s) && (!s.Healthy || s.Last >= tripIsSlow) {
			late++
		}
	}
	return late, len(others)
}

// isStarting reports whether a member answers, but has no route for its status yet. That does not make the asking node slow.
func isStarting(s peer.Seen) bool {
	e, ok := errors.AsType[*peer.StatusError](s.Err)
	return ok && e.Code == http.StatusNotFound
}

// slowness returns why another node should get no turns while a third one can fetch. "" means that it may get them.
func slowness(said Status, seen peer.Seen) string {
	quiet := time.Since(seen.At)
	switch {
	case said.Slow != "":
		return said.Slow
	case quiet >= quietIsSlow:
		return fmt.Sprintf("it has said nothing for %v", quiet.Round(time.Second))
	case seen.Last >= tripIsSlow:
		return fmt.Sprintf("it answers after %v", seen.Last.Round(100*time.Millisecond))
	}
	return ""
}

// While is [Members.WhileAlive] for a member whose turn it is for key. It also ends, with a *[SlowError], when that member has lost its
// turn because it is slow.
func (t *Turns) While(ctx context.Context, m peer.Member, key string) (context.Context, context.CancelFunc) {
	alive, cancelAlive := t.Members.WhileAlive(ctx, m)
	turn, cancel := while(alive, func() error {
		said, seen, _ := t.Members.Heard(m.ID)
		why := slowness(said, seen)
		if why == "" {
			return nil
		}
		if slices.Contains(t.Of(key).Owners, m) {
			return nil // all are slow
		}
		return &SlowError{why}
	})
	return turn, func() { cancel(); cancelAlive() }
}

// SlowError says that a node lost its turn because it is slow.
type SlowError struct{ why string }

func (e *SlowError) Error() string { return "it is slow: " + e.why }
func (e *SlowError) Unwrap() error { return artifact.ErrUnavailable }
