// Package ledger records which client fetched, or was refused, which module version on this node.
//
// The ledger is an in-memory table. One goroutine appends changes to a file, and compacts the file
// when half of it is redundant. Each line has these tab-separated fields: CRC-32, first and last
// request time in Unix seconds, count, client, module, version, and the refusing rule, if any.
// A further field, if present, is the time up to which clients of that version were evicted. Lines
// for the same client, version and rule are summed. A line without a module marks the time up to
// which any rows may be missing, or names a node that wrote the file in place of a client.
//
//	1a2b3c4d	1798156800	1798160400	2	token ci	example.com/m	v1.2.3
//
// Promises:
//
//   - Open and Record never wait for the disk, and Close waits two seconds at most. An idle ledger
//     writes only to expire rows.
//   - A crash loses the requests of the last five seconds.
//   - While the disk is full or failing, rows stay in memory.
//   - If the file is damaged, only the damaged lines are lost.
//   - Memory is bounded. A full ledger shortens the longest lists of clients, and keeps the fact that
//     a version was requested (evict.go). So does a result that is too large (truncate.go).
//   - A client can easily cause any number of refusals, so refusals get a separate eighth of the
//     memory and never evict fetches.
//   - The result of a query includes a warning if rows may be missing.
//   - Rows sent by an edge (a cache in front of this mirror) are counted once, and can evict only
//     rows of the same edge; see [Ledger.Receive].
//   - Rows copied from a former member are counted once; see [Ledger.Import].
//   - Other nodes, backups and buckets get the rows as a stream (stream.go), never as a whole in memory.
//   - The copies of other nodes' rows expire when the ledger's own rows do; see [Copies].
//   - The addresses from which tokens were used have their own file and memory limit (addresses.go).
package ledger

import (
	"cmp"
	"context"
	"crypto/rand"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/task"
)

// These are the defaults for [Config.Keep] and [Config.Size].
const (
	DefaultKeep = 90 * 24 * time.Hour
	DefaultSize = 64_000_000
)

// Config configures a Ledger. Only Dir is required.
type Config struct {
	Dir        string                 // created when the first row is saved
	Node       string                 // the id of this node; see [Coverage.Nodes]
	Name       string                 // the name of this node, for messages about copies of its rows
	Keep       time.Duration          // how long a row stays after its last request
	Size       int64                  // the memory limit in bytes
	CheckSpace func(need int64) error // returns an error if the disk must not be written now
	Log        *slog.Logger

	// Now returns the cluster time, and whether it is confirmed. The default is this node's clock.
	Now func() (now time.Time, ok bool)

	ticker     *ticker // shared by all parts of a ledger
	isInMemory bool    // the ledger has no files and no goroutines, and needs no Close
}

// Ledger records which clients fetched, or were refused, which module versions on one node.
type Ledger struct {
	config           Config
	fetched, refused *table
	edge             string // the edge that sent these rows; empty for the node's own ledger
	edges            edgeLedgers
	addresses        *Ledger // nil in the ledgers of edges and of addresses
	firstAddress     sync.Once

	changed task.Signal   // wakes the writer goroutine when there are rows to save
	loaded  chan struct{} // closed once the ledger file has been loaded
	done    chan struct{} // closed when the writer goroutine exits
	stop    context.CancelFunc
	saves   chan chan<- error // requests to save at once

	loadErr error // set before loaded is closed
	failing atomic.Bool
	expired atomic.Uint32 // the Unix time before which the last expiry has removed all rows

	nodesMu sync.Mutex
	nodes   []string // those that the file names; guarded by nodesMu
	others  Coverage // its Copied and FormerClusters; guarded by nodesMu

	covering     sync.Mutex    // held while the files of others are written
	coverageTick atomic.Uint32 // the tick at which nodes or others last changed
}

// Row counts the requests of one client for one version.
type Row struct {
	Client  string    `json:"client"`
	Module  string    `json:"module"`
	Version string    `json:"version"`
	First   time.Time `json:"first"`
	Last    time.Time `json:"last"`
	Count   int64     `json:"count"`
	// Refused is the name of the rule that refused the request. It is empty if the client received
	// the zip.
	Refused string `json:"refused,omitempty"`

	// Others is set if the row is the sum of that many clients whose names the viewer may not see.
	Others int `json:"others,omitempty"`

	Edge string `json:"edge,omitempty"` // the edge that served the client, if any
	// Instance identifies the edge process or the node's file that counted the row. [Merge] clears it.
	Instance string `json:"instance,omitempty"`
}

// Open starts a ledger. It reads the file in the background.
func Open(c Config) *Ledger {
	c.ticker = &ticker{run: rand.Text()}
	l := newLedger(c, noEdge)
	l.addresses = startAddresses(c)
	return l.start()
}

const noEdge = ""

// newLedger returns the ledger for the rows of an edge, or for those of the node if edge is empty.
func newLedger(c Config, edge string) *Ledger {
	c.Keep = cmp.Or(c.Keep, DefaultKeep)
	c.Size = cmp.Or(c.Size, DefaultSize)
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	if c.Now == nil {
		c.Now = func() (time.Time, bool) { return time.Now(), true }
	}
	if c.CheckSpace == nil {
		c.CheckSpace = func(int64) error { return nil }
	}

	l := &Ledger{
		config:  c,
		fetched: newTable(Fetched, c.Size-c.Size/8),
		refused: newTable(Refused, c.Size/8),
		edge:    edge,
		changed: task.NewSignal(),
		loaded:  make(chan struct{}),
		done:    make(chan struct{}),
		saves:   make(chan chan<- error),
	}
	for _, t := range l.tables() {
		t.ticker = c.ticker
		if edge == formerMembers {
			t.origins = map[string]bool{}
		}
	}
	return l
}

// start starts the writer goroutine, and returns l.
func (l *Ledger) start() *Ledger {
	if l.config.isInMemory {
		close(l.loaded)
		return l
	}

	ctx, stop := context.WithCancel(context.Background())
	l.stop = stop

	go func() {
		defer close(l.done)
		(&writer{Ledger: l}).run(ctx)
	}()
	return l
}

// Close saves any unsaved rows. It gives up after two seconds if the disk hangs.
func (l *Ledger) Close() {
	l.edges.mu.Lock()
	l.edges.closed = true
	l.edges.mu.Unlock()

	all := append(l.allLedgers(), l.addresses)
	timeout := time.After(2 * time.Second)
	for _, part := range all {
		part.stop()
	}

	for _, part := range all {
		select {
		case <-part.done:
		case <-timeout:
			l.config.Log.Warn("the disk is too slow to save the last rows of the ledger")
			return
		}
	}
}

// Record counts one request. If the request was refused, the refused argument names the rule;
// otherwise it is empty.
func (l *Ledger) Record(client string, m module.Version, refused string, at time.Time) {
	now := seconds(at)
	once := usage{first: now, last: now, count: 1}
	l.tableOf(refused).add(entry{client: client, subject: subject{mod: m, refusedBy: refused}, usage: once})
	l.changed.Notify()
}

// Add counts the requests in a row of another ledger as if this one had recorded them.
func (l *Ledger) Add(r Row) {
	s := subject{mod: module.Version{Path: r.Module, Version: r.Version}, refusedBy: r.Refused}
	u := usage{first: seconds(r.First), last: seconds(r.Last), count: uint32(min(max(r.Count, 1), math.MaxUint32))}
	l.tableOf(r.Refused).add(entry{client: r.Client, subject: s, usage: u})
	l.changed.Notify()
}

func (l *Ledger) tableOf(refused string) *table {
	if refused != "" {
		return l.refused
	}
	return l.fetched
}

func (l *Ledger) tables() []*table { return []*table{l.fetched, l.refused} }

// Stats describes the state of a ledger, for use in metrics.
type Stats struct {
	Rows, Bytes int64
	Dropped     int64 // rows evicted since startup because the ledger was full
	Failing     bool  // true if loading the ledger file or the last write to it failed
}

// Stats returns the current statistics. Rows and Bytes do not include rows received from edges.
func (l *Ledger) Stats() Stats {
	s := Stats{Failing: l.failing.Load()}
	if l.addresses != nil && l.addresses.failing.Load() {
		s.Failing = true
	}
	for _, edge := range l.allLedgers()[1:] {
		edgeStats := edge.Stats()
		s.Dropped += edgeStats.Dropped
		s.Failing = s.Failing || edgeStats.Failing
	}

	for _, t := range l.tables() {
		t.mu.Lock()
		s.Rows += int64(len(t.index))
		s.Bytes += t.size()
		s.Dropped += t.dropped
		t.mu.Unlock()
	}
	return s
}

// seconds converts t to Unix seconds, clamped to the range of a uint32.
func seconds(t time.Time) uint32 { return uint32(min(max(t.Unix(), 0), 1<<32-1)) }

func timeOf(seconds uint32) time.Time { return time.Unix(int64(seconds), 0).UTC() }
