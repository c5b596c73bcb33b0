//go:build bench && linux

package bench

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/dirhash"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// pair is nginx with the corpus as static files and a modmirror that holds the corpus.
type pair struct{ peer, mirror *server }

func (b *bench) startPair(t *testing.T) pair {
	t.Helper()
	peer, err := startNginx(b.ctx, "static", filepath.Join(b.work, "static-"+filepath.Base(t.Name())), b.tree, "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { report(t, peer.stop()) })
	mirror, err := b.startMirror(b.stocked, peer.counted)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { report(t, mirror.stop()) })
	return pair{peer, mirror}
}

// small measures small answers: 32 connections cycle through all of them.
func (b *bench) small(t *testing.T) {
	p := b.startPair(t)
	for _, kind := range []struct{ name, dir, suffix string }{
		{".info", "", ".info"},
		{".mod", "", ".mod"},
		{"list", "", "/@v/list"},
		{"lookup", "sumdb/" + database + "/lookup", ""},
		{"latest", "sumdb/" + database, "/latest"},
		{"tile", "sumdb/" + database + "/tile", ""},
	} {
		paths, err := b.paths(kind.dir, kind.suffix)
		if err != nil {
			t.Fatal(err)
		}
		file, err := b.listFile(kind.name, paths)
		if err != nil {
			t.Fatal(err)
		}
		peer, mirror := b.loads(t, p, file, 32)
		perSecond := func(l round) float64 { return l.perSecond }
		b.add(harness.Row{What: kind.name + ", requests/s", Peer: pick(peer, perSecond), Mirror: pick(mirror, perSecond), Aim: ratioAtLeast(0.7)})
		p99 := func(l round) float64 { return l.p99 }
		b.add(harness.Row{What: kind.name + ", p99 ms", Peer: pick(peer, p99), Mirror: pick(mirror, p99), Aim: harness.LessThan(5)})
		cpu := func(l round) float64 { return l.cpu }
		b.add(harness.Row{What: kind.name + ", server CPU µs/request", Peer: pick(peer, cpu), Mirror: pick(mirror, cpu), Aim: harness.Aim{}})
	}
}

// login measures what a login costs: two mirrors serve the same files, and one asks each client for a token.
func (b *bench) login(t *testing.T) {
	data := filepath.Join(b.work, "login")
	if out, err := exec.CommandContext(b.ctx, "cp", "-a", b.stocked, data).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	p := b.startPair(t)
	asking, err := b.startMirror(data, p.peer.counted, "--require-login")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { report(t, asking.stop()) })
	token, err := exec.CommandContext(b.ctx, b.bin, "token", "add", "bench", "--read", "*", "--data-dir", data).Output()
	if err != nil {
		t.Fatal(err)
	}
	asking.header = "Authorization: Bearer " + strings.TrimSpace(string(token))
	paths, err := b.paths("", ".mod")
	if err != nil {
		t.Fatal(err)
	}
	file, err := b.listFile("login", paths)
	if err != nil {
		t.Fatal(err)
	}
	without, with := b.loads(t, pair{p.mirror, asking}, file, 32)
	b.add(harness.Row{What: ".mod with a login, requests/s (peer: without)", Peer: pick(without, func(l round) float64 { return l.perSecond }), Mirror: pick(with, func(l round) float64 { return l.perSecond }), Aim: ratioAtLeast(0.97)})
	b.add(harness.Row{What: ".mod with a login, server CPU µs/request (peer: without)", Peer: pick(without, func(l round) float64 { return l.cpu }), Mirror: pick(with, func(l round) float64 { return l.cpu }), Aim: harness.Aim{}})
	one, _ := b.packageBench(t, "replicate/catalog", "OnePerson", 1e3)
	added, _ := b.packageBench(t, "replicate/catalog", "ManyPeople", 1e3)
	for i := range added {
		added[i] = max(added[i]-one[i], 0)
	}
	b.add(harness.Row{What: "20,000 personal tokens and 2,000 sessions, µs added to a hit (peer: the hit)",
		Peer: pick(with, func(l round) float64 { return l.cpu }), Mirror: added, Aim: ratioAtMost(0.02)})
}

// zips measures zips of three sizes on 4 connections.
func (b *bench) zips(t *testing.T) {
	p := b.startPair(t)
	for _, size := range []int64{50e3, 6e6, 64e6} {
		path, n, err := b.nearest(size)
		if err != nil {
			t.Fatal(err)
		}
		file, err := b.listFile(fmt.Sprint("zip-", size), []string{path})
		if err != nil {
			t.Fatal(err)
		}
		want := ratioAtLeast(1)
		if size < 1e6 {
			want = ratioAtLeast(0.7)
		}
		name := "zip of " + harness.Number(float64(n)/1e6) + " MB"
		peer, mirror := b.loads(t, p, file, 4)
		bytes := func(l round) float64 { return l.bytes }
		b.add(harness.Row{What: name + ", MB/s", Peer: pick(peer, bytes), Mirror: pick(mirror, bytes), Aim: want})
		cpu := func(l round) float64 { return l.cpu }
		b.add(harness.Row{What: name + ", server CPU µs/request", Peer: pick(peer, cpu), Mirror: pick(mirror, cpu), Aim: harness.Aim{}})
	}
}

// loads runs wrk against both servers alternately, after a warm-up round.
func (b *bench) loads(t *testing.T, p pair, file string, connections int) (peer, mirror []round) {
	t.Helper()
	one := func(s *server, d time.Duration) round {
		l, err := b.wrk(s, file, connections, d)
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	one(p.peer, time.Second)
	one(p.mirror, time.Second)
	for range b.rounds {
		peer = append(peer, one(p.peer, b.seconds))
		mirror = append(mirror, one(p.mirror, b.seconds))
	}
	return peer, mirror
}

func pick(loads []round, f func(round) float64) (s harness.Samples) {
	for _, l := range loads {
		s = append(s, f(l))
	}
	return s
}

// warm measures the go command with empty caches against a server that has all modules stored.
func (b *bench) warm(t *testing.T) {
	p := b.startPair(t)
	peer, mirror := harness.Samples{}, harness.Samples{}
	for round := range b.coldRounds() + 1 {
		for _, s := range []struct {
			*server
			to *harness.Samples
		}{{p.peer, &peer}, {p.mirror, &mirror}} {
			took, err := b.goDownload(s.url)
			if err != nil {
				t.Fatal(err)
			}
			if round > 0 { // the first round only fills the page cache
				*s.to = append(*s.to, took.Seconds())
			}
		}
	}
	b.add(harness.Row{What: "go mod download all, warm, s", Peer: peer, Mirror: mirror, Aim: ratioAtMost(1.05)})
}

// start measures how long it takes from the start of the process to the first good answer, and its memory then.
func (b *bench) start(t *testing.T) {
	upstream, err := startNginx(b.ctx, "static", filepath.Join(b.work, "static-start"), b.tree, "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { report(t, upstream.stop()) })
	mods, err := b.paths("", ".mod")
	if err != nil {
		t.Fatal(err)
	}
	var fresh, held, idle harness.Samples
	for round := range b.rounds {
		took, _ := b.startOnce(t, filepath.Join(b.work, fmt.Sprint("fresh-", round)), upstream.url, "/healthz")
		fresh = append(fresh, took.Seconds()*1e3)
		took, mb := b.startOnce(t, b.stocked, upstream.url, mods[0])
		held, idle = append(held, took.Seconds()*1e3), append(idle, mb)
	}
	b.add(harness.Row{What: "start to first 200, new data, ms", Peer: nil, Mirror: fresh, Aim: harness.LessThan(100)})
	b.add(harness.Row{What: "start to first .mod, held data, ms", Peer: nil, Mirror: held, Aim: harness.LessThan(100)})
	b.add(harness.Row{What: "RSS idle after start, MB", Peer: nil, Mirror: idle, Aim: harness.LessThan(50)})

	p := b.startPair(t)
	file, err := b.listFile("idle", mods)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := b.wrk(p.mirror, file, 32, b.seconds); err != nil {
		t.Fatal(err)
	}
	big, _, err := b.nearest(64e6)
	if err != nil {
		t.Fatal(err)
	}
	if err := getAll(b.ctx, p.mirror.url, []string{big, big, big, big}); err != nil {
		t.Fatal(err)
	}
	b.idle(10 * time.Second)
	b.add(harness.Row{What: "RSS idle 10 s after load, MB", Peer: nil, Mirror: harness.Samples{b.memory(t, p.mirror, "VmRSS")}, Aim: harness.LessThan(50)})
}

// startOnce returns how long a modmirror on data takes to answer path, and its memory two seconds later.
func (b *bench) startOnce(t *testing.T, data, upstream, path string) (time.Duration, float64) {
	t.Helper()
	addr, err := harness.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	s, stop := b.spawn(t, append([]string{"serve", "--listen", addr}, mirrorArgs(data, upstream)...))
	defer stop()
	begin := time.Now()
	if err := waitStatus(b.ctx, "http://"+addr+path, 20*time.Second, isOK); err != nil {
		t.Fatal(err)
	}
	took := time.Since(begin)
	b.idle(2 * time.Second)
	return took, b.memory(t, s, "VmRSS")
}

func (b *bench) memory(t *testing.T, s *server, field string) float64 {
	t.Helper()
	mb, err := harness.MemoryOf(s.pids, field)
	if err != nil {
		t.Fatal(err)
	}
	return mb
}

// h1 compares the full check of a large zip with computing only its sum.
func (b *bench) h1(t *testing.T) {
	p, size, err := b.nearest(64e6)
	if err != nil {
		t.Fatal(err)
	}
	escaped, err := url.PathUnescape(p)
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(filepath.Join(b.tree, filepath.FromSlash(escaped)))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	m := module.Version{Path: "golang.org/toolchain", Version: filepath.Base(toolchain)}
	var one, ours harness.Samples // MB/s
	for round := range b.rounds + 1 {
		begin := time.Now()
		want, err := dirhash.HashZip(f.Name(), dirhash.Hash1)
		if err != nil {
			t.Fatal(err)
		}
		alone := time.Since(begin)
		begin = time.Now()
		got, err := artifact.CheckZip(context.Background(), f, size, m)
		if err != nil || got.H1 != want {
			t.Fatalf("CheckZip = %q, %v, want %q", got.H1, err, want)
		}
		if took := time.Since(begin); round > 0 {
			one, ours = append(one, float64(size)/1e6/alone.Seconds()), append(ours, float64(size)/1e6/took.Seconds())
		}
	}
	b.add(harness.Row{What: "check of a zip of " + harness.Number(float64(size)/1e6) + " MB, MB/s (peer: dirhash.HashZip)", Peer: one, Mirror: ours, Aim: ratioAtLeast(2)})
}
