package git

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/upstream/git/gittest"
)

const (
	listedRepo   = "team/lib"
	movedRepo    = "team/new"
	listedModule = "git.example.test/" + listedRepo
)

// listingRig is a host that records its requests, and a source that keeps its connections to it.
type listingRig struct {
	*Source
	t         *testing.T
	host      *gittest.Host
	backend   http.Handler
	transport *http.Transport

	mu       sync.Mutex
	front    http.HandlerFunc // takes the place of backend
	requests []string         // "GET" or "POST" from the mirror, "git" from git
	sent     int              // the bytes of all responses
}

func newListingRig(t *testing.T) *listingRig {
	r := &listingRig{t: t, host: gittest.New(t)}
	r.host.Create(listedRepo, releases(2)...)
	r.backend, _ = r.host.Mux.Handler(httptest.NewRequest(http.MethodGet, "/", nil))
	r.front = r.backend.ServeHTTP
	r.host.Mux.HandleFunc("/team/", r.serve)

	rule, err := ParseRule("git.example.test/*/*", "https://git.example.test/{path}")
	if err != nil {
		t.Fatal(err)
	}
	r.transport = r.host.Transport().(*http.Transport)
	r.transport.DisableKeepAlives = false
	t.Cleanup(r.transport.CloseIdleConnections)

	login := func(context.Context) (credential.Login, error) { return credential.Bearer(gittest.Password), nil }
	clones := newRig(t).source(func(c *Config) { c.Env, c.Transport = r.host.Env(), r.host.Transport() }).clones
	r.Source = clones.Source("listings", rule, login, SSH{}).via(r.transport)
	t.Cleanup(r.Close)
	return r
}

func (r *listingRig) serve(w http.ResponseWriter, q *http.Request) {
	sender := "git"
	if gittest.IsOwnRequest(q) {
		sender = q.Method
	}
	r.mu.Lock()
	r.requests = append(r.requests, sender)
	front := r.front
	r.mu.Unlock()

	front(countingResponse{w, r}, q)
}

type countingResponse struct {
	http.ResponseWriter
	rig *listingRig
}

func (w countingResponse) Write(p []byte) (int, error) {
	w.rig.mu.Lock()
	w.rig.sent += len(p)
	w.rig.mu.Unlock()

	defer w.ResponseWriter.(http.Flusher).Flush()
	return w.ResponseWriter.Write(p)
}

func (r *listingRig) respondWith(front http.HandlerFunc) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.front = front
}

// takeRequests returns the requests since the last call.
func (r *listingRig) takeRequests() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	requests := r.requests
	r.requests = nil
	return requests
}

// list lists the refs of a repository anew, and returns its versions.
func (r *listingRig) list(modulePath string) (string, error) {
	r.Pushed(modulePath)
	b, err := r.Versions(r.t.Context(), modulePath)
	return strings.Join(strings.Fields(string(b)), " "), err
}

// wantListing makes one listing, checks its requests, and returns the refs.
func (r *listingRig) wantListing(remote *remote, want string) *refsWriter {
	r.t.Helper()
	r.takeRequests()
	out, err := remote.listRefsOnce(r.t.Context())
	if err != nil {
		r.t.Fatal(err)
	}
	out.done()

	if got := strings.Join(r.takeRequests(), " "); got != want {
		r.t.Errorf("the requests are %q, want %q", got, want)
	}
	return out
}

func (r *listingRig) remote(repo string) *remote {
	remote := newRemote(r.Source, Place{Root: "git.example.test/" + repo, URL: "https://git.example.test/" + repo})
	remote.onListing = func() {}
	return remote
}

// wantRefsOfGit checks that git lists the same refs.
func (r *listingRig) wantRefsOfGit(got *refsWriter) {
	r.t.Helper()
	remote := r.remote(listedRepo)
	remote.leaveToGit()
	want, err := remote.listRefsOnce(r.t.Context())
	if err != nil {
		r.t.Fatal(err)
	}
	want.done()

	if !maps.Equal(got.commits, want.commits) || !maps.Equal(got.annotated, want.annotated) {
		r.t.Errorf("got %v and %v, want %v and %v", got.commits, got.annotated, want.commits, want.annotated)
	}
}

func (r *listingRig) git(args ...string) string {
	return r.host.Git(listedRepo, nil, append([]string{"-c", "user.name=a", "-c", "user.email=a@example.com"}, args...)...)
}

// recreate replaces the repository by an empty one.
func (r *listingRig) recreate(format string) {
	if err := os.RemoveAll(filepath.Join(r.host.Dir, listedRepo)); err != nil {
		r.t.Fatal(err)
	}
	r.host.Git("", nil, "init", "--quiet", "--bare", "--template=", "--initial-branch=main", "--object-format="+format, listedRepo)
}

func (r *listingRig) convertToSHA256() {
	r.recreate("sha256")
	r.git("update-ref", "refs/heads/main", r.git("commit-tree", "-m", "a", r.git("mktree")))
	r.git("tag", "--annotate", "-m", "a", "v1.5.0", "main")
}

func (r *listingRig) withoutProtocol2(w http.ResponseWriter, q *http.Request) {
	q.Header.Del("Git-Protocol")
	r.backend.ServeHTTP(w, q)
}

// rewriting returns a handler that changes the body of each response to the mirror's own requests.
func (r *listingRig) rewriting(change func(http.Header, []byte) []byte) http.HandlerFunc {
	return func(w http.ResponseWriter, q *http.Request) {
		if !gittest.IsOwnRequest(q) {
			r.backend.ServeHTTP(w, q)
			return
		}
		recorder := httptest.NewRecorder()
		r.backend.ServeHTTP(recorder, q)
		maps.Copy(w.Header(), recorder.Header())
		_, _ = w.Write(change(w.Header(), recorder.Body.Bytes()))
	}
}

func compress(h http.Header, body []byte) []byte {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	_, _ = z.Write(body)
	z.Close()
	h.Set("Content-Encoding", "gzip")
	return b.Bytes()
}

func TestKeptConnectionListsTheSameRefsAsGit(t *testing.T) {
	t.Parallel()
	protocol0 := func(r *listingRig) { r.respondWith(r.withoutProtocol2) }

	for name, c := range map[string]struct {
		prepare      func(*listingRig)
		first, later string
	}{
		"protocol 2": {func(*listingRig) {}, "GET POST", "POST"},
		"protocol 0": {protocol0, "GET", "GET"},
		"gzip":       {func(r *listingRig) { r.respondWith(r.rewriting(compress)) }, "GET POST", "POST"},

		"SHA-256":             {(*listingRig).convertToSHA256, "GET POST", "POST"},
		"SHA-256, protocol 0": {func(r *listingRig) { r.convertToSHA256(); protocol0(r) }, "GET", "GET"},
		"empty":               {func(r *listingRig) { r.recreate("sha1") }, "GET POST", "POST"},
		"empty, protocol 0":   {func(r *listingRig) { r.recreate("sha1"); protocol0(r) }, "GET", "GET"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newListingRig(t)
			r.git("tag", "--annotate", "-m", "a", "v1.2.0", "main")
			r.git("tag", "--annotate", "-m", "a", "of-a-tag", "v1.2.0")
			r.git("branch", "größe/HEAD", "main~1")
			c.prepare(r)

			remote := r.remote(listedRepo)
			first := r.wantListing(remote, c.first)
			later := r.wantListing(remote, c.later)
			if got := r.host.Connections.Load(); got != 1 {
				t.Errorf("%d connections, want 1", got)
			}
			r.wantRefsOfGit(first)
			r.wantRefsOfGit(later)
		})
	}
}

func TestRefsOfPullRequestsAreNotDownloaded(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	commit := r.git("rev-parse", "main")
	var packed bytes.Buffer
	packed.WriteString("# pack-refs with: peeled fully-peeled sorted \n")
	for i := range 100_000 {
		fmt.Fprintf(&packed, "%s refs/pull/%06d/head\n", commit, i)
	}
	fmt.Fprintf(&packed, "%s refs/tags/v1.0.0\n", commit)
	if err := os.WriteFile(filepath.Join(r.host.Dir, listedRepo, "packed-refs"), packed.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}

	out := r.wantListing(r.remote(listedRepo), "GET POST")
	if len(out.commits) != 3 || r.sent > 1000 {
		t.Errorf("got %d refs in %d bytes, want 3 in at most 1000", len(out.commits), r.sent)
	}

	// A host without protocol 2 sends them all. They do not count towards the limit.
	r.respondWith(r.withoutProtocol2)
	r.clones.inputs.refs.maxSize = 1000
	if got := r.wantListing(r.remote(listedRepo), "GET"); !maps.Equal(got.commits, out.commits) {
		t.Errorf("with protocol 0, got %v, want %v", got.commits, out.commits)
	}

	r.clones.inputs.refs.maxSize = 100
	if _, err := r.list(listedModule); !strings.Contains(fmt.Sprint(err), "exceed the limit") {
		t.Errorf("got %v, want the limit of branches and tags", err)
	}
}

func respondStatus(status int, header ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		for pair := range slices.Chunk(header, 2) {
			w.Header().Set(pair[0], pair[1])
		}
		http.Error(w, "Not today", status)
	}
}

// A source without a transport lists only with git, and is the baseline.
func TestFailingHostGetsNoMoreRequestsThanFromGit(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]http.HandlerFunc{
		"401":                  respondStatus(http.StatusUnauthorized, "WWW-Authenticate", `Basic realm="git"`),
		"403":                  respondStatus(http.StatusForbidden),
		"403 with Retry-After": respondStatus(http.StatusForbidden, "Retry-After", "7"),
		"429":                  respondStatus(http.StatusTooManyRequests, "Retry-After", "7"),
		"503":                  respond503,
	} {
		for _, isKnown := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, listed before: %t", name, isKnown), func(t *testing.T) {
				t.Parallel()
				play := func(r *listingRig) (requests []int, errs []string) {
					if isKnown {
						if _, err := r.list(listedModule); err != nil {
							t.Fatal(err)
						}
						r.takeRequests()
					}

					r.respondWith(fault)
					for _, path := range []string{listedModule, listedModule, listedModule + "2"} {
						_, err := r.list(path)
						requests = append(requests, len(r.takeRequests()))
						errs = append(errs, fmt.Sprint(err, retry.Of(err) != nil, retry.In(err).Round(7*time.Second), Answered(err)))
					}
					return requests, errs
				}

				baseline := newListingRig(t)
				baseline.Transport = nil
				limits, want := play(baseline)
				requests, got := play(newListingRig(t))
				for i := range requests {
					if requests[i] > limits[i] || got[i] != want[i] {
						t.Errorf("listing %d: %d requests and %q, want at most %d and %q", i, requests[i], got[i], limits[i], want[i])
					}
				}
			})
		}
	}
}

func TestDeletedRepositoryIsMissing(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	if _, err := r.list(listedModule); err != nil {
		t.Fatal(err)
	}

	r.respondWith(http.NotFound)
	if _, err := r.list(listedModule); !artifact.IsAbsent(err) {
		t.Errorf("got %v, want not found", err)
	}
}

func TestGitListsAfterAnUnusualResponse(t *testing.T) {
	t.Parallel()
	replace := func(old, new string) func(*listingRig) http.HandlerFunc {
		return func(r *listingRig) http.HandlerFunc {
			return r.rewriting(func(_ http.Header, b []byte) []byte { return bytes.Replace(b, []byte(old), []byte(new), 1) })
		}
	}
	cut := func(n int) func(*listingRig) http.HandlerFunc {
		return func(r *listingRig) http.HandlerFunc {
			return r.rewriting(func(_ http.Header, b []byte) []byte { return b[:max(len(b)-n, 0)] })
		}
	}
	onlyForGit := func(fault http.HandlerFunc) func(*listingRig) http.HandlerFunc {
		return func(r *listingRig) http.HandlerFunc {
			return func(w http.ResponseWriter, q *http.Request) {
				if gittest.IsOwnRequest(q) {
					fault(w, q)
					return
				}
				r.backend.ServeHTTP(w, q)
			}
		}
	}

	for name, front := range map[string]func(*listingRig) http.HandlerFunc{
		"no last packet":          cut(len("0000")),
		"half a ref":              cut(20),
		"no body":                 cut(1000),
		"an error packet":         replace("HEAD\n", "HEAD\n000bERR no\n"),
		"an early flush":          replace("HEAD\n", "HEAD\n0000"),
		"an empty line":           replace("HEAD\n", "HEAD\n0005\n"),
		"a line without a hash":   replace("HEAD\n", "HEAD\n000cabc def\n"),
		"a firewall for bots":     onlyForGit(respondStatus(http.StatusForbidden)),
		"a web page":              onlyForGit(maintenancePage),
		"404 for ls-refs":         onlyForGit(http.NotFound),
		"a downgrade of the host": func(r *listingRig) http.HandlerFunc { return r.withoutProtocol2 },
		"a conversion to SHA-256": func(r *listingRig) http.HandlerFunc { r.convertToSHA256(); return r.backend.ServeHTTP },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newListingRig(t)
			remote := r.remote(listedRepo)
			r.wantListing(remote, "GET POST")

			r.respondWith(front(r))
			gitAlone := "git git"
			if name == "a downgrade of the host" {
				gitAlone = "git"
			}
			r.wantRefsOfGit(r.wantListing(remote, "POST "+gitAlone))
			r.wantListing(remote, gitAlone)

			r.respondWith(r.backend.ServeHTTP)
			remote.useGitUntil = remote.useGitUntil.Add(-leaveRepositoryFor)
			r.wantListing(remote, "GET POST")
		})
	}
}

func TestHostThatOnlyGitCanReadIsLeftToGit(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		prepare      func(*listingRig)
		first, later string
	}{
		"a dumb host": {func(r *listingRig) {
			r.git("update-server-info")
			r.respondWith(http.FileServer(http.Dir(r.host.Dir)).ServeHTTP)
		}, "GET git git", "git git"},
		"a CA that only git trusts": {func(r *listingRig) { r.transport.TLSClientConfig = nil }, "git git", "git git"},
		"a proxy that refuses the mirror": {func(r *listingRig) {
			proxy := httptest.NewServer(respondStatus(http.StatusProxyAuthRequired))
			r.t.Cleanup(proxy.Close)
			r.transport.Proxy = func(*http.Request) (*url.URL, error) { return url.Parse(proxy.URL) }
		}, "git git", "git git"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newListingRig(t)
			c.prepare(r)
			r.wantRefsOfGit(r.wantListing(r.remote(listedRepo), c.first))

			r.Transport = func(context.Context, *url.URL) http.RoundTripper {
				t.Error("the mirror tries again, want git alone")
				return r.transport
			}
			r.wantListing(r.remote(listedRepo), c.later)
		})
	}
}

func TestOneUnusualRepositoryLeavesOthersOnTheKeptConnection(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	remote := r.remote(listedRepo)
	r.wantListing(remote, "GET POST")
	r.convertToSHA256()
	r.wantListing(remote, "POST git git")

	r.host.Create("team/other", releases(1)...)
	r.wantListing(r.remote("team/other"), "GET POST")
}

// move copies the repository to movedRepo, and redirects the requests whose path begins with prefix.
func (r *listingRig) move(prefix string) {
	r.host.Git("", nil, "clone", "--quiet", "--bare", "--template=", listedRepo, movedRepo)
	r.respondWith(func(w http.ResponseWriter, q *http.Request) {
		if strings.HasPrefix(q.URL.Path, "/"+listedRepo+"/"+prefix) {
			http.Redirect(w, q, strings.Replace(q.URL.String(), listedRepo, movedRepo, 1), http.StatusMovedPermanently)
			return
		}
		r.backend.ServeHTTP(w, q)
	})
}

func TestMovedRepositoryIsFollowed(t *testing.T) {
	t.Parallel()
	for name, redirected := range map[string]string{"all requests": "", "only git's first request": "info/refs"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newListingRig(t)
			if _, err := r.list(listedModule); err != nil {
				t.Fatal(err)
			}

			r.move(redirected)
			for _, repo := range []string{listedRepo, movedRepo} {
				commit := "commit refs/heads/main\ncommitter a <a@example.com> 1800000000 +0000\ndata 0\nfrom main^0\n"
				r.host.Git(repo, strings.NewReader(commit), "fast-import", "--quiet")
				r.host.Git(repo, nil, "tag", "v1.2.0", "main")
			}

			// The guard needs the new name, because a client must have the permission for it too.
			b, err := r.Info(t.Context(), module.Version{Path: listedModule, Version: "v1.2.0"})
			if !strings.Contains(string(b), movedRepo) {
				t.Errorf("got %s, %v, want the repository's new name", b, err)
			}

			remote := r.only().remote
			remote.useGitUntil = remote.useGitUntil.Add(-leaveRepositoryFor)
			r.wantListing(remote, "GET POST")
		})
	}
}

func TestFetchOfAHistoryFollowsAMovedRepository(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	r.git("tag", "--delete", "v1.0.0") // only the history has its commit now
	if _, err := r.list(listedModule); err != nil {
		t.Fatal(err)
	}

	r.move("info/refs")
	r.Pushed(listedModule)
	b, err := r.Query(t.Context(), listedModule, r.git("rev-parse", "main~1"))
	if !strings.Contains(string(b), movedRepo) {
		t.Errorf("got %s, %v, want the repository's new name", b, err)
	}
}

// The refs under the old name never change here, so no fetch meets the redirect.
func TestListingAloneFindsAMovedRepository(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	if _, err := r.list(listedModule); err != nil {
		t.Fatal(err)
	}

	r.move("info/refs")
	r.host.Git(movedRepo, nil, "tag", "v1.2.0", "main")
	remote := r.only().remote
	remote.restartAt = remote.restartAt.Add(-restartEvery)
	if got, err := r.list(listedModule); got != "v1.0.0 v1.1.0 v1.2.0" {
		t.Errorf("got %q, %v, want the versions up to v1.2.0", got, err)
	}
}

// The host answers ls-refs under the old name too, so the new tag alone does not show the move.
func TestNewRefsAreCheckedForAMove(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	if _, err := r.list(listedModule); err != nil {
		t.Fatal(err)
	}

	r.move("info/refs")
	for _, repo := range []string{listedRepo, movedRepo} {
		r.host.Git(repo, nil, "tag", "v1.2.0", "main")
	}
	r.takeRequests()
	if got, err := r.list(listedModule); got != "v1.0.0 v1.1.0 v1.2.0" {
		t.Errorf("got %q, %v, want the versions up to v1.2.0", got, err)
	}
	if got := r.takeRequests(); len(got) < 3 || got[0] != "POST" || got[1] != "GET" {
		t.Errorf("got the requests %q, want ls-refs, the redirected one, and those for the new name", got)
	}
}

func TestCredentialFollowsNoRedirectToAnotherHost(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	r.host.Mux.HandleFunc("other.example.test/", func(http.ResponseWriter, *http.Request) {
		t.Error("the other host got a request")
	})
	r.respondWith(http.RedirectHandler("https://other.example.test/lib"+infoRefsPath, http.StatusFound).ServeHTTP)

	_, err := r.list(listedModule)
	if got := r.takeRequests(); !strings.Contains(fmt.Sprint(err), "same host") || len(got) != 2 {
		t.Errorf("got %v after the requests %q, want a refusal of the redirect after two", err, got)
	}
}

// If git ran after the mirror's own wait, the host would get a second request.
func TestHangingHostIsWaitedForOnce(t *testing.T) {
	t.Parallel()
	stream := func(interval time.Duration) http.HandlerFunc {
		return func(w http.ResponseWriter, q *http.Request) {
			_, _ = io.Copy(io.Discard, q.Body)
			w.Header().Set("Content-Type", "application/x-git-upload-pack-result")
			for tick := time.Tick(interval); ; {
				fmt.Fprintf(w, "0032%040d HEAD\n", 1)
				select {
				case <-tick:
				case <-q.Context().Done():
					return
				}
			}
		}
	}

	for name, c := range map[string]struct {
		fault http.HandlerFunc
		want  error
	}{
		"before its response": {neverRespond, errListingHangs},
		"after the first ref": {stream(time.Hour), errListingHangs},
		"a trickle":           {stream(100 * time.Millisecond), errTooSlow},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newListingRig(t)
			remote := r.remote(listedRepo)
			r.wantListing(remote, "GET POST")

			r.respondWith(c.fault)
			r.service(serviceOrigin).maxSilence = 3 * time.Second
			_, err := remote.listRefsOnce(t.Context())
			if got := r.takeRequests(); !errors.Is(err, c.want) || retry.Of(err) == nil || len(got) != 1 {
				t.Errorf("got %v after the requests %q, want the transient error %q after one", err, got, c.want)
			}
		})
	}
}

// A balancer may have given the kept connection to a server that hangs.
func TestDuplicateOfASlowListingUsesGit(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	remote := r.remote(listedRepo)
	arrived := make(chan struct{})
	r.respondWith(func(w http.ResponseWriter, q *http.Request) {
		if gittest.IsOwnRequest(q) {
			close(arrived)
			neverRespond(w, q)
			return
		}
		r.backend.ServeHTTP(w, q)
	})

	var original sync.WaitGroup
	t.Cleanup(original.Wait)
	original.Go(func() { _ = remote.tryListing(t.Context()) })
	<-arrived
	r.wantListing(remote, "git git")
}

func TestKeptConnectionSeesEachPush(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	r.respondWith(func(w http.ResponseWriter, q *http.Request) {
		if q.Method == http.MethodGet && q.Header.Get("Pragma") != "no-cache" {
			t.Error("a cache may answer the request")
		}
		r.backend.ServeHTTP(w, q)
	})
	wantList := func(want string) {
		t.Helper()
		if got, err := r.list(listedModule); got != want {
			t.Errorf("got %q, %v, want %q", got, err, want)
		}
	}

	wantList("v1.0.0 v1.1.0")
	r.git("tag", "--delete", "v1.0.0")
	r.git("tag", "v1.2.0", "main~1")
	wantList("v1.1.0 v1.2.0")

	// The tag is corrected after the list, and before its first record.
	r.git("tag", "--force", "v1.2.0", "main")
	b, err := r.Info(t.Context(), module.Version{Path: listedModule, Version: "v1.2.0"})
	if got, want := originOfInfo(t, b, err).Hash, r.git("rev-parse", "main"); got != want {
		t.Errorf("v1.2.0 is the commit %s, want %s", got, want)
	}
}

func TestBusyNodeFollowsAHostToItsNewAddress(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	remote := r.remote(listedRepo)
	r.wantListing(remote, "GET POST")

	r.service(serviceOrigin).reconnects.Interval = time.Nanosecond
	r.wantListing(remote, "POST")
	if got := r.host.Connections.Load(); got != 2 {
		t.Errorf("%d connections, want a second one, which resolves the name again", got)
	}
}

func TestFirstVersionStartsFewProcesses(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	program, log := filepath.Join(t.TempDir(), "git"), filepath.Join(t.TempDir(), "log")
	writeProgram(t, program, fmt.Sprintf("#!/bin/sh\necho \"$*\" >>%s\nexec %s \"$@\"\n", log, r.clones.program))
	r.clones.program = program

	if _, err := r.Info(t.Context(), module.Version{Path: listedModule, Version: "v1.0.0"}); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(log)
	if err != nil {
		t.Fatal(err)
	}

	var got []string
	for line := range strings.Lines(string(b)) {
		got = append(got, subcommand(strings.Fields(line)))
	}
	if want := []string{"init", "fetch", "log", "ls-tree"}; !slices.Equal(got, want) {
		t.Errorf("git ran %q, want %q", got, want)
	}
}
