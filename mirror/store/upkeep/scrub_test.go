package upkeep

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
)

// shelf is a store with a Scrubber, for tests under synctest.
type shelf struct {
	*Scrubber
	t     *testing.T
	dir   string
	every time.Duration
	limit int64
	refs  []artifact.Ref
	busy  atomic.Bool

	mu   sync.Mutex
	read []reading       // guarded by mu; the reads, in order
	logs strings.Builder // guarded by mu
}

type reading struct {
	digest artifact.Digest
	at     time.Time
}

func newShelf(t *testing.T, blobs, size int, every time.Duration, limit int64) *shelf {
	s := &shelf{t: t, dir: t.TempDir(), every: every, limit: limit}
	store, err := store.Open(s.dir)
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	r := rand.New(rand.NewPCG(1, uint64(blobs)))
	for range blobs {
		b := make([]byte, size/2+r.IntN(size))
		for k := range b {
			b[k] = byte(r.Uint32())
		}
		d, err := store.Create(int64(len(b)))
		if err != nil {
			t.Fatal(err)
		}
		_, _ = d.Write(b)
		ref, err := d.Commit()
		if err != nil {
			t.Fatal(err)
		}
		s.refs = append(s.refs, ref)
	}
	return s
}

// Changes names every blob of the shelf.
func (s *shelf) Changes(_ context.Context, from int64) iter.Seq2[artifact.Change, error] {
	return func(yield func(artifact.Change, error) bool) {
		for i, ref := range s.refs {
			if int64(i) >= from && !yield(artifact.Change{Seq: int64(i), Manifest: artifact.Manifest{Zip: ref}}, nil) {
				return
			}
		}
	}
}

// Write collects the log output.
func (s *shelf) Write(line []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.logs.Write(line)
}

func (s *shelf) logged() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.logs.String()
}

// open simulates the start of a process on the shelf's directory.
func (s *shelf) open(options ...func(*ScrubberConfig)) {
	s.t.Helper()
	store, err := store.Open(s.dir)
	if err != nil {
		s.t.Fatal(err)
	}
	c := ScrubberConfig{Store: store, Changes: s, Every: s.every, Limit: s.limit, Busy: s.busy.Load, Log: slog.New(slog.NewTextHandler(s, nil)),
		CheckChange: func(_ context.Context, c artifact.Change) error { return store.CheckEntry(c.Manifest.Zip) },
		Quarantine: func(_ context.Context, d artifact.Digest, why error) error {
			s.t.Errorf("%v is damaged: %v", d, why)
			return nil
		}}
	for _, o := range options {
		o(&c)
	}
	if s.Scrubber, err = NewScrubber(c); err != nil {
		s.t.Fatal(err)
	}
	rehash := s.Scrubber.read
	s.Scrubber.read = func(ctx context.Context, ref artifact.Ref, piece int, pace func(context.Context, int) error) error {
		err := rehash(ctx, ref, piece, pace)
		if err == nil {
			s.mu.Lock()
			s.read = append(s.read, reading{ref.Digest, time.Now()})
			s.mu.Unlock()
		}
		return err
	}
}

// run scrubs in the background. stop simulates the end of the process.
func (s *shelf) run() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	scrub := s.Scrubber
	go func() { done <- scrub.Run(ctx) }()
	return func() {
		cancel()
		if err := <-done; err != nil {
			s.t.Error(err)
		}
		scrub.config.Store.Close()
	}
}

// readings returns the reads since the last call.
func (s *shelf) readings() []reading {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := s.read
	s.read = nil
	return out
}

// Every blob is read once per period, evenly spread and never faster than the limit. After a
// downtime longer than the period, only the limit applies.
func TestScrubKeepsItsPromise(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	const every, blobs, limit = 720 * time.Hour, 120, 20 << 10
	synctest.Test(t, func(t *testing.T) {
		s := newShelf(t, blobs, 8<<10, every, limit)
		last := map[artifact.Digest]time.Time{}
		for _, ref := range s.refs {
			last[ref.Digest] = time.Now()
		}
		check := func(got []reading, most time.Duration) {
			t.Helper()
			for _, r := range got {
				if age := r.at.Sub(last[r.digest]); age > most {
					t.Errorf("a blob was not read for %v, longer than %v", age, most)
				}
				last[r.digest] = r.at
			}
			for _, at := range last {
				if age := time.Since(at); age > most {
					t.Errorf("a blob is not read for %v, longer than %v", age, most)
				}
			}
		}
		s.open()
		stop := s.run()
		busy := map[int64]bool{}
		for range 4 {
			time.Sleep(every)
			got := s.readings()
			if len(got) < blobs || len(got) > 2*blobs {
				t.Errorf("%d blobs read in a period, of %d", len(got), blobs)
			}
			check(got, every)
			clear(busy)
			for _, r := range got {
				busy[r.at.Unix()/int64(every/16/time.Second)] = true
			}
			if len(busy) < 12 {
				t.Errorf("the reading is not spread: it is in %d of 16 parts of the period", len(busy))
			}
		}
		if st := s.Status(); st.Late || st.Oldest.IsZero() || time.Since(st.Oldest) > every || st.Blobs != blobs || st.Read < 4*blobs {
			t.Errorf("status: %+v", st)
		}
		stop()
		s.readings()

		time.Sleep(3 * every)
		s.open()
		stop = s.run()
		begin := time.Now()
		total, late := int64(0), s.refs
		for len(late) > 0 {
			time.Sleep(time.Minute)
			for _, r := range s.readings() {
				i := slices.IndexFunc(late, func(ref artifact.Ref) bool { return ref.Digest == r.digest })
				if i >= 0 {
					total += late[i].Size
					late = slices.Delete(slices.Clone(late), i, i+1)
				}
			}
			if took := time.Since(begin); total > limit*int64(took.Seconds())+scrubChunkSize || took > time.Hour {
				t.Fatalf("%d bytes in %v, %d blobs are left; the limit is %d bytes a second", total, took, len(late), limit)
			}
		}
		stop()
	})
}

// A scrub that is on schedule raises no alarm, however few blobs there are. Stopping a requested
// round leaves the periodic one where it was.
func TestScrubOfFewBlobs(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	for blobs := range 4 {
		synctest.Test(t, func(t *testing.T) {
			const every = 720 * time.Hour
			s := newShelf(t, blobs, 64, every, 1<<20)
			s.open()
			defer s.run()()
			for hour := range 5 * 720 {
				time.Sleep(time.Hour)
				if hour%1000 == 500 {
					s.Start(1)
					time.Sleep(time.Minute)
					s.Stop()
				}
				st := s.Status()
				if st.Late || hour >= 720 && time.Since(st.Oldest) > every || st.Left > st.Blobs || st.Blobs > max(int64(blobs), 100*st.Read) {
					t.Fatalf("%d blobs, hour %d: %+v", blobs, hour, st)
				}
			}
			if n := len(s.readings()); n < 4*blobs || n > 10*blobs {
				t.Errorf("%d blobs were read %d times in 5 periods", blobs, n)
			}
		})
	}
}

// A limit that is too low for the period is obeyed, and reported.
func TestScrubLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShelf(t, 100, 8<<10, time.Hour, 100)
		s.open()
		defer s.run()()
		time.Sleep(2 * time.Hour)
		size := map[artifact.Digest]int64{}
		for _, ref := range s.refs {
			size[ref.Digest] = ref.Size
		}
		total := int64(0)
		for _, r := range s.readings() {
			total += size[r.digest]
		}
		st := s.Status()
		if total > 100*7200+scrubChunkSize || total == 0 || !st.Late || st.ETA.Before(time.Now().Add(time.Hour)) {
			t.Errorf("%d bytes in two hours; %+v", total, st)
		}
	})
}

// After a crash, the scrub resumes at its last saved position, and skips no blob.
func TestScrubResumes(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	synctest.Test(t, func(t *testing.T) {
		const blobs = 100
		s := newShelf(t, blobs, 1<<10, 0, 0)
		file := filepath.Join(s.dir, scrubFile)
		for _, at := range []int{1, 7, 50, blobs - 1} {
			s.open()
			stop := s.run()
			asked := s.Start(10 << 10) // half a minute in all
			var disk []byte
			for n := 0; n < at; {
				time.Sleep(10 * time.Millisecond)
				s.mu.Lock()
				n = len(s.read)
				s.mu.Unlock()
			}
			disk, _ = os.ReadFile(file) // the file as a kill would leave it
			stop()
			first := s.readings()
			if err := os.WriteFile(file, disk, 0o600); err != nil {
				t.Fatal(err)
			}
			s.open()
			stop = s.run()
			if len(disk) == 0 { // the request was not saved yet
				asked = s.Start(0)
			}
			for s.Status().Done.Before(asked) {
				time.Sleep(time.Second)
			}
			stop()
			second := s.readings()
			all := map[artifact.Digest]bool{}
			for _, r := range slices.Concat(first, second) {
				all[r.digest] = true
			}
			again := len(first) + len(second) - blobs
			if len(all) != blobs || again > 0 && first[len(first)-again].at.Before(first[len(first)-1].at.Add(-scrubSaveInterval-2*time.Second)) {
				t.Errorf("killed after %d: %d of %d blobs read, %d twice", at, len(all), blobs, again)
			}
		}
	})
}

// Every blob is read, even if scrub.json is unusable.
func TestScrubStateOfNoUse(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	future := time.Now().Add(1e6 * time.Hour).Format(time.RFC3339)
	round := func(text string) string { return `{"format":2,"began":"1999-01-01T00:00:00Z","cursor":{` + text + `}}` }
	const earlier = `{"began":"1999-01-01T00:00:00Z","round":"1999-01-01T00:00:00Z","asked":true,"part":"7f","after":"7fff","since":"1999-01-01T00:00:00Z","parts":{"00":{"blobs":3}}}`
	for _, content := range []string{"", "{", "null", `{"format":2,"cursor":3}`, strings.Repeat("9", maxScrub+1),
		`{"node":"another","format":2,"cursor":{"part":"7f"}}`, earlier,
		round(`"began":"` + future + `","part":"7f"`), round(`"due":"` + future + `"`),
		round(`"began":"1999-01-01T00:00:00Z"`), round(`"began":"1999-01-01T00:00:00Z","part":"no such"`), round(`"began":"1999-01-01T00:00:00Z","again":["no such"]`)} {
		synctest.Test(t, func(t *testing.T) {
			s := newShelf(t, 30, 64, time.Hour, 0)
			if err := os.WriteFile(filepath.Join(s.dir, scrubFile), []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
			s.open()
			stop := s.run()
			time.Sleep(time.Hour)
			stop()
			all := map[artifact.Digest]bool{}
			for _, r := range s.readings() {
				all[r.digest] = true
			}
			if len(all) != len(s.refs) {
				t.Errorf("%.60q: %d of %d blobs read", content, len(all), len(s.refs))
			}
			if content == earlier && s.logged() != "" { // a file of the previous format is no fault
				t.Errorf("an upgrade logs %s", s.logged())
			}
		})
	}
}

// A damaged blob is handed over and counted, and the rest is read.
func TestScrubHandsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShelf(t, 10, 64, 0, 0)
		bad := s.refs[3]
		name := filepath.Join(s.dir, "blobs", "sha256", bad.Digest.String()[:2], bad.Digest.String())
		if err := os.WriteFile(name, make([]byte, bad.Size), 0o600); err != nil {
			t.Fatal(err)
		}
		var found []artifact.Digest
		s.open(func(c *ScrubberConfig) {
			c.Quarantine = func(_ context.Context, d artifact.Digest, why error) error {
				if !errors.Is(why, artifact.ErrDamaged) {
					t.Errorf("damaged because of %v", why)
				}
				found = append(found, d)
				s.CountDamage()
				return nil
			}
		})
		stop := s.run()
		asked := s.Start(0)
		time.Sleep(time.Minute)
		if st := s.Status(); !st.Done.Equal(asked) || st.Found != 1 || len(s.readings()) != 9 {
			t.Errorf("status: %+v", st)
		}
		stop()
		if !slices.Equal(found, []artifact.Digest{bad.Digest}) {
			t.Errorf("found %v, want %v", found, bad.Digest)
		}
	})
}

// While requests are being answered, the scrub waits a limited time before each piece.
func TestScrubYields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShelf(t, 1, 64, 0, 0)
		s.open()
		took := func() time.Duration {
			start := time.Now()
			for range 10 {
				if err := s.Scrubber.pace(t.Context(), scrubChunkSize); err != nil {
					t.Error(err)
				}
			}
			return time.Since(start)
		}
		if d := took(); d != 0 {
			t.Errorf("waits %v for nothing", d)
		}
		s.busy.Store(true)
		if d := took(); d != 10*scrubYield {
			t.Errorf("waits %v for a request that does not end, want %v", d, 10*scrubYield)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := s.Scrubber.pace(ctx, 1); !errors.Is(err, context.Canceled) {
			t.Errorf("pace = %v", err)
		}
		s.busy.Store(false)
		s.run()()
	})
}

// A hanging disk blocks only the scrub. It is reported, reads continue, and the process can end.
func TestScrubOfHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShelf(t, 3, 64, 0, 0)
		s.open()
		var gate atomic.Pointer[chan struct{}]
		hang := func() (back func()) { ch := make(chan struct{}); gate.Store(&ch); return func() { close(ch) } }
		back := hang()
		read := s.Scrubber.read
		s.Scrubber.read = func(ctx context.Context, ref artifact.Ref, piece int, pace func(context.Context, int) error) error {
			<-*gate.Load()
			return read(ctx, ref, piece, pace)
		}
		stop := s.run()
		s.Start(0)
		time.Sleep(2 * scrubStuck)
		if st := s.Status(); st.Stuck.IsZero() || !strings.Contains(s.logged(), "the disk does not respond") {
			t.Errorf("status: %+v\n%s", st, s.logged())
		}
		for _, ref := range s.refs {
			f, err := s.config.Store.OpenContext(t.Context(), ref)
			if err != nil {
				t.Errorf("a read: %v", err)
				continue
			}
			f.Close()
		}
		back()
		time.Sleep(time.Minute)
		if st := s.Status(); !st.Stuck.IsZero() || st.Done.IsZero() {
			t.Errorf("after the disk came back: %+v", st)
		}
		back = hang()
		s.Start(0)
		time.Sleep(2 * scrubStuck)
		stop()
		back()
	})
}

// A failed part is retried, and the other checks of the round still run.
func TestScrubChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShelf(t, 0, 64, 100*time.Hour, 0)
		var runs atomic.Int64
		s.open(func(c *ScrubberConfig) {
			c.Checks = []ScrubCheck{{"catalog", func(context.Context) error {
				switch runs.Add(1) {
				case 1:
					return errors.New("not now")
				case 3:
					panic("a bug")
				}
				return nil
			}}}
		})
		stop := s.run()
		time.Sleep(scrubRetry / 2)
		if st := s.Status(); st.Broken != "catalog: not now" || !st.Ended.IsZero() {
			t.Errorf("status: %+v", st)
		}
		time.Sleep(time.Hour)
		if st := s.Status(); runs.Load() != 2 || st.Broken != "" || st.Ended.IsZero() {
			t.Errorf("%d runs; status: %+v", runs.Load(), st)
		}
		time.Sleep(100 * time.Hour)
		if runs.Load() != 4 { // at 0 h and soon after, at 90 h and soon after
			t.Errorf("%d runs, want 4: the first fails, the third panics", runs.Load())
		}
		stop()
	})
}

// A blob that cannot be checked blocks no other blob. A requested round ends only after that blob
// is checked.
func TestScrubPutsOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShelf(t, 60, 64, 0, 0)
		s.open()
		first := slices.MinFunc(s.refs, func(a, b artifact.Ref) int { return bytes.Compare(a.Digest[:], b.Digest[:]) })
		var ok atomic.Bool
		read := s.Scrubber.read
		s.Scrubber.read = func(ctx context.Context, ref artifact.Ref, piece int, pace func(context.Context, int) error) error {
			if ref == first && !ok.Load() {
				return artifact.ErrUnavailable
			}
			return read(ctx, ref, piece, pace)
		}
		stop := s.run()
		asked := s.Start(0)
		time.Sleep(time.Minute)
		st := s.Status()
		if !st.Asked.Equal(asked) || st.Part != "" || !strings.Contains(st.Broken, "unavailable") || len(s.readings()) != 59 {
			t.Errorf("status: %+v", st)
		}
		ok.Store(true)
		time.Sleep(2 * scrubRetry)
		if st := s.Status(); !st.Done.Equal(asked) || st.Broken != "" {
			t.Errorf("status: %+v", st)
		}
		stop()
	})
}

// A file whose stat fails does not keep the scrub from the others in its directory.
func TestScrubOfLostInode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShelf(t, 60, 64, 0, 0)
		s.open()
		var ok atomic.Bool
		list := s.Scrubber.list
		s.Scrubber.list = func(shard byte) iter.Seq2[artifact.Ref, error] {
			return func(yield func(artifact.Ref, error) bool) {
				if !ok.Load() && !yield(artifact.Ref{}, artifact.ErrUnavailable) {
					return
				}
				list(shard)(yield)
			}
		}
		stop := s.run()
		asked := s.Start(0)
		time.Sleep(time.Minute)
		if st := s.Status(); !st.Asked.Equal(asked) || !strings.Contains(st.Broken, "unavailable") || len(s.readings()) != 60 {
			t.Errorf("status: %+v", st)
		}
		ok.Store(true)
		time.Sleep(2 * scrubRetry)
		if st := s.Status(); !st.Done.Equal(asked) || st.Broken != "" {
			t.Errorf("status: %+v", st)
		}
		stop()
	})
}

// A requested round has its own speed, shows in the status, and can be stopped. Without a period,
// no other round runs.
func TestScrubNow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShelf(t, 80, 1<<10, 0, 50)
		s.open()
		defer s.run()()
		time.Sleep(1e4 * time.Hour)
		if got := s.readings(); len(got) > 0 {
			t.Fatalf("%d blobs read without being asked to", len(got))
		}
		begin := time.Now()
		asked := s.Start(10 << 10)
		time.Sleep(10 * time.Second)
		st := s.Status()
		if !st.Asked.Equal(asked) || st.Left == 0 || st.ETA.IsZero() || st.Speed == 0 {
			t.Errorf("status: %+v", st)
		}
		if got := s.Start(0); !got.Equal(asked) {
			t.Error("another scrub begins while one is under way")
		}
		time.Sleep(2 * time.Minute)
		if st := s.Status(); !st.Asked.IsZero() || !st.Done.Equal(asked) || st.Found != 0 || len(s.readings()) != 80 {
			t.Errorf("status: %+v after %v", st, time.Since(begin))
		}
		s.Start(1)
		time.Sleep(time.Minute)
		s.Stop()
		s.readings()
		time.Sleep(1e3 * time.Hour)
		if n := len(s.readings()); n > 10 || !s.Status().Asked.IsZero() {
			t.Errorf("%d blobs are read after the end; %+v", n, s.Status())
		}
	})
}

// A node can report its status before the scrub has loaded its schedule.
func TestScrubIsNotLateBeforeItRuns(t *testing.T) {
	s := &Scrubber{config: ScrubberConfig{Every: time.Hour}}
	if s.Status().Late {
		t.Error("the scrub is late before it has started")
	}
}
