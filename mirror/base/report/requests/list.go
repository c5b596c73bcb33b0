// Package requests keeps the slow, failed and running requests of one node, with their steps.
//
// A [List] keeps its entries in memory for [Keep], within [MaxBytes]. When it is full, the client that
// holds most loses its oldest entry. So a noisy client displaces only its own entries, and those of
// clients that hold even more. A restart loses the list.
package requests

import (
	"container/heap"
	"context"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/base/task"
)

// The limits of a List.
const (
	Keep     = 24 * time.Hour
	MaxBytes = 8 << 20
)

// Config configures a List. Its functions may be nil, and must not block.
type Config struct {
	// Identify calls done with the name of a request's client, possibly in another goroutine.
	Identify func(r *http.Request, at time.Time, done func(client string))
	// Export gets each request that the list keeps, and each sampled one. The entry has no Client, and
	// must not be modified.
	Export func(e Entry, isKept bool)
}

// List holds a node's requests. It is safe for concurrent use.
type List struct {
	config  Config
	started time.Time

	mu      sync.Mutex
	running map[*Request]bool
	clients map[string]*client // by name
	largest clientHeap         // the same clients
	bytes   int
	swept   time.Time // when expired entries were last dropped
	// displaced is like [client.displaced], for all clients that have no entry left.
	displaced time.Time
}

// client holds the entries of one client, oldest first. It has at least one.
type client struct {
	name      string
	index     int // in [List.largest]
	entries   []*Entry
	bytes     int
	displaced time.Time // when the newest request ended that was dropped for lack of room
}

// NewList returns an empty List.
func NewList(c Config) *List {
	return &List{config: c, started: time.Now(), running: map[*Request]bool{}, clients: map[string]*client{}}
}

// IsExporting reports whether the list has a use for sampled requests.
func (l *List) IsExporting() bool { return l.config.Export != nil }

// keep adds an entry to the share of the named client.
func (l *List) keep(e Entry, name string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	c, isKnown := l.clients[name]
	if !isKnown {
		c = &client{name: name}
		l.clients[name] = c
	}
	c.entries = append(c.entries, &e)
	c.bytes += e.size()
	l.bytes += e.size()
	if isKnown {
		heap.Fix(&l.largest, c.index)
	} else {
		heap.Push(&l.largest, c)
	}

	if l.bytes > MaxBytes && time.Since(l.swept) >= sweepEvery {
		l.dropExpired()
	}
	for l.bytes > MaxBytes {
		l.dropOldest(l.largest[0])
	}
}

// sweepEvery limits how often a full list looks for expired entries, which visits every client.
const sweepEvery = time.Minute

func (l *List) dropExpired() {
	l.swept = time.Now()
	expiry := l.swept.Add(-Keep)
	for _, c := range l.clients {
		for len(c.entries) > 0 && c.entries[0].End().Before(expiry) {
			l.dropOldest(c)
		}
	}
}

func (l *List) dropOldest(c *client) {
	e := c.entries[0]
	c.entries[0] = nil
	c.entries = c.entries[1:]
	c.bytes -= e.size()
	l.bytes -= e.size()
	c.displaced = e.End()

	if len(c.entries) == 0 {
		heap.Remove(&l.largest, c.index)
		delete(l.clients, c.name)
		if c.displaced.After(l.displaced) {
			l.displaced = c.displaced
		}
		return
	}
	heap.Fix(&l.largest, c.index)
}

// clientHeap implements [heap.Interface]. Its first client holds most bytes, and of equals the oldest entry.
type clientHeap []*client

func (h clientHeap) Len() int { return len(h) }

func (h clientHeap) Less(i, j int) bool {
	if h[i].bytes == h[j].bytes {
		return h[i].entries[0].Start.Before(h[j].entries[0].Start)
	}
	return h[i].bytes > h[j].bytes
}

func (h clientHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *clientHeap) Push(c any) {
	c.(*client).index = len(*h)
	*h = append(*h, c.(*client))
}

func (h *clientHeap) Pop() any {
	last := len(*h) - 1
	c := (*h)[last]
	*h = slices.Delete(*h, last, last+1)
	return c
}

// Snapshot is the content of a List. Its times are by this node's clock.
type Snapshot struct {
	Entries []Entry   // in the order of their start; their steps must not be modified
	Started time.Time // when the node began to keep requests

	// Displaced has the clients that have lost entries for lack of room, with the end of the newest lost
	// request. DisplacedAny is that time for the clients that have no entry left, and may be zero.
	Displaced    map[string]time.Time
	DisplacedAny time.Time
}

// Snapshot returns the kept and the running requests.
func (l *List) Snapshot(ctx context.Context) Snapshot {
	s := Snapshot{Started: l.started, Displaced: map[string]time.Time{}}
	expiry := time.Now().Add(-Keep)

	l.mu.Lock()
	for name, c := range l.clients {
		for _, e := range c.entries {
			if !e.End().Before(expiry) {
				s.Entries = append(s.Entries, *e)
			}
		}
		if !c.displaced.IsZero() {
			s.Displaced[name] = c.displaced
		}
	}
	s.DisplacedAny = l.displaced
	running := slices.Collect(maps.Keys(l.running))
	l.mu.Unlock()

	s.Entries = append(s.Entries, runningEntries(ctx, running)...)
	slices.SortStableFunc(s.Entries, func(a, b Entry) int { return a.Start.Compare(b.Start) })
	return s
}

// identifyWait is how long a snapshot waits for the names of clients. Then their addresses stand in.
const identifyWait = time.Second

func runningEntries(ctx context.Context, running []*Request) (entries []Entry) {
	ctx, cancel := context.WithTimeout(ctx, identifyWait)
	defer cancel()

	now := time.Now()
	for _, r := range running {
		e := r.entry(now)
		e.Running, e.Client = true, e.Address

		var name string
		named := make(chan struct{})
		r.identify(func(client string) {
			name = client
			close(named)
		})
		if task.Await(ctx, named) {
			e.Client = name
		}
		entries = append(entries, e)
	}
	return entries
}
