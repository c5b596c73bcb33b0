// Package usage keeps the figures of the dashboard: traffic over time, the stored size, the most
// used modules, the state of the sources, and the times of backups.
//
// Each node samples its own counters into a [History], and saves that in one file, outside Raft.
// Twice a minute, and when a viewer looks, it asks its peers for the changes of theirs.
//
// For a distant or slow node, the dashboard shows the last figures that it received, which can be
// 30 seconds old. On a large mirror, the stored size and the lists of modules, clients and refusals
// can be some minutes old.
//
// Promises:
//
//   - The history has a fixed number of points, and its file stays below 1 MB.
//   - A crash loses five minutes of history, which are then marked. A damaged or newer file
//     counts as absent.
//   - A viewer waits 40 ms at most, and never for a peer that is known to be unreachable.
//   - Missing data is marked as missing. It never counts as zero.
//   - A scan of the catalog or the ledger runs only after a change. A large one is followed by a long pause.
//   - Figures with the scope [PublicModules] do not depend on private modules.
package usage

import (
	"cmp"
	"context"
	"crypto/rand"
	"iter"
	"log/slog"
	"sync"
	"time"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/guard/ledger"
)

const (
	sampleEvery  = 10 * time.Second
	refreshEvery = 30 * time.Second // without viewers; an edge counts as silent after a minute
	saveEvery    = 5 * time.Minute

	patience    = 40 * time.Millisecond // how long a viewer waits for newer figures
	peerPause   = time.Second           // the minimum time between two requests to a peer
	peerTimeout = 10 * time.Second
)

// Config configures a [Monitor]. All fields but Ledger are required.
type Config struct {
	File       string
	CheckSpace func(need int64) error // returns an error if the disk must not be written now
	Log        *slog.Logger

	Take      func() (public, private mirror.Counts) // returns the traffic since the last call
	Free      func() int64                           // returns the free bytes on the disk
	Sources   func(context.Context) []Source
	BackedUp  func() time.Time // returns [Backups.Bucket], if this node knows it
	Peers     func() []Peer
	FindEdges func(context.Context) // asks the peers about edges; it runs in the background

	Position func() int64 // changes whenever Stored does
	Stored   func(context.Context) iter.Seq2[artifact.Manifest, error]
	Ledger   *ledger.Ledger
	Private  func(modulePath string) bool
}

// Monitor collects the figures of a node and its peers. It is safe for concurrent use.
type Monitor struct {
	config  Config
	ctx     context.Context // of the jobs; Close cancels it while holding mu
	cancel  context.CancelFunc
	workers sync.WaitGroup
	saving  task.Semaphore

	position int64 // the catalog's position before the last count; only that job uses it

	mu      sync.Mutex // guards the fields below
	own     Report
	stock   *Stock
	peers   map[string]*peerState // by ID
	stopped bool                  // Run has taken its last sample

	catalogScan, ledgerScan, edgeSearch job
}

// Open loads the saved history. The caller must call Close.
func Open(c Config) *Monitor {
	m := &Monitor{
		config:   c,
		saving:   make(task.Semaphore, 1),
		position: -1,
		own:      Report{Cursor: Cursor{Run: rand.Text()}, History: History{}},
		peers:    map[string]*peerState{},
	}
	m.ctx, m.cancel = context.WithCancel(context.Background())

	if err := m.load(); err != nil {
		c.Log.Warn("cannot read the history of the dashboard, so it starts empty", "file", c.File, "err", err)
	}
	return m
}

// Run keeps the figures current until ctx is done, and then saves them.
func (m *Monitor) Run(ctx context.Context) {
	m.start(&m.catalogScan, m.count)
	m.saveOrLog() // so that the next start can tell a crash from a stop

	for elapsed := sampleEvery; task.Sleep(ctx, untilSample(time.Now())); elapsed += sampleEvery {
		m.sample()
		if elapsed < refreshEvery || elapsed%refreshEvery == 0 {
			m.refresh()
		}
		if elapsed%saveEvery == 0 {
			m.saveOrLog()
		}
	}

	m.sample()
	m.mu.Lock()
	m.stopped = true
	m.mu.Unlock()
	m.saveOrLog()
}

// untilSample places samples just before the end of a step, so that requests count in their own.
func untilSample(now time.Time) time.Duration {
	const margin = 100 * time.Millisecond
	return now.Add(2 * margin).Truncate(sampleEvery).Add(sampleEvery - margin).Sub(now)
}

// Close stops the scans and the requests to peers.
func (m *Monitor) Close() {
	m.mu.Lock()
	m.cancel()
	m.mu.Unlock()
	m.workers.Wait()
}

// sample moves the node's counters into its history.
func (m *Monitor) sample() {
	p := Point{Free: m.config.Free()}
	backedUp := m.config.BackedUp()

	m.mu.Lock()
	defer m.mu.Unlock()

	p.Public, p.Private = m.config.Take()
	p.At, p.Stored = time.Now().UTC().Truncate(time.Second), m.stock
	m.own.History.Add(p)
	m.own.Cursor.At = p.At
	m.own.Backups.update(Backups{Bucket: backedUp})
}

// job is background work of which one instance runs at a time. Monitor.mu guards it.
type job struct {
	running bool
	slow    bool // the last run took longer than a viewer waits
	next    time.Time
}

// start runs work, unless the job is running or pausing. work returns the length of the next pause.
// If the result is worth waiting for, start returns a channel that is closed at the end, else nil.
func (m *Monitor) start(j *job, work func(context.Context) time.Duration) <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()

	began := time.Now()
	if j.running || began.Before(j.next) || m.ctx.Err() != nil {
		return nil
	}

	j.running = true
	done := make(chan struct{})
	m.workers.Go(func() {
		defer close(done)
		pause := work(m.ctx)

		m.mu.Lock()
		defer m.mu.Unlock()
		*j = job{slow: time.Since(began) > patience, next: time.Now().Add(pause)}
	})

	if j.slow {
		return nil
	}
	return done
}

func await(ctx context.Context, limit time.Duration, jobs ...<-chan struct{}) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	for _, done := range jobs {
		if done != nil {
			task.Await(ctx, done)
		}
	}
}

// Refresh asks for newer figures and news of edges, and waits a moment for them.
func (m *Monitor) Refresh(ctx context.Context) { await(ctx, patience, m.refresh()...) }

// refresh starts the scans and the requests to peers that are due.
func (m *Monitor) refresh() (jobs []<-chan struct{}) {
	peers := m.config.Peers()
	states := map[string]*peerState{}

	m.mu.Lock()
	for _, p := range peers {
		states[p.ID] = cmp.Or(m.peers[p.ID], &peerState{Report: Report{History: History{}}})
	}
	m.peers = states
	m.mu.Unlock()

	for _, p := range peers {
		if p.Reachable {
			jobs = append(jobs, m.start(&states[p.ID].job, func(ctx context.Context) time.Duration {
				m.ask(ctx, p, states[p.ID])
				return peerPause
			}))
		}
	}

	findEdges := func(ctx context.Context) time.Duration { m.config.FindEdges(ctx); return 0 }
	return append(jobs,
		m.start(&m.catalogScan, m.count), m.start(&m.ledgerScan, m.summarize), m.start(&m.edgeSearch, findEdges))
}

// scanPause returns the pause after a scan. A small scan is cheap, even if a busy machine made it
// slow, so a new mirror shows each download at once.
func scanPause(began time.Time, rows int64) time.Duration {
	const smallScan, factor = 2000, 100
	if rows < smallScan {
		return 0
	}
	return min(factor*time.Since(began), 10*time.Minute)
}

func (m *Monitor) count(ctx context.Context) (pause time.Duration) {
	began, position := time.Now(), m.config.Position()
	if position == m.position {
		return 0
	}

	stock, err := countStock(m.config.Stored(ctx))
	m.mu.Lock()
	defer m.mu.Unlock()

	m.stock = stock
	if err != nil {
		return refreshEvery // the catalog reports its own damage
	}
	m.position = position
	return scanPause(began, position)
}

func (m *Monitor) summarize(ctx context.Context) (pause time.Duration) {
	l := m.config.Ledger
	if l == nil {
		return 0
	}

	began, revision := time.Now(), l.Revision()
	m.mu.Lock()
	isCurrent := revision == m.own.Cursor.Ledger
	m.mu.Unlock()
	if isCurrent {
		return 0
	}

	summary, err := l.Summarize(ctx, m.config.Private)
	if err != nil {
		return refreshEvery
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.own.Summary, m.own.Cursor.Ledger = &summary, revision
	return scanPause(began, revision)
}
