package rig

import (
	"sync"

	"modmirror/mirror/store/gate"
)

// Watcher collects events.
type Watcher struct {
	mu  sync.Mutex
	all []gate.Event
}

func (w *Watcher) Watch(c *Setup) {
	c.OnEvent = func(e gate.Event) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.all = append(w.all, e)
	}
}

// Seen returns the events since the last call.
func (w *Watcher) Seen() (all []gate.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	all, w.all = w.all, nil
	return all
}

func (n *Node) Alarms() (sum float64) {
	for _, reason := range []string{gate.FailSum, gate.FailContent, gate.FailPeer, gate.FailConflict} {
		sum += n.Metric("verification_failures_total", reason)
	}
	return sum
}
