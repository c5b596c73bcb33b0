package advisory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
)

// Config configures Feeds. Only Dir is required.
type Config struct {
	Dir        string                 // where the last valid copy of each feed is saved; created on demand
	VulnDB     string                 // the feed to serve at /vulndb, in addition to those passed to Set
	NoUpstream bool                   // if true, feeds are not fetched from URLs
	Transport  http.RoundTripper      // if nil, the default transport is used
	CheckSpace func(need int64) error // returns an error if need bytes may not be written to disk
	Alarm      func(format string, args ...any)
	Log        *slog.Logger
	Anonymous  Rights // the rights of a client without access to any private module

	// Peers calls [Feeds.Copy] on the other nodes and yields each successful result. The caller
	// must close the readers.
	Peers func(ctx context.Context, key, have string) iter.Seq[io.ReadCloser]
}

// Feeds keeps a node's copies of the advisory feeds up to date.
type Feeds struct {
	config  Config
	active  atomic.Pointer[map[string]*feed] // the feeds in use, by source; replaced under mu
	pins    atomic.Pointer[Pins]             // the feeds that a central mirror requires; replaced under mu
	changes atomic.Uint64
	wake    task.Signal
	parsing task.Semaphore // allows only one feed to be parsed at a time, to limit memory use

	mu sync.Mutex
	// byKey holds all feeds by their keyOf value, including those that are no longer in use. It is
	// guarded by mu.
	byKey         map[string]*feed
	policySources []string // guarded by mu; the sources that were given to Set
	// peerCopies has the last announcement of each other node. It is guarded by mu.
	peerCopies map[string]map[string]string
}

// feed is this node's copy of one advisory feed.
type feed struct {
	key    string                 // identifies the feed in file names and to peers; see keyOf
	index  atomic.Pointer[Index]  // the parsed feed; nil if it has not been loaded
	status atomic.Pointer[Status] // nil until the first refresh has been attempted
	direct atomic.Bool            // whether the last refresh succeeded without falling back to a peer
	// tag is used to detect changes at the source. It is the ETag of the last download, or the size
	// and time of a local file. Only the feed's refresh goroutine accesses it.
	tag string

	// lastUsed is when the feed was last in use. An unused feed is deleted after keepUnused. The
	// field is guarded by Feeds.mu.
	lastUsed time.Time

	refreshNow task.Signal            // triggers an early refresh
	prompts    chan prompt            // refreshes that another node or an operator has asked for
	announced  atomic.Pointer[string] // see [Feeds.Announced]
	// installing is held while a copy from the central mirror is checked and installed.
	installing sync.Mutex
}

func newFeed(key string) *feed {
	return &feed{key: key, refreshNow: task.NewSignal(), prompts: make(chan prompt, maxPrompts)}
}

// Status is the state of one feed on this node.
type Status struct {
	Source     string    `json:"source"` // the feed's URL or file, without secrets; see [Name]
	Advisories int       `json:"advisories"`
	Checked    time.Time `json:"checked,omitzero"` // the last successful refresh in this process
	Error      string    `json:"error,omitempty"`  // why the last refresh failed
}

// Open loads the feeds saved on disk, so that they take effect as soon as their sources are passed
// to [Feeds.Set]. A damaged copy is logged and fetched again.
func Open(c Config) *Feeds {
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	s := &Feeds{
		config:     c,
		byKey:      map[string]*feed{},
		peerCopies: map[string]map[string]string{},
		wake:       task.NewSignal(),
		parsing:    make(task.Semaphore, 1),
	}
	s.active.Store(&map[string]*feed{})
	s.pins.Store(&Pins{})

	_ = disk.Sweep(c.Dir) // best effort: leftover temporary files only waste space
	files, err := os.ReadDir(c.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.Log.Error("cannot read the saved advisory feeds", "err", err)
	}

	for _, file := range files {
		if key, ok := strings.CutSuffix(file.Name(), ".osv"); ok {
			f := newFeed(key)
			f.lastUsed = time.Now()
			x, err := readFile(context.Background(), s.file(f))
			if err != nil {
				c.Log.Error("cannot read a saved advisory feed", "file", s.file(f), "err", err)
			}
			f.index.Store(x)
			s.byKey[key] = f
		}
	}

	s.Set(nil)
	return s
}

func (s *Feeds) file(f *feed) string { return filepath.Join(s.config.Dir, f.key+".osv") }

// Set replaces the list of sources. It does not block.
func (s *Feeds) Set(sources []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.policySources = sources
	s.update()
}

// update recomputes the set of feeds in use. The caller must hold s.mu.
func (s *Feeds) update() {
	// The sources in s.pins are chosen by the central mirror, which must not be able to make this
	// node read an arbitrary file or URL. Accept only those with the "signed:" prefix, which name a
	// feed that the central mirror itself supplies.
	pinned := slices.Collect(maps.Keys(s.pins.Load().Digests))
	pinned = slices.DeleteFunc(pinned, func(source string) bool { return !isSigned(source) })

	old := *s.active.Load()
	active := map[string]*feed{}
	for _, source := range slices.Concat([]string{s.config.VulnDB}, s.policySources, pinned) {
		if source != "" {
			key := keyOf(source)
			s.byKey[key] = cmp.Or(s.byKey[key], newFeed(key))
			active[source] = s.byKey[key]
		}
	}
	if maps.Equal(old, active) {
		return
	}

	for _, f := range old {
		f.lastUsed = time.Now()
	}
	s.active.Store(&active)
	s.changes.Add(1)
	s.wake.Notify()
}

// Changes returns a counter that increases whenever the results of [Feeds.Match] change.
func (s *Feeds) Changes() uint64 { return s.changes.Load() }

// Index returns the current contents of the feed with the given source, or nil if it is not loaded.
func (s *Feeds) Index(source string) *Index {
	if f := (*s.active.Load())[source]; f != nil {
		return f.index.Load()
	}
	return nil
}

func (s *Feeds) sources() []string { return slices.Sorted(maps.Keys(*s.active.Load())) }

// Match returns the advisories of one source that affect a version, in a form that a refusal may
// quote. A feed that has not been loaded yet matches nothing.
func (s *Feeds) Match(source, path, version string) []*Advisory {
	found := s.Index(source).Match(path, version)
	for i, a := range found {
		found[i] = s.quotable(a, path)
	}
	return found
}

// MatchAll returns the advisories of all feeds that affect a version and that a client may see, one
// for each ID.
func (s *Feeds) MatchAll(rights Rights, path, version string) (all []*Advisory) {
	for _, source := range s.sources() {
		all = append(all, s.Index(source).Match(path, version)...)
	}
	all = slices.DeleteFunc(all, rights.hides)

	slices.SortStableFunc(all, func(a, b *Advisory) int {
		return cmp.Or(strings.Compare(a.ID, b.ID), cmp.Compare(b.Severity, a.Severity)) // keep the rated copy
	})
	return slices.CompactFunc(all, func(a, b *Advisory) bool { return a.ID == b.ID })
}

// Status returns the state of each feed, ordered by source.
func (s *Feeds) Status() (all []Status) {
	for source, f := range *s.active.Load() {
		st := *cmp.Or(f.status.Load(), &Status{})
		st.Source = Name(source)
		st.Advisories = f.index.Load().Len()
		all = append(all, st)
	}

	slices.SortFunc(all, func(a, b Status) int { return strings.Compare(a.Source, b.Source) })
	return all
}

// Load returns the current copy of a feed. If there is none, it reads the feed from its source
// without saving it.
func (s *Feeds) Load(ctx context.Context, source string) (*Index, error) {
	x := s.Index(source)
	if x != nil {
		return x, nil
	}

	ctx, cancel := stall.WithBudget(ctx, fetchTimeout)
	defer cancel()

	const noTag, noDigest = "", "" // there is no earlier copy to compare with
	body, _, err := s.config.open(ctx, source, noTag)
	if err == nil {
		defer body.Close()
		err = s.receive(ctx, body, noDigest, func(parsed *Index, _ string) error {
			x = parsed
			return nil
		})
	}
	if err != nil {
		return nil, fmt.Errorf("advisory feed %s: %w", Name(source), err)
	}
	return x, nil
}

// Run refreshes the feeds until ctx is done. It then waits at most two seconds for its goroutines,
// so that a hung disk cannot block shutdown.
func (s *Feeds) Run(ctx context.Context) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.supervise(ctx)
	}()

	<-ctx.Done()
	select {
	case <-done:
	case <-time.After(2 * time.Second):
	}
}

// keepUnused is how long a feed stays on disk when no policy refers to it. It may be needed again
// if the policy is rolled back or has not been loaded yet.
const keepUnused = 24 * time.Hour

// supervise runs one goroutine for each feed in use, so that a slow feed cannot delay the others.
func (s *Feeds) supervise(ctx context.Context) {
	// running maps each source to a function that stops its goroutine and waits for it to exit.
	running := map[string]func(){}
	for {
		active := *s.active.Load()
		stopping := ctx.Err() != nil
		for source, stop := range running {
			if active[source] == nil || stopping {
				stop()
				delete(running, source)
			}
		}
		if stopping {
			return
		}

		for source, f := range active {
			if running[source] == nil {
				ctx, cancel := context.WithCancel(ctx)
				var g sync.WaitGroup
				g.Go(func() { s.refreshLoop(ctx, source, f) })
				running[source] = func() {
					cancel()
					g.Wait()
				}
			}
		}

		select {
		case <-ctx.Done():
		case <-s.wake:
		case <-time.After(keepUnused):
			for _, f := range s.forgetUnused() {
				_ = os.Remove(s.file(f)) // a failure is retried after the next restart
			}
		}
	}
}

// forgetUnused removes and returns the feeds that have not been used for keepUnused.
func (s *Feeds) forgetUnused() (gone []*feed) {
	s.mu.Lock()
	defer s.mu.Unlock()

	active := slices.Collect(maps.Values(*s.active.Load()))
	for key, f := range s.byKey {
		if !slices.Contains(active, f) && time.Since(f.lastUsed) >= keepUnused {
			delete(s.byKey, key)
			gone = append(gone, f)
		}
	}
	return gone
}
