package auth

import (
	"sync"
	"time"

	"modmirror/mirror/artifact"
)

const (
	maxGuesses  = 20          // the burst of wrong credentials that a client may send before a 429
	guessEvery  = time.Second // after the burst, one more guess is allowed per interval
	maxGuessers = 1 << 14     // clients that are remembered
)

// guesses rate-limits wrong credentials per client. It never sees or delays a valid one.
type guesses struct {
	mu      sync.Mutex
	clients map[string]time.Time // guarded by mu; by address, the time when its burst is refilled
}

// wrong notes that client sent a wrong credential. It returns an error if the client must be told to wait.
func (g *guesses) wrong(client string, now time.Time) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	free, known := g.clients[client]
	if !known {
		g.evict(now)
	}
	if free.Before(now) {
		free = now
	}
	if wait := free.Sub(now) - (maxGuesses-1)*guessEvery; wait > 0 {
		return &guessError{wait}
	}
	g.clients[client] = free.Add(guessEvery)
	return nil
}

// evict evicts clients from a full map, first those whose whole burst is available. The caller
// holds mu.
func (g *guesses) evict(now time.Time) {
	if g.clients == nil {
		g.clients = map[string]time.Time{}
	}
	if len(g.clients) < maxGuessers {
		return
	}
	for client, free := range g.clients {
		if !now.Before(free) {
			delete(g.clients, client)
		}
	}
	for client := range g.clients {
		if len(g.clients) < maxGuessers {
			return
		}
		delete(g.clients, client)
	}
}

// guessError is for a client that tried too many wrong credentials.
type guessError struct{ wait time.Duration }

func (e *guessError) Error() string {
	return "too many wrong tokens came from this address; wait a moment, and check the token"
}
func (e *guessError) Unwrap() error { return artifact.ErrLogin }

// RetryIn returns how long the client should wait.
func (e *guessError) RetryIn() time.Duration { return e.wait }
