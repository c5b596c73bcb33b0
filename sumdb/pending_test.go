package sumdb

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Without a quorum a new record is verified against a signed head that continues the committed one, and clients can verify
// it. It is marked as uncommitted. When the quorum is back the head is committed, and the record can be published as it is.
func TestNoQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t, 1000, nil)
		kept := l.seed(t, "kept") // 1001
		background(t, l.DB)
		time.Sleep(time.Second)
		l.cat.SetDown(true)
		var ms []module.Version
		var rs []artifact.Record
		for i := range 3 {
			l.src.Grow(300)
			m := mv(fmt.Sprintf("example.com/new%d@v1.0.0", i))
			l.add(m)
			r := want(t, l.DB, m)
			if err := r.Check(l.src.Root(r.TreeSize)); err != nil || r.TreeSize != l.src.Size() {
				t.Errorf("tree of %d, %v", r.TreeSize, err)
			}
			if _, err := l.Commit(t.Context(), r); !errors.Is(err, artifact.ErrNoQuorum) {
				t.Errorf("Commit: %v", err)
			}
			ms, rs = append(ms, m), append(rs, r)
		}
		cl := newGoClient(t, l, l.config.Key, nil)
		for i, m := range append(ms, kept) {
			wantLines(t, cl, m)
			wantLines(t, newGoClient(t, l, l.config.Key, nil), m)
			w := get(t, l, "/lookup/"+m.String())
			if new := i < 3; w.Code != http.StatusOK || new != (w.Header().Get("Cache-Control") == cacheNever[0]) || new != (w.Header().Get("Modmirror-Committed") == "false") {
				t.Errorf("%s: %d %v", m, w.Code, w.Header())
			}
		}
		if w := get(t, l, "/latest"); !strings.Contains(w.Body.String(), "tree\n1001\n") {
			t.Errorf("latest: %s", w.Body)
		}
		if s, err := l.Status(t.Context()); err != nil || s.Size != 1001 || l.ahead(s) != 1904 {
			t.Errorf("%+v, %v", s, err)
		}
		before := l.src.Count("lookup")
		want(t, l.DB, ms[2])
		if l.src.Count("lookup") != before {
			t.Error("looked up again")
		}

		l.cat.SetDown(false)
		time.Sleep(16 * time.Second)
		for i, m := range ms {
			r, err := l.Commit(t.Context(), rs[i])
			if err != nil || r.TreeSize != rs[i].TreeSize {
				t.Errorf("Commit: tree of %d, %v", r.TreeSize, err)
			}
			if err := l.cat.Publish(m, rs[i]); err != nil {
				t.Error(err)
			}
			if w := get(t, l, "/lookup/"+m.String()); w.Code != http.StatusOK || w.Header().Get("Cache-Control") != cacheLookup[0] || w.Header().Get("Modmirror-Committed") != "" {
				t.Errorf("%s: %d %v", m, w.Code, w.Header())
			}
			wantLines(t, cl, m)
		}
		if s, err := l.Status(t.Context()); err != nil || s.Size != 1904 || l.ahead(s) != 0 || len(l.history.pending.all()) != 0 {
			t.Errorf("%+v, %v", s, err)
		}
	})
}

// Another node moved the head past a pending one. The pending head is committed as an older head,
// for the records with a proof against it.
func TestOvertakenHead(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2, 1000, nil)
	c.log(t, c.nodes[1], "kept")
	c.syncAll()
	p := c.nodes[0]
	p.replica.Cut(true)
	add(c.src, hello)
	r := want(t, p.DB, hello)
	c.src.Grow(500)
	c.log(t, c.nodes[1], "newer")
	p.replica.Cut(false)
	p.replica.Apply(1 << 30)
	if err := p.advancer.resolveAll(t.Context()); err != nil {
		t.Error(err)
	}
	if err := p.replica.Publish(hello, r); err != nil {
		t.Error(err)
	}
	if n := len(p.history.pending.all()); n != 0 {
		t.Errorf("%d heads wait", n)
	}
}

// A pending head and one that contradicts it are a fork, whether or not either is committed.
func TestForkOfWaitingHead(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"looked up here", "looked up here, further on", "committed elsewhere"} {
		t.Run(how, func(t *testing.T) {
			c := newCluster(t, 2, 1000, nil)
			kept := c.log(t, c.nodes[1], "kept")
			c.syncAll()
			c.passes(t)
			fork := c.src.Fork(c.src.Size())
			p := c.nodes[0]
			p.replica.Cut(true)
			add(c.src, hello)
			want(t, p.DB, hello)
			other := mv("example.com/other@v1.0.0")
			if how == "looked up here, further on" {
				fork.Grow(300)
			}
			add(fork, other)
			fork.Grow(500)
			c.src.AnswerAs(fork)
			switch how {
			case "looked up here, further on":
				if _, err := p.Record(t.Context(), other); !errors.Is(err, errFrozen) {
					t.Errorf("Record: %v", err)
				}
			case "looked up here":
				if r, err := p.Record(t.Context(), other); err == nil {
					t.Errorf("Record: %+v", r)
				}
				drain(t, p.DB)
				if _, err := p.Record(t.Context(), other); !errors.Is(err, errFrozen) {
					t.Errorf("Record: %v", err)
				}
			case "committed elsewhere":
				c.publish(t, c.nodes[1], other)
				p.replica.Cut(false)
				p.replica.Apply(1 << 30)
				if err := p.advancer.resolveAll(t.Context()); !errors.Is(err, errFrozen) {
					t.Errorf("settle: %v", err)
				}
				if _, err := c.cat.Fork(t.Context(), p.Name()); err != nil {
					t.Errorf("evidence: %v", err)
				}
				if left := p.history.pending.all(); len(left) > 0 {
					t.Errorf("%d heads still wait, to freeze the database again after an acknowledgement", len(left))
				}
			}
			if err := p.Frozen(t.Context()); !errors.Is(err, errFrozen) {
				t.Errorf("Frozen: %v", err)
			}
			if w := get(t, p, "/lookup/"+kept.String()); w.Code != http.StatusOK {
				t.Errorf("%d %s", w.Code, w.Body)
			}
		})
	}
}

// Without a quorum, the first head is not trusted: there is no committed head to check it against.
func TestNoQuorumAtFirst(t *testing.T) {
	t.Parallel()
	l := newLab(t, 100, nil)
	l.add(hello)
	l.cat.SetDown(true)
	if _, err := l.Record(t.Context(), hello); !errors.Is(err, artifact.ErrUnavailable) || errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Record: %v", err)
	}
	if w := get(t, l, "/lookup/"+hello.String()); w.Code != http.StatusServiceUnavailable {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

// Pending heads are bounded, and a record whose head was dropped gets a new proof.
func TestWaitingHeadsAreBounded(t *testing.T) {
	t.Parallel()
	l := newLab(t, 1000, nil)
	l.seed(t, "kept")
	l.cat.SetDown(true)
	var first artifact.Record
	var last int64
	for i := range maxPending + 5 {
		m := mv(fmt.Sprintf("example.com/new%d@v1.0.0", i))
		l.add(m)
		r := want(t, l.DB, m)
		if i == 0 {
			first = r
		}
		last = r.TreeSize
	}
	if n := len(l.history.pending.all()); n != maxPending {
		t.Errorf("%d heads", n)
	}
	l.cat.SetDown(false)
	if err := l.advancer.resolveAll(t.Context()); err != nil {
		t.Fatal(err)
	}
	if h, _ := l.history.committed(t.Context()); h.N != last {
		t.Errorf("head %d, want %d", h.N, last)
	}
	r, err := l.Commit(t.Context(), first)
	if err != nil || r.TreeSize == first.TreeSize {
		t.Errorf("tree of %d, %v", r.TreeSize, err)
	}
	if err := l.cat.Publish(mv("example.com/new0@v1.0.0"), r); err != nil {
		t.Error(err)
	}
	if _, err := l.Commit(t.Context(), artifact.Record{Database: first.Database, ID: 1 << 30, TreeSize: 1<<30 + 1}); !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("record that nobody knows: %v", err)
	}
}

// Three nodes without a quorum share one URL. New and old records verify at each node in turn.
func TestRoundRobinWithoutQuorum(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	c := newCluster(t, 3, 60000, nil)
	var ms []module.Version
	for i := range 10 {
		c.src.Grow(rand.N(400))
		ms = append(ms, c.log(t, c.nodes[i%3], fmt.Sprint("m", i)))
	}
	for i, p := range c.nodes {
		p.replica.Apply(6 * i)
		p.replica.Cut(true)
	}
	mixed(t, c, c.src.Key(), 300, func() []module.Version { return ms }, func(i int) {
		if i%5 == 0 {
			c.src.Grow(rand.N(600))
			m := mv(fmt.Sprintf("example.com/new%d@v1.0.0", i))
			add(c.src, m)
			ms = append(ms, m)
		}
	})
	for _, p := range c.nodes {
		p.replica.Cut(false)
	}
	for _, p := range c.nodes {
		p.replica.Apply(1 << 30)
		for range 3 {
			if err := p.advancer.resolveAll(t.Context()); err != nil && !errors.Is(err, errUncommitted) {
				t.Error(err)
			}
		}
	}
	mixed(t, c, c.src.Key(), 100, func() []module.Version { return ms }, func(i int) {})
}
