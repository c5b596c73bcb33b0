//go:build bench && linux

package bench

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/replicate"
	"modmirror/replicate/replicatetest"
)

// The sizes of a typical version: an info with an origin, and a go.mod with some dependencies. A
// proof in a real tree of 70 million records has ten more hashes than one in the test database.
// The go.mod is padded to make up for them.
const (
	usualInfo = 200
	usualMod  = 1000 + 10*32
)

// capacity measures the figures of docs/performance.md: disk use of the catalog and the log, start
// time and memory, by number of versions. Each version has an info and a go.mod, published
// together. Every third version gets a zip later, as with real clients.
func (b *bench) capacity(t *testing.T) {
	for _, count := range []int{10_000, 100_000} {
		dir := filepath.Join(b.work, fmt.Sprint("capacity", count))
		zips := b.publishUsual(t, dir, replicatetest.NewDatabase(t, "sum.example.org"), count, true)
		name := fmt.Sprintf("%d versions, %d with a zip, ", count, zips)
		for _, f := range []string{"catalog.db", "raft/raft.db"} {
			st, err := os.Stat(filepath.Join(dir, f))
			if err != nil {
				t.Fatal(err)
			}
			b.add(harness.Row{What: name + f + ", MB", Peer: nil, Mirror: harness.Samples{float64(st.Size()) / 1e6}, Aim: harness.Aim{}})
			b.add(harness.Row{What: name + f + ", bytes/version", Peer: nil, Mirror: harness.Samples{float64(st.Size()) / float64(count)}, Aim: harness.Aim{}})
		}
		var ready, rss, anon harness.Samples
		for range b.rounds {
			r, m, a := b.startOn(t, dir)
			ready, rss, anon = append(ready, r.Seconds()*1e3), append(rss, m), append(anon, a)
		}
		b.add(harness.Row{What: name + "start to first 200, ms", Peer: nil, Mirror: ready, Aim: harness.Aim{}})
		b.add(harness.Row{What: name + "RSS idle after start, MB", Peer: nil, Mirror: rss, Aim: harness.Aim{}})
		b.add(harness.Row{What: name + "of it not pages of the two files, MB", Peer: nil, Mirror: anon, Aim: harness.Aim{}})
	}
}

// manyVersions measures a mirror with CAPACITY (default 100,000) versions without zips: a start
// with a cold page cache, a search without results, and the catch-up of an empty node from the log
// and from a snapshot.
func (b *bench) manyVersions(t *testing.T) {
	count := numberOf(t, "CAPACITY", 100_000)
	s := refillBench{Cluster: &harness.Cluster{Site: harness.NewSite(t)}}
	s.Bin, s.Dir = b.bin, b.work
	s.Token = s.NewToken("cluster-token")
	db := replicatetest.NewDatabase(t, "sum.example.org")
	s.Source = []string{"--upstream", s.Upstream.URL(), "--sumdb", db.Key, "--voters", "1"}
	name := fmt.Sprintf("%d versions without a zip, ", count)
	note := func(what string, value float64) {
		b.add(harness.Row{What: name + what, Peer: nil, Mirror: harness.Samples{value}, Aim: harness.Aim{}})
	}

	full := s.AddNode()
	b.publishUsual(t, full.Dir, db, count, false)
	for _, f := range []string{"catalog.db", "raft/raft.db"} {
		s.does("sync", "-f", full.Dir)
		s.does("dd", "of="+filepath.Join(full.Dir, f), "oflag=nocache", "conv=notrunc,fdatasync", "count=0", "status=none") // drop them from the page cache
	}
	began := time.Now()
	s.StartNodes(full)
	note("cold start to ready, s", time.Since(began).Seconds())
	began = time.Now()
	if _, err := harness.BodyOf(http.DefaultClient, full.URL+"/?q=no-such-module"); err != nil {
		t.Fatal(err)
	}
	note("search without a hit, ms", time.Since(began).Seconds()*1e3)

	for _, how := range []string{"the log", "a snapshot"} {
		empty := s.AddNode()
		began := time.Now()
		s.Launch(empty)
		most := peak(empty, func() { s.waitFor(empty, func(r refilled) bool { return r.seq >= int64(count) }) })
		note("an empty node has all by "+how+", s", time.Since(began).Seconds())
		note("its memory at most (RssAnon), MB", most)
		_, checked, received := strings.Cut(empty.Output(), "catalog replaced by the leader's snapshot")
		if received != (how == "a snapshot") {
			t.Fatalf("the node did not get its catalog by %s:\n%s", how, harness.Tail(empty.Output(), 4000))
		}
		if received {
			_, checked, _ = strings.Cut(checked, "checked=")
			took, err := time.ParseDuration(strings.Fields(checked)[0])
			if err != nil {
				t.Fatal(err)
			}
			note("of it to check the received catalog, s", took.Seconds())
			return
		}
		if out, err := s.RunClusterCommand(full, "remove", empty.Name, "--yes"); err != nil {
			t.Fatalf("remove: %v\n%s", err, out)
		}
		empty.Kill()
		s.gone(empty.Dir)
		full.Kill()
		b.cutLog(t, full.Dir)
		s.StartNodes(full)
	}
}

// peak returns the peak of a node's anonymous memory while f runs, in MB.
func peak(n *harness.Node, f func()) (most float64) {
	over, ended := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		tick := time.NewTicker(20 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-over:
				return
			case <-tick.C:
				if mb, err := harness.MemoryOf([]int{int(n.PID.Load())}, "RssAnon"); err == nil {
					most = max(most, mb)
				}
			}
		}
	}()
	f()
	close(over)
	<-ended
	return most
}

// cutLog removes the old entries of the log in dir, so that an empty node needs a snapshot.
func (b *bench) cutLog(t *testing.T, dir string) {
	t.Helper()
	n, err := replicate.Open(b.ctx, replicate.Config{Dir: dir, TrailingLogs: 1, SnapshotThreshold: 1, SnapshotInterval: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	b.idle(10 * time.Second)
	report(t, n.Close())
}

// publishUsual publishes count versions. With withZips, every third has a zip. It returns the
// number of zips.
func (b *bench) publishUsual(t *testing.T, dir string, db *replicatetest.Database, count int, withZips bool) (zips int) {
	t.Helper()
	n, err := replicate.Open(b.ctx, replicate.Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { report(t, n.Close()) }()
	if err := n.SumDBs.TrustDatabase(b.ctx, db.Key); err != nil {
		t.Fatal(err)
	}
	modules := make([]replicatetest.Module, count)
	for i := range modules {
		v := nth(i)
		head := "module " + v.Path + "\n\ngo 1.26\n\n// " + fmt.Sprint(i)
		modules[i] = db.AddModule(v.Path, v.Version, head+strings.Repeat("x", usualMod-len(head)-1)+"\n")
		origin := fmt.Sprintf(`{"Version":"%s","Time":"2024-05-06T07:08:09Z","Origin":{"VCS":"git","URL":"https://%s"}}`, v.Version, v.Path)
		modules[i].Info = []byte(strings.Replace(origin, `"}}`, strings.Repeat("x", max(0, usualInfo-len(origin)))+`"}}`, 1))
	}
	size := db.Size()
	if err := n.SumDBs.CommitTreeHead(b.ctx, db.Name, db.Head(size), 0, nil); err != nil {
		t.Fatal(err)
	}
	const part = 10_000
	for from := 0; from < count; from += part {
		var first, later []artifact.Publication
		for i, m := range modules[from:min(from+part, count)] {
			p := db.Publication(m, size)
			p.Manifest.Zip = artifact.Ref{}
			first = append(first, p)
			if withZips && i%3 == 0 {
				p := db.Publication(m, size)
				p.Info, p.Mod, p.Manifest.Info, p.Manifest.Mod = nil, nil, artifact.Ref{}, artifact.Ref{}
				later = append(later, p)
			}
		}
		zips += len(later)
		for _, ps := range [][]artifact.Publication{first, later} {
			if err := publishEach(b.ctx, n, ps); err != nil {
				t.Fatal(err)
			}
		}
	}
	return zips
}

// startOn starts a mirror on dir. It returns the time until it is ready, and its memory some
// seconds later.
func (b *bench) startOn(t *testing.T, dir string) (ready time.Duration, rss, anon float64) {
	t.Helper()
	addr, err := harness.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	peers, err := harness.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	begin := time.Now()
	s, stop := b.spawn(t, []string{"serve", "--offline", "--data-dir", dir, "--listen", addr, "--peer-listen", peers, "--log-level", "error"})
	defer stop()
	if err := waitStatus(b.ctx, "http://"+addr+"/readyz", time.Minute, isOK); err != nil {
		t.Fatal(err)
	}
	ready = time.Since(begin)
	b.idle(5 * time.Second)
	return ready, b.memory(t, s, "VmRSS"), b.memory(t, s, "RssAnon")
}
