package disk

import "sync"

// Mutex is a lock that may be held while its holder waits for a disk. The zero value is unlocked.
//
// It exists for tests that use testing/synctest. The fake clock does not advance while a goroutine
// waits for a [sync.Mutex], so a lock holder that sleeps in a simulated disk would never wake up.
// Mutex waits on a [sync.Cond] instead, which lets the clock advance.
type Mutex struct {
	mu   sync.Mutex
	free sync.Cond
	held bool // guarded by mu
}

// Lock locks m, blocking until it is available.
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

// Unlock unlocks m.
func (m *Mutex) Unlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.held = false
	m.free.Signal()
}
