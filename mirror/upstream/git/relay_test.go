package git

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/upstream/git/gittest"
)

// The host of a listingRig needs a token, has a CA of its own, and is behind an HTTP proxy.

// push adds a commit with a file to main.
func (r *listingRig) push(content string) (commit string) {
	const format = "commit refs/heads/main\ncommitter a <a@example.com> 1800000000 +0000\ndata 0\nfrom main^0\n" +
		"M 644 inline data\ndata %d\n%s\n"
	r.host.Git(listedRepo, strings.NewReader(fmt.Sprintf(format, len(content), content)), "fast-import", "--quiet")
	r.Pushed(listedModule)
	return r.git("rev-parse", "main")
}

func (r *listingRig) release(version string) (commit string) {
	commit = r.push(version)
	r.git("tag", "--annotate", "-m", "a", version, "main")
	return commit
}

// wantCommit resolves a query, and checks its commit and the requests.
func (r *listingRig) wantCommit(query, commit, requests string) {
	r.t.Helper()
	r.takeRequests()
	b, err := r.Query(r.t.Context(), listedModule, query)
	if got := originOfInfo(r.t, b, err).Hash; got != commit {
		r.t.Errorf("%s is the commit %s, want %s", query, got, commit)
	}
	if got := strings.Join(r.takeRequests(), " "); got != requests {
		r.t.Errorf("the requests for %s are %q, want %q", query, got, requests)
	}
}

// fetchHistory makes the clone a complete one.
func (r *listingRig) fetchHistory() {
	r.t.Helper()
	if _, err := r.Query(r.t.Context(), listedModule, "0123456789ab"); !artifact.IsAbsent(err) {
		r.t.Fatalf("got %v, want an unknown revision", err)
	}
}

// forFetches returns a handler that passes the command "fetch" to fault.
func (r *listingRig) forFetches(fault http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, q *http.Request) {
		body, _ := io.ReadAll(q.Body) // the backend rejects an incomplete request
		q.Body = io.NopCloser(bytes.NewReader(body))
		if bytes.Contains(body, []byte("command=fetch")) {
			fault(w, q)
			return
		}
		r.backend.ServeHTTP(w, q)
	}
}

// forRelayedFetches is like forFetches, but spares git's own connections.
func (r *listingRig) forRelayedFetches(fault http.HandlerFunc) http.HandlerFunc {
	return r.forFetches(func(w http.ResponseWriter, q *http.Request) {
		if gittest.IsOwnRequest(q) {
			fault(w, q)
			return
		}
		r.backend.ServeHTTP(w, q)
	})
}

const (
	relayedFetch = "GET GET POST" // with its listing
	gitsOwnFetch = "git git git"
)

func TestNewCommitTakesThreeRequestsOnOneConnection(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	r.wantCommit("v1.1.0", r.git("rev-parse", "main"), relayedFetch)
	r.wantCommit("v1.2.0", r.release("v1.2.0"), relayedFetch)
	if got := r.host.Connections.Load(); got != 1 {
		t.Errorf("%d connections, want 1", got)
	}

	r.fetchHistory()
	r.host.Connections.Store(0)
	r.wantCommit("v1.3.0", r.release("v1.3.0"), relayedFetch)
	r.wantCommit("main", r.push("a"), relayedFetch)
	if got := r.host.Connections.Load(); got != 0 {
		t.Errorf("with the history, %d new connections, want none", got)
	}

	if b, err := r.Query(t.Context(), listedModule, "main"); !strings.Contains(string(b), `"v1.3.1-0.`) {
		t.Errorf("main is %s, %v, want a successor of v1.3.0", b, err)
	}
}

// The mirror has fetched neither the new tag's commit by itself, nor the history since.
func TestBranchFindsATagAmongItsNewAncestors(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	r.git("tag", "v1.9.0", r.git("commit-tree", "-m", "elsewhere", "main^{tree}"))
	r.fetchHistory()

	r.release("v1.2.0")
	r.wantCommit("main", r.push("a"), relayedFetch)
	if b, err := r.Query(t.Context(), listedModule, "main"); !strings.Contains(string(b), `"v1.2.1-0.`) {
		t.Errorf("main is %s, %v, want a successor of v1.2.0", b, err)
	}
}

func TestRelayCarriesALongNegotiation(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	r.host.Git(listedRepo, strings.NewReader(strings.Repeat(
		"commit refs/heads/dropped\ncommitter a <a@example.com> 1750000000 +0000\ndata 0\n", 40)), "fast-import", "--quiet")
	r.fetchHistory()
	r.git("branch", "--delete", "--force", "dropped")
	r.git("gc", "--quiet", "--prune=now")

	// git offers 16 commits at first, and the host has dropped the newest 40.
	r.wantCommit("v1.2.0", r.release("v1.2.0"), relayedFetch+" POST")
}

func TestRelayFetchesSHA256(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	r.convertToSHA256()
	r.wantCommit("v1.5.0", r.git("rev-parse", "main"), relayedFetch)
}

func TestRelayedVersionHasTheHashOfGitsOwnFetch(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	large := make([]byte, 2<<20)
	rand.Read(large)
	commit := r.push(string(large))
	r.git("tag", "v1.2.0", "main")
	r.wantCommit("v1.2.0", commit, relayedFetch)

	baseline := r.clones.Source("baseline", r.rule, r.login.read, SSH{})
	t.Cleanup(baseline.Close)
	mv := module.Version{Path: listedModule, Version: "v1.2.0"}
	got, gotErr := r.questions(t, mv)["zip"]()
	want, wantErr := baseline.questions(t, mv)["zip"]()
	if err := errors.Join(gotErr, wantErr); err != nil || got != want {
		t.Errorf("got %s, %v, want %s", got, err, want)
	}
}

func TestGitFetchesAfterTheRelayHasFailed(t *testing.T) {
	t.Parallel()
	changing := func(change func([]byte) []byte) func(*listingRig) http.HandlerFunc {
		return func(r *listingRig) http.HandlerFunc {
			return r.forFetches(r.rewriting(func(_ http.Header, b []byte) []byte { return change(b) }))
		}
	}
	endingAt := func(text string) func(*listingRig) http.HandlerFunc {
		return changing(func(b []byte) []byte { return b[:bytes.Index(b, []byte(text))] })
	}
	failing := func(fault http.HandlerFunc) func(*listingRig) http.HandlerFunc {
		return func(r *listingRig) http.HandlerFunc { return r.forRelayedFetches(fault) }
	}

	for name, front := range map[string]func(*listingRig) http.HandlerFunc{
		"a refused hash":          changing(func([]byte) []byte { return []byte("0016ERR want not valid") }),
		"an empty response":       changing(func([]byte) []byte { return nil }),
		"an end before the pack":  endingAt("000dpackfile"),
		"an end within a packet":  endingAt("PACK"),
		"no last packet":          changing(func(b []byte) []byte { return b[:len(b)-len(flushPacket)] }),
		"a pack that is left out": changing(func([]byte) []byte { return []byte("0011shallow-info\n0001000dpackfile\n0000") }),
		"a damaged pack":          changing(func(b []byte) []byte { b[bytes.Index(b, []byte("PACK"))+30] ^= 1; return b }),
		"a broken connection":     failing(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }),
		"a web page":              failing(maintenancePage),
		"a redirect":              failing(respondStatus(http.StatusTemporaryRedirect, "Location", "/team/other")),
		"a firewall for bots":     failing(respondStatus(http.StatusForbidden)),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newListingRig(t)
			r.transport.DisableKeepAlives = true // package http repeats a request if a kept connection breaks
			r.respondWith(front(r))
			r.wantCommit("v1.1.0", r.git("rev-parse", "main"), relayedFetch+" "+gitsOwnFetch)
		})
	}
}

func TestHostThatTheRelayCannotUseIsLeftToGit(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		front        func(*listingRig) http.HandlerFunc
		first, later string
	}{
		"no protocol 2": {func(r *listingRig) http.HandlerFunc { return r.withoutProtocol2 },
			"GET GET " + gitsOwnFetch, "GET " + gitsOwnFetch},
		"a refused hash": {func(r *listingRig) http.HandlerFunc { return r.forRelayedFetches(respondStatus(http.StatusBadRequest)) },
			relayedFetch + " " + gitsOwnFetch, "GET " + gitsOwnFetch},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newListingRig(t)
			r.respondWith(c.front(r))
			r.wantCommit("v1.1.0", r.git("rev-parse", "main"), c.first)
			if !r.only().isShallow() {
				t.Error("the retry has fetched the history, want only the commit")
			}
			r.wantCommit("v1.2.0", r.release("v1.2.0"), c.later)

			r.respondWith(r.backend.ServeHTTP)
			v := r.service(serviceOrigin)
			v.noRelayUntil = v.noRelayUntil.Add(-leaveHostFor)
			r.wantCommit("v1.3.0", r.release("v1.3.0"), relayedFetch)
		})
	}
}

func TestFetchIsNotRelayedIfOnlyGitTrustsTheCA(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	r.transport.TLSClientConfig = nil
	r.wantCommit("v1.1.0", r.git("rev-parse", "main"), "git git "+gitsOwnFetch)
}

// A source whose fetches are all left to git is the baseline.
func TestFailingFetchGetsNoMoreRequestsThanFromGit(t *testing.T) {
	t.Parallel()
	unauthorized := respondStatus(http.StatusUnauthorized, "WWW-Authenticate", `Basic realm="git"`)
	tooMany := respondStatus(http.StatusTooManyRequests, "Retry-After", "7")

	for name, c := range map[string]struct {
		fault       http.HandlerFunc
		allRequests bool // otherwise only the command "fetch" fails
	}{
		"401 for the fetch":   {fault: unauthorized},
		"429 for the fetch":   {fault: tooMany},
		"401 after a listing": {fault: unauthorized, allRequests: true},
		"429 after a listing": {fault: tooMany, allRequests: true},
		"503 after a listing": {fault: respond503, allRequests: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			play := func(noRelayUntil time.Time) (failures int32, result string) {
				r := newListingRig(t)
				r.clones.config.RetryFor = retry.DefaultWindow
				r.service(serviceOrigin).noRelayUntil = noRelayUntil
				r.assumeStored()
				if _, err := r.list(listedModule); err != nil {
					t.Fatal(err)
				}

				var count atomic.Int32
				fault := func(w http.ResponseWriter, q *http.Request) { count.Add(1); c.fault(w, q) }
				r.respondWith(r.forFetches(fault))
				if c.allRequests {
					r.respondWith(fault)
				}
				_, err := r.Info(t.Context(), module.Version{Path: listedModule, Version: "v1.0.0"})
				if err == nil || artifact.IsAbsent(err) {
					t.Errorf("got %v, want a failure", err)
				}
				return count.Load(), fmt.Sprint(err, retry.Of(err) != nil, Answered(err))
			}

			limit, want := play(time.Now().Add(time.Hour))
			if failures, got := play(time.Time{}); failures > limit || got != want {
				t.Errorf("%d failed requests and %q, want at most %d and %q", failures, got, limit, want)
			}
		})
	}
}

func TestStalledRelayIsLeftToGit(t *testing.T) {
	t.Parallel()
	for name, sent := range map[string]int{"before its response": 0, "within the pack": 120} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newListingRig(t)
			config := &r.clones.config
			config.RetryFor, config.firstStallTimeout = retry.DefaultWindow, 4*time.Second
			r.respondWith(r.forRelayedFetches(func(w http.ResponseWriter, q *http.Request) {
				if sent > 0 {
					recorder := httptest.NewRecorder()
					r.backend.ServeHTTP(recorder, q)
					maps.Copy(w.Header(), recorder.Header())
					_, _ = w.Write(recorder.Body.Bytes()[:sent])
				}
				<-q.Context().Done()
			}))

			mv := module.Version{Path: listedModule, Version: "v1.1.0"}
			if _, err := r.Info(t.Context(), mv); !errors.Is(err, errStalled) || retry.Of(err) == nil {
				t.Fatalf("got %v, want the transient error %q", err, errStalled)
			}
			if _, err := r.Info(t.Context(), mv); err != nil {
				t.Errorf("the retry got %v, want the version", err)
			}
		})
	}
}

// The host would still send the commit under the old name, whose readers must not get it unchecked.
func TestRelayNoticesAMoveSinceTheListing(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	r.assumeStored()
	if _, err := r.list(listedModule); err != nil {
		t.Fatal(err)
	}

	r.move("info/refs")
	b, err := r.Info(t.Context(), module.Version{Path: listedModule, Version: "v1.0.0"})
	if !strings.Contains(string(b), movedRepo) {
		t.Errorf("got %s, %v, want the repository's new name", b, err)
	}
}

// endlessPack is a response that counts the bytes that have been read from it.
type endlessPack struct{ read int }

func (p *endlessPack) Read(b []byte) (int, error) {
	const packet = "fff0"
	for i := range b {
		b[i] = packet[(p.read+i)%len(packet)]
	}
	p.read += len(b)
	return len(b), nil
}

func TestRelayHoldsOnlyOnePacketInMemory(t *testing.T) {
	const taken = 8 << 20
	pack := new(endlessPack)
	err := copyResponse(&limitedWriter{w: io.Discard, left: taken}, pack)
	if ahead := pack.read - taken; !errors.Is(err, errOutputLimit) || ahead > 64<<10 {
		t.Errorf("got %v after reading %d bytes more than git took, want at most one packet", err, ahead)
	}
}
