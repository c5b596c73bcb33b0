package disk

import "sync"

// Mutex is a lock that may be held while its holder waits for a disk. The zero value is unlocked.
//
// A goroutine that waits for a [sync.Mutex] stops the clock of testing/synctest, so a holder that
// waits for a simulated disk would never go on. A wait for a [sync.Cond] does not stop the clock.
type Mutex struct {
	mu   sync.Mutex
	free sync.Cond
	held bool // guarded by mu
}

// Lock blocks until m is free, and takes it.
func (m *Mutex) Lock() {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.free.L == nil {
		m.free.L = &m.mu
	}
	for m.held {
		m.free.Wait()
	}
	m.held = true
}

// Unlock frees m.
func (m *Mutex) Unlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.held = false
	m.free.Signal()
}
