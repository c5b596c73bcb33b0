// Package fairshare divides connections, memory and slots for work among clients, so that one
// client cannot block the others.
//
// A [Pool] lets one client take all of its slots, because many users behind a load balancer look
// like a single client. So that such a client cannot lock out the others, only its fair share, a
// quarter of the slots, counts against them. For example, with 64 slots:
//
//   - A single client can take all 64. Only its share of 16 counts against other clients.
//   - A second client therefore still gets its own 16, which makes 80. It gets more than that only
//     when fewer than 64 are in use.
//   - If 64 clients hold one slot each, all slots count, and the next request waits.
//
// A Pool can thus hand out more slots than its size. The maximum is 7/4 of the size, when one
// client has taken all slots and three others then take a quarter each.
package fairshare

import (
	"context"
	"slices"
	"sync"

	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/task"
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
	share    int
	isStrict bool // see [NewStrict]

	mu    sync.Mutex     // guards the fields below
	held  map[string]int // the slots in use, by client
	total int            // the slots in use
	// withinShares is the number of slots in use, excluding those that clients hold beyond their
	// share.
	withinShares int
	waiters      []*waiter
}

type waiter struct {
	client string
	ready  chan struct{} // closed when the waiter has its slot
}

// New returns a Pool with the given number of slots.
func New(size int) *Pool {
	return &Pool{size: size, share: max(1, size/4), held: map[string]int{}}
}

// NewStrict returns a Pool that has no shares, and never exceeds its size. A free slot goes to the
// waiting client that holds fewest. Clients that hold equally many take turns.
func NewStrict(size int) *Pool {
	return &Pool{size: size, share: size, isStrict: true, held: map[string]int{}}
}

// Size returns the number of slots.
func (p *Pool) Size() int { return p.size }

// Held returns the number of slots in use.
func (p *Pool) Held() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.total
}

// Try takes a slot for the client in ctx (see [For]) without waiting. If ok, the caller must call
// leave once.
func (p *Pool) Try(ctx context.Context) (leave func(), ok bool) {
	client := Client(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	return func() { p.release(client) }, p.admit(client)
}

// Take implements [Taker] for the client in ctx. Except with [NewStrict], the oldest waiter goes first.
func (p *Pool) Take(ctx context.Context) (leave func(), err error) {
	w := &waiter{client: Client(ctx), ready: make(chan struct{})}
	leave = func() { p.release(w.client) }

	p.mu.Lock()
	if p.admit(w.client) {
		p.mu.Unlock()
		return leave, nil
	}
	p.waiters = append(p.waiters, w)
	p.mu.Unlock()

	defer trace.Begin(ctx, trace.Queue).End()
	if task.Await(ctx, w.ready) {
		return leave, nil
	}

	p.mu.Lock()
	i := slices.Index(p.waiters, w)
	if i >= 0 {
		p.waiters = slices.Delete(p.waiters, i, i+1)
	}
	p.mu.Unlock()

	if i < 0 { // the slot was granted just as ctx was cancelled
		leave()
	}
	return nil, context.Cause(ctx)
}

// admit tries to give client a slot, and reports whether it did. If the client is within its share,
// slots that other clients hold beyond their shares count as free. The caller must hold mu.
func (p *Pool) admit(client string) bool {
	withinShare := p.isWithinShare(client, p.held[client])
	used := p.total
	if withinShare {
		used = p.withinShares
	}
	if used >= p.size {
		return false
	}

	p.held[client]++
	p.total++
	if withinShare {
		p.withinShares++
	}
	return true
}

// isWithinShare reports whether a client that holds n slots can take another without exceeding its
// fair share. It is always true for the mirror's own work, whose client name is empty.
func (p *Pool) isWithinShare(client string, n int) bool { return client == "" || n < p.share }

// release frees one of the client's slots, and wakes the waiters that can now get one.
func (p *Pool) release(client string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.held[client]--
	p.total--
	if p.isWithinShare(client, p.held[client]) {
		p.withinShares--
	}
	if p.held[client] == 0 {
		delete(p.held, client)
	}

	if p.isStrict {
		// Among clients that hold equally many, the one that has just had its turn goes last.
		rank := func(w *waiter) int {
			if w.client == client {
				return 2*p.held[w.client] + 1
			}
			return 2 * p.held[w.client]
		}
		slices.SortStableFunc(p.waiters, func(a, b *waiter) int { return rank(a) - rank(b) })
	}

	p.waiters = slices.DeleteFunc(p.waiters, func(w *waiter) bool {
		if !p.admit(w.client) {
			return false
		}
		close(w.ready)
		return true
	})
}
