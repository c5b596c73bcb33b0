package upstream

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/upstream/git"
	"modmirror/mirror/upstream/git/gittest"
)

// pinnedNetwork routes git to the test's host for all names. Literal addresses get the real check.
type pinnedNetwork struct{ publicNetwork }

func (n *pinnedNetwork) Route(ctx context.Context, u *url.URL) (*url.URL, []netip.Addr, error) {
	if u.Hostname() != "git.example.test" {
		return n.publicNetwork.Route(ctx, u)
	}
	return nil, []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
}

func noProxy(*http.Request) (*url.URL, error) { return nil, nil }

// fixedLookup returns a resolver that gives these addresses for all names.
func fixedLookup(list ...string) func(context.Context, string, string) ([]netip.Addr, error) {
	return func(context.Context, string, string) (addrs []netip.Addr, _ error) {
		for _, a := range list {
			addrs = append(addrs, netip.MustParseAddr(a))
		}
		return addrs, nil
	}
}

// "direct" follows pages to other public hosts, and never to a local address. After a proxy's 404, a failed search does not fail go get.
func TestDirect(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	h, local := gittest.New(t), gittest.New(t)
	h.Create("oss/lib", gittest.Commit{Files: map[string]string{"a.go": "package a"}, Tags: []string{"v1.0.0"}})
	named := func(name string, h *gittest.Host) string {
		return "https://" + strings.Replace(h.Addr, "127.0.0.1", name, 1)
	}
	for name, repository := range map[string]string{
		"lib":     named("git.example.test", h) + "/oss/lib",
		"login":   named("git.example.test", h) + "/team/app",
		"address": named("127.0.0.1", local) + "/oss/lib",
		"name":    named("inner.example.test", local) + "/oss/lib",
	} {
		h.Mux.HandleFunc("go.example.test/"+name, func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `<meta name="go-import" content="go.example.test/%s git %s">`, name, repository)
		})
	}
	h.Mux.Handle("go.example.test/redirect", http.RedirectHandler(named("127.0.0.1", local), http.StatusFound))
	h.Mux.HandleFunc("go.example.test/broken", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTooManyRequests) })
	open := func(list string) *List {
		l, err := Parse(list, Config{Direct: true, Transport: h.Transport(), Git: git.Config{Dir: t.TempDir(), Env: h.Env(), RefsTTL: time.Nanosecond}})
		if err != nil || l.String() != list {
			t.Fatalf("Parse(%q) = %v, %v", list, l, err)
		}
		t.Cleanup(l.Close)
		if l.direct.git, err = l.clones.Public(&pinnedNetwork{publicNetwork{l.network, noProxy, fixedLookup("127.0.0.1")}}); err != nil {
			t.Fatal(err)
		}
		l.UseCatalog(storedModules{"go.example.test/lib"})
		return l
	}
	alone, second := open("direct"), open("file://"+t.TempDir()+",direct")
	for name, want := range map[string]error{
		"lib": nil, "none": fs.ErrNotExist, "login": fs.ErrNotExist, "broken": artifact.ErrUnavailable,
		"address": artifact.ErrPolicy, "name": artifact.ErrPolicy, "redirect": artifact.ErrPolicy,
	} {
		b, err := alone.Versions(t.Context(), "go.example.test/"+name)
		if !errors.Is(err, want) || err == nil && string(b) != "v1.0.0\n" {
			t.Errorf("%s: %q, %v; want %v", name, b, err, want)
		}
		_, err = second.Versions(t.Context(), "go.example.test/"+name)
		if artifact.IsAbsent(err) != (want != nil) || artifact.SearchFailed(err) != (want == artifact.ErrUnavailable) {
			t.Errorf("%s after a proxy: %v", name, err)
		}
	}
	if n := local.Connections.Load(); n > 0 {
		t.Errorf("%d connections to the local address", n)
	}
	for _, l := range []*List{alone, second} {
		for range failuresBeforeProbe {
			if err := l.Open(module.Version{Path: "go.example.test/broken", Version: "v1.0.0"}).Fetch(t.Context(), artifact.Zip, nil, nil); !errors.Is(err, artifact.ErrUnavailable) {
				t.Errorf("%v: a zip: %v", l, err)
			}
		}
		if err := l.Health("", 0).Err(); err != nil {
			t.Errorf("one host makes %v silent: %v", l, err)
		}
	}
	h.Stop()
	if _, err := second.Versions(t.Context(), "go.example.test/lib"); !errors.Is(err, artifact.ErrUnavailable) || artifact.IsAbsent(err) {
		t.Errorf("a module from git while its host is down: %v", err)
	}
}

// firewall drops all packets until it is opened. After that, it answers every request with 404.
type firewall struct {
	open  atomic.Bool
	pages atomic.Int32
}

func (f *firewall) RoundTrip(req *http.Request) (*http.Response, error) {
	if !f.open.Load() {
		<-req.Context().Done()
		return nil, req.Context().Err()
	}
	if req.Method == http.MethodGet {
		f.pages.Add(1)
	}
	return &http.Response{StatusCode: http.StatusNotFound, Body: http.NoBody}, nil
}

func (*firewall) Route(ctx context.Context, _ *url.URL) (*url.URL, []netip.Addr, error) {
	<-ctx.Done()
	return nil, nil, ctx.Err()
}

// storedModules is the [Catalog] of a mirror that stores a version of each of these modules.
type storedModules []string

func (s storedModules) FirstVersion(_ context.Context, path string) (string, error) {
	if slices.Contains(s, path) {
		return "v1.0.0", nil
	}
	return "", nil
}

func (storedModules) Modules(context.Context, string, string, int) ([]string, error) { return nil, nil }

// behindFirewall returns a list whose "direct" uses f.
func behindFirewall(t *testing.T, list string, f *firewall) *List {
	l := parse(t, list, Config{Direct: true, Transport: f, Git: git.Config{Dir: t.TempDir()}})
	l.UseCatalog(storedModules{})

	var err error
	if l.direct.git, err = l.clones.Public(f); err != nil {
		t.Fatal(err)
	}
	return l
}

func TestDirectEndsSearchWhileProxyIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &firewall{}
		f.open.Store(true)
		l := behindFirewall(t, "file://"+t.TempDir()+"/unmounted|direct", f)

		if _, err := l.Versions(t.Context(), "go.example.test/none"); !artifact.SearchFailed(err) {
			t.Errorf("Versions: %v, want a 404 that is not remembered", err)
		}
	})
}

// Behind a firewall, "direct" after a proxy costs one short wait for each host. The proxy's 404 is
// not remembered while the host is out of reach.
func TestDirectBehindFirewall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const first, later = 6 * time.Second, 100 * time.Millisecond
		f := &firewall{}
		l := behindFirewall(t, "file://"+t.TempDir()+",direct", f)
		list := func(path string, wait time.Duration, certain bool) {
			t.Helper()
			begin := time.Now()
			_, err := l.Versions(t.Context(), path)
			if took := time.Since(begin); took > wait || !artifact.IsAbsent(err) || artifact.SearchFailed(err) == certain {
				t.Errorf("%s after %v: %v", path, took, err)
			}
		}
		zip := func() error {
			return l.Open(module.Version{Path: "a.test/z", Version: "v1.0.0"}).Fetch(t.Context(), artifact.Zip, nil, nil)
		}

		list("a.test/m", first, false)
		list("a.test/other", later, false)
		list("b.test/m.git", first, false)
		for range 2 {
			time.Sleep(time.Hour)
			list("a.test/m", later, false)
			list("b.test/m.git", later, false)
			if err := zip(); !artifact.IsAbsent(err) || !artifact.SearchFailed(err) || !strings.Contains(err.Error(), "file://") {
				t.Errorf("a zip: %v, want the 404 of the proxy", err)
			}
		}

		time.Sleep(time.Hour)
		f.open.Store(true)
		if list("a.test/m", 0, true); f.pages.Load() == 0 {
			t.Error("the host is not asked after the firewall was opened")
		}

		f.open.Store(false) // now it is an outage
		time.Sleep(time.Hour)
		list("a.test/m", first, false)
		if err := zip(); !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("a zip in an outage: %v", err)
		}
	})
}

func TestDirectHasState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &firewall{}
		l := behindFirewall(t, "file://"+t.TempDir()+",direct", f)
		go l.Watch(t.Context())
		want := func(state problem.SourceState) {
			t.Helper()
			time.Sleep(time.Minute)
			if s := l.Statuses()[1]; s.State != state || (s.Problem.Kind != "") != state.IsFault() {
				t.Errorf("got %+v, want the state %q", s, state)
			}
		}
		want(problem.SourceUntested)

		_, _ = l.Versions(t.Context(), "a.test/m")
		want(problem.SourceUnreachable)

		f.open.Store(true)
		want(problem.SourceOK)

		// Any client can name a dead host.
		_, _ = l.Versions(t.Context(), "a.test/m")
		f.open.Store(false)
		_, _ = l.Versions(t.Context(), "dead.test/m")
		want(problem.SourceOK)
	})
}

// git gets only the public addresses of a name. Nothing is dialed here.
func TestDirectRoute(t *testing.T) {
	n := &publicNetwork{proxy: noProxy, lookup: fixedLookup("10.0.0.1", "192.0.2.1", "::1")}
	if _, addrs, err := n.Route(t.Context(), &url.URL{Host: "git.example.test"}); fmt.Sprint(addrs) != "[192.0.2.1]" {
		t.Errorf("Route = %v, %v", addrs, err)
	}
}

// Without git, a list with proxies still works, and "direct" alone is an error.
func TestDirectWithoutGit(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	c := Config{Direct: true, Git: git.Config{Dir: t.TempDir()}}
	if l, err := Parse("https://a.example,direct", c); err != nil || l.String() != "https://a.example" {
		t.Errorf("with a proxy: %v, %v", l, err)
	}
	if _, err := Parse("direct", c); !errors.Is(err, git.ErrNoGit) {
		t.Errorf("alone: %v", err)
	}
}
