package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/sumdb/sumdbtest"
)

// ownerNode is a node in the role of the owner.
type ownerNode struct {
	*DB
	say   func(ctx context.Context) ([]byte, error) // replaces its answers; nil: honest
	asked int
}

func (o *ownerNode) String() string { return "the owner" }

func (o *ownerNode) Get(ctx context.Context, path string, _ int64) ([]byte, error) {
	o.asked++
	if o.say != nil {
		return o.say(ctx)
	}
	w := httptest.NewRecorder()
	o.ServeOwner(w, httptest.NewRequest(http.MethodGet, path, nil).WithContext(ctx))
	switch w.Code {
	case http.StatusOK:
		return w.Body.Bytes(), nil
	case http.StatusNotFound:
		return nil, fs.ErrNotExist
	}
	return nil, fmt.Errorf("%d %s: %w", w.Code, w.Body, artifact.ErrUnavailable)
}

// newOwned returns a lab and the owner of all its lookups, with the same database and catalog.
func newOwned(t *testing.T) (*lab, *ownerNode) {
	o := &ownerNode{}
	l := newLab(t, 300, func(c *Config) { c.Owner = func(module.Version) Source { return o } })
	o.DB = open(t, Config{Key: l.src.Key(), Catalog: l.cat, Direct: l.src, Owner: func(module.Version) Source {
		t.Error("the owner asks for an owner")
		return nil
	}})
	return l, o
}

func lookupPath(m module.Version) string { return "/lookup/" + m.Path + "@" + m.Version }

// The owner does the lookups of clients. It is not asked for known records, or by DB.Record.
func TestOwnerLooksUp(t *testing.T) {
	t.Parallel()
	l, o := newOwned(t)
	l.add(hello)
	for range 3 {
		if w := get(t, l, lookupPath(hello)); w.Code != http.StatusOK || !strings.Contains(w.Body.String(), hello.Path) {
			t.Fatalf("%d %s", w.Code, w.Body)
		}
	}
	if n := l.src.Count("lookup"); n != 1 || o.asked != 1 {
		t.Errorf("%d lookups, %d of the owner", n, o.asked)
	}
	nothing := mv("example.com/nothing@v1.0.0")
	for range 3 {
		if w := get(t, l, lookupPath(nothing)); w.Code != http.StatusNotFound {
			t.Errorf("what does not exist: %d %s", w.Code, w.Body)
		}
	}
	if n := l.src.Count("lookup"); n != 2 || o.asked != 2 {
		t.Errorf("%d lookups, %d of the owner", n, o.asked)
	}
	m := mv("example.com/m@v1.0.0")
	l.add(m)
	if want(t, l.DB, m); o.asked != 2 {
		t.Error("the owner is asked for the record of an artifact")
	}
}

// If the owner lies or is silent, this node asks the sources itself. A failed check never becomes
// a 404.
func TestOwnerIsNotBelieved(t *testing.T) {
	t.Parallel()
	other := sumdbtest.New("sum.example.com")
	other.Grow(300)
	add(other, hello)
	lookup, err := other.Get(t.Context(), lookupPath(hello), maxLookup)
	if err != nil {
		t.Fatal(err)
	}
	saying := func(b []byte, err error) func(context.Context) ([]byte, error) {
		return func(context.Context) ([]byte, error) { return b, err }
	}
	for _, test := range []struct {
		name   string
		say    func(context.Context) ([]byte, error)
		status int // the status if the database does not know the module
	}{
		{"rubbish", saying([]byte("<html>log in</html>"), nil), http.StatusBadGateway},
		{"another key's word", saying(lookup, nil), http.StatusForbidden},
		{"it cannot say", saying(nil, artifact.ErrUnavailable), http.StatusNotFound},
		{"it fails", saying(nil, errors.New("what is this")), http.StatusNotFound},
		{"a check of its own failed", saying(nil, artifact.ErrVerification), http.StatusForbidden},
		{"it panics", func(context.Context) ([]byte, error) { panic("no") }, http.StatusNotFound},
	} {
		l, o := newOwned(t)
		o.say = test.say
		if w := get(t, l, lookupPath(hello)); w.Code != test.status {
			t.Errorf("%s: absent: %d %s, want %d", test.name, w.Code, w.Body, test.status)
		}
		l.add(mv("example.com/m@v1.0.0"))
		if w := get(t, l, "/lookup/example.com/m@v1.0.0"); w.Code != http.StatusOK {
			t.Errorf("%s: %d %s", test.name, w.Code, w.Body)
		}
		l.src.Lie(sumdbtest.Lies{Down: true})
		if w := get(t, l, "/lookup/example.com/n@v1.0.0"); w.Code == http.StatusOK || w.Code == http.StatusNotFound {
			t.Errorf("%s: down: %d %s", test.name, w.Code, w.Body)
		}
	}
}

// A silent owner costs ownerTimeout once a minute, and does not delay records that this node has.
func TestSilentOwner(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, o := newOwned(t)
		l.config.LookupBudget = 2 * time.Minute
		o.say = func(ctx context.Context) ([]byte, error) { <-ctx.Done(); return nil, ctx.Err() }
		for i, wait := range []time.Duration{ownerTimeout, 0, 0} {
			m := mv(fmt.Sprintf("example.com/m%d@v1.0.0", i))
			l.add(m)
			took(t, m.String(), wait, func() {
				if w := get(t, l, lookupPath(m)); w.Code != http.StatusOK {
					t.Errorf("%s: %d %s", m, w.Code, w.Body)
				}
			})
		}
		time.Sleep(timeoutPenalty)
		o.say = nil
		l.add(hello)
		if w := get(t, l, lookupPath(hello)); w.Code != http.StatusOK || o.asked != 2 {
			t.Errorf("when it answers again: %d %s, asked %d times", w.Code, w.Body, o.asked)
		}
		l.config.LookupBudget = ownerTimeout
		o.say = func(ctx context.Context) ([]byte, error) { <-ctx.Done(); return nil, ctx.Err() }
		m := mv("example.com/short@v1.0.0")
		l.add(m)
		took(t, "with little time", ownerTimeout/2, func() {
			if w := get(t, l, lookupPath(m)); w.Code != http.StatusOK {
				t.Errorf("%d %s", w.Code, w.Body)
			}
		})
	})
}

// Concurrent clients share one request to the owner, even if the first leaves. Two nodes that take
// each other for the owner both get their answer.
func TestOwnersOfEachOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		src := sumdbtest.New("sum.example.com")
		src.Grow(300)
		add(src, hello)
		cat := sumdbtest.NewCatalog(src.Key())
		var a, b ownerNode
		owned := func(o *ownerNode) *DB {
			return open(t, Config{Key: src.Key(), Catalog: cat, Direct: src, Owner: func(module.Version) Source { return o }})
		}
		a.DB, b.DB = owned(&b), owned(&a)

		release := src.Hang()
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		a.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, lookupPath(hello), nil).WithContext(gone))
		var wg sync.WaitGroup
		for i := range 20 {
			wg.Go(func() {
				if w := get(t, []*DB{a.DB, b.DB}[i%2], lookupPath(hello)); w.Code != http.StatusOK {
					t.Errorf("%d %s", w.Code, w.Body)
				}
			})
		}
		synctest.Wait()
		release()
		wg.Wait()

		if n := src.Count("lookup"); n > 2 || a.asked > 1 || b.asked > 1 {
			t.Errorf("%d lookups; the one was asked %d times, the other one %d times", n, a.asked, b.asked)
		}
	})
}

// After a fork, no new record is accepted, not even from the owner.
func TestOwnerOfAFrozenDatabase(t *testing.T) {
	t.Parallel()
	l, o := newOwned(t)
	if _, err := l.advancer.ensureHead(t.Context()); err != nil {
		t.Fatal(err)
	}
	fork := l.src.Fork(200)
	add(fork, mv("example.com/other@v1.0.0"))
	fork.Grow(150)
	l.add(hello)
	lookup, err := l.src.Get(t.Context(), lookupPath(hello), maxLookup)
	if err != nil {
		t.Fatal(err)
	}
	h, err := l.history.openHead(fork.Head(fork.Size()))
	if err != nil {
		t.Fatal(err)
	}
	l.src.AnswerAs(fork)
	if err := l.advancer.advance(t.Context(), h); err == nil {
		t.Fatal("a fork is taken")
	}
	l.src.AnswerAs(nil)
	o.say = func(context.Context) ([]byte, error) { return lookup, nil }
	if w := get(t, l, lookupPath(hello)); w.Code != http.StatusServiceUnavailable || o.asked != 0 {
		t.Errorf("%d %s, asked %d times", w.Code, w.Body, o.asked)
	}
}
