// Package fairshare divides connections, memory and slots for work among clients, so that one
// client cannot block the others.
//
// One client may hold all slots of a [Pool], because behind a balancer all clients share one
// address. But only a quarter of the slots count against other clients. With 64 slots:
//
//	one client holds 64            16 of them count
//	a second client gets 16 more   it gets further slots only after the first has freed some
//	100 clients hold 64 together   all count, so the next request waits
//
// So at most 7/4 of the slots are in use, when four clients all want more than their share.
package fairshare

import (
	"context"
	"slices"
	"sync"
)

type clientKey struct{}

// For returns a context for work on behalf of the client with this address. The mirror's own work
// uses the empty string.
func For(ctx context.Context, client string) context.Context {
	return context.WithValue(ctx, clientKey{}, client)
}

// Client returns the client that [For] has set in ctx.
func Client(ctx context.Context) string {
	client, _ := ctx.Value(clientKey{}).(string)
	return client
}

// Pool divides slots among clients, as the package doc describes. It is safe for concurrent use.
type Pool struct {
	size int // the number of slots
	// share is each client's fair share of the slots. Slots that a client holds beyond its share do
	// not prevent other clients from getting theirs.
	share int

	mu    sync.Mutex     // guards the fields below
	held  map[string]int // the slots in use, by client
	total int            // the slots in use
	// counted is the number of slots in use, excluding those that clients hold beyond their share.
	counted int
	waiting []*waiter
}

type waiter struct {
	client string
	ready  chan struct{} // closed when the waiter has its slot
}

// New returns a Pool with the given number of slots.
func New(size int) *Pool {
	return &Pool{size: size, share: max(1, size/4), held: map[string]int{}}
}

// Size returns the number of slots.
func (p *Pool) Size() int { return p.size }

// Held returns the number of slots in use.
func (p *Pool) Held() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.total
}

// Try takes a slot for the client of ctx without waiting. If ok, the caller must call leave once.
func (p *Pool) Try(ctx context.Context) (leave func(), ok bool) {
	client := Client(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	return func() { p.leave(client) }, p.admit(client)
}

// Take implements [Taker] for the client of ctx. Waiters are served in order of arrival.
func (p *Pool) Take(ctx context.Context) (leave func(), err error) {
	w := &waiter{Client(ctx), make(chan struct{})}
	leave = func() { p.leave(w.client) }

	p.mu.Lock()
	if p.admit(w.client) {
		p.mu.Unlock()
		return leave, nil
	}
	p.waiting = append(p.waiting, w)
	p.mu.Unlock()

	select {
	case <-w.ready:
		return leave, nil
	case <-ctx.Done():
	}

	p.mu.Lock()
	i := slices.Index(p.waiting, w)
	if i >= 0 {
		p.waiting = slices.Delete(p.waiting, i, i+1)
	}
	p.mu.Unlock()

	if i < 0 { // the slot was granted just as ctx ended
		leave()
	}
	return nil, context.Cause(ctx)
}

// admit gives client a slot if its share allows one. The caller holds mu.
func (p *Pool) admit(client string) bool {
	counts := p.counts(client, p.held[client])
	used := p.total
	if counts {
		used = p.counted
	}
	if used >= p.size {
		return false
	}

	p.held[client]++
	p.total++
	if counts {
		p.counted++
	}
	return true
}

// counts reports whether a client that already holds n slots is still below its fair share. Only
// slots within that share reduce what other clients can get. The mirror's own slots always count.
func (p *Pool) counts(client string, n int) bool { return client == "" || n < p.share }

// leave frees one of the client's slots, and wakes the waiters that can now get one.
func (p *Pool) leave(client string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.held[client]--
	p.total--
	if p.counts(client, p.held[client]) {
		p.counted--
	}
	if p.held[client] == 0 {
		delete(p.held, client)
	}

	p.waiting = slices.DeleteFunc(p.waiting, func(w *waiter) bool {
		if !p.admit(w.client) {
			return false
		}
		close(w.ready)
		return true
	})
}
