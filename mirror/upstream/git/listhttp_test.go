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
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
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

	front(flushingResponse{w}, q)
}

type flushingResponse struct{ http.ResponseWriter }

func (w flushingResponse) Write(p []byte) (int, error) {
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

// appendTo appends to a file of the repository, which it creates if needed.
func (r *listingRig) appendTo(name, text string) {
	f, err := os.OpenFile(filepath.Join(r.host.Dir, listedRepo, name), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		r.t.Fatal(err)
	}
	_, err = f.WriteString(text)
	if err := errors.Join(err, f.Close()); err != nil {
		r.t.Fatal(err)
	}
}

func (r *listingRig) addPullRequests(n int) { r.addRefs("refs/pull/%06d/head", n) }

func (r *listingRig) addRefs(format string, n int) {
	commit := r.git("rev-parse", "main")
	var packed strings.Builder
	for i := range n {
		fmt.Fprintf(&packed, "%s %s\n", commit, fmt.Sprintf(format, i))
	}
	r.appendTo("packed-refs", packed.String())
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
	manyPulls := func(r *listingRig) { r.addPullRequests(3000) }

	for name, c := range map[string]struct {
		prepare      func(*listingRig)
		first, later string
	}{
		"few refs":  {func(*listingRig) {}, "GET", "GET"},
		"many tags": {func(r *listingRig) { r.addRefs("refs/tags/v0.0.%d", 3000) }, "GET", "GET"},
		"gzip":      {func(r *listingRig) { r.respondWith(r.rewriting(compress)) }, "GET", "GET"},
		"SHA-256":   {(*listingRig).convertToSHA256, "GET", "GET"},
		"empty":     {func(r *listingRig) { r.recreate("sha1") }, "GET", "GET"},
		"shallow":   {func(r *listingRig) { r.appendTo("shallow", r.git("rev-parse", "main~1")+"\n") }, "GET", "GET"},

		"many pull requests":                {manyPulls, "GET GET POST", "GET POST"},
		"many pull requests, SHA-256":       {func(r *listingRig) { r.convertToSHA256(); manyPulls(r) }, "GET GET POST", "GET POST"},
		"many pull requests, no protocol 2": {func(r *listingRig) { manyPulls(r); r.respondWith(r.withoutProtocol2) }, "GET GET", "GET"},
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
			r.host.Connections.Store(0)
			later := r.wantListing(remote, c.later)
			if got := r.host.Connections.Load(); got != 0 {
				t.Errorf("%d new connections, want none", got)
			}
			r.wantRefsOfGit(first)
			r.wantRefsOfGit(later)
		})
	}
}

func TestManyRefsOfPullRequestsAreNotDownloadedAgain(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	r.addPullRequests(10_000)
	remote := r.remote(listedRepo)
	r.wantListing(remote, "GET GET POST")

	var sent atomic.Int64 // the abandoned response may still be on its way
	r.respondWith(r.rewriting(func(_ http.Header, b []byte) []byte { sent.Add(int64(len(b))); return b }))
	out := r.wantListing(remote, "GET POST")
	if len(out.commits) != 4 || sent.Load() > 1000 {
		t.Errorf("got %d refs in %d bytes, want 4 in at most 1000", len(out.commits), sent.Load())
	}

	// A host without protocol 2 sends them all. They do not count towards the limit.
	r.respondWith(r.withoutProtocol2)
	r.clones.inputs.refs.maxSize = 1000
	if got := r.wantListing(remote, "GET"); !maps.Equal(got.commits, out.commits) {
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

func TestRetryInAnOutageSendsOneRequest(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	remote := r.remote(listedRepo)
	r.wantListing(remote, "GET")
	wantFailure := func(requests string) {
		t.Helper()
		err := remote.tryListing(t.Context())
		got := strings.Join(r.takeRequests(), " ")
		if got != requests || retry.Of(err) == nil || !strings.Contains(err.Error(), "503") {
			t.Errorf("got %v after the requests %q, want a transient 503 after %q", err, got, requests)
		}
		remote.spareGitUntil = remote.spareGitUntil.Add(time.Hour) // the machine may be slow
	}

	r.respondWith(respond503)
	wantFailure("GET git")
	wantFailure("GET")
	wantFailure("GET")

	// The host may have begun to refuse only the mirror, so git gets another attempt.
	remote.spareGitUntil = time.Now()
	wantFailure("git GET")
	wantFailure("GET")

	r.respondWith(r.backend.ServeHTTP)
	r.wantListing(remote, "GET")
	r.wantListing(remote, "GET")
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
		"no last packet":        cut(len("0000")),
		"half a ref":            cut(20),
		"no body":               cut(1000),
		"an error packet":       replace("main\n", "main\n000bERR no\n"),
		"an early flush":        replace("main\n", "main\n0000"),
		"an empty line":         replace("main\n", "main\n0005\n"),
		"a line without a hash": replace("main\n", "main\n000cabc def\n"),
		"a firewall for bots":   onlyForGit(respondStatus(http.StatusForbidden)),
		"a web page":            onlyForGit(maintenancePage),
		"only protocol 2":       onlyForGit(respondStatus(http.StatusBadRequest)),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newListingRig(t)
			remote := r.remote(listedRepo)
			r.wantListing(remote, "GET")

			r.respondWith(front(r))
			r.wantRefsOfGit(r.wantListing(remote, "GET git git"))
			r.wantListing(remote, "git git")

			r.respondWith(r.backend.ServeHTTP)
			remote.useGitUntil = remote.useGitUntil.Add(-leaveRepositoryFor)
			r.wantListing(remote, "GET")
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
	r.wantListing(remote, "GET")
	r.respondWith(r.rewriting(func(http.Header, []byte) []byte { return nil }))
	r.wantListing(remote, "GET git git")

	r.respondWith(r.backend.ServeHTTP)
	r.host.Create("team/other", releases(1)...)
	r.wantListing(r.remote("team/other"), "GET")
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
			r.wantListing(remote, "GET")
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
	if got, err := r.list(listedModule); got != "v1.0.0 v1.1.0 v1.2.0" {
		t.Errorf("got %q, %v, want the versions up to v1.2.0", got, err)
	}
}

// A pull-through cache updates its copy only at git's first request.
func TestGitCacheHidesNoNewTag(t *testing.T) {
	t.Parallel()
	for name, pullRequests := range map[string]int{"few refs": 0, "many pull requests": 3000} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newListingRig(t)
			r.addPullRequests(pullRequests)
			if _, err := r.list(listedModule); err != nil {
				t.Fatal(err)
			}

			update := sync.OnceFunc(func() { r.git("tag", "v1.2.0", "main") })
			r.respondWith(func(w http.ResponseWriter, q *http.Request) {
				if q.Method == http.MethodGet {
					update()
				}
				r.backend.ServeHTTP(w, q)
			})
			if got, err := r.list(listedModule); got != "v1.0.0 v1.1.0 v1.2.0" {
				t.Errorf("got %q, %v, want the versions up to v1.2.0", got, err)
			}
		})
	}
}

func TestUserAgentHasTheVersionOfGit(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	version := regexp.MustCompile(`\d+\.\d+\.\d+`).FindString(r.git("version"))
	r.respondWith(func(w http.ResponseWriter, q *http.Request) {
		if !strings.HasPrefix(q.UserAgent(), "git/"+version) {
			t.Errorf("the user agent is %q, want git/%s", q.UserAgent(), version)
		}
		http.NotFound(w, q)
	})

	for range 2 { // the second listing has a diagnosis
		if _, err := r.list(listedModule); !artifact.IsAbsent(err) {
			t.Errorf("got %v, want not found", err)
		}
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
			w.Header().Set("Content-Type", "application/x-git-upload-pack-advertisement")
			fmt.Fprint(w, "001e# service=git-upload-pack\n0000")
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
			r.wantListing(remote, "GET")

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

func TestPageSharesTheKeptConnection(t *testing.T) {
	t.Parallel()
	r := newListingRig(t)
	rule, err := ParseRule("git.example.test", "")
	if err != nil {
		t.Fatal(err)
	}
	s := r.clones.Source("pages", rule, r.login.read, SSH{}).via(r.transport)
	t.Cleanup(s.Close)

	_, err = s.Info(t.Context(), module.Version{Path: listedModule, Version: "v1.0.0"})
	if got := r.host.Connections.Load(); err != nil || got != 1 {
		t.Errorf("got %v and %d connections, want one for the page, the refs and the commit", err, got)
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
