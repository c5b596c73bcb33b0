//go:build long

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/remote/feed"
)

// copyOf is a mirror that follows a site's mirror, and has no other source.
type copyOf struct {
	*harness.Site
	source string // URL
	dir    string
	addr   string
}

func newCopy(s *harness.Site, source string) *copyOf {
	s.T.Helper()
	addr, err := harness.FreeAddress()
	if err != nil {
		s.T.Fatal(err)
	}
	return &copyOf{Site: s, source: source, dir: s.T.TempDir(), addr: addr}
}

func (c *copyOf) flags(more ...string) []string {
	return append([]string{"--data-dir", filepath.Join(c.dir, "data"), "--drain-delay", "0s", "--sumdb", c.DB.Key()}, more...)
}

// launch starts the follower, and does not wait until it is ready.
func (c *copyOf) launch(more ...string) *harness.Process {
	c.T.Helper()
	p, err := harness.Launch(c.Bin, c.dir, filepath.Join(c.dir, "copy.log"), c.addr, c.Env(), c.flags(append(more, "--follow", c.source)...))
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(p.Kill)
	return p
}

// start starts the follower, and waits until it is ready.
func (c *copyOf) start(more ...string) *harness.Process {
	c.T.Helper()
	p := c.launch(more...)
	if err := p.WaitReady(30 * time.Second); err != nil {
		c.T.Fatal(err)
	}
	return p
}

// runOnce runs follow --once, and returns its output and its exit status.
func (c *copyOf) runOnce(more ...string) (string, error) {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(c.T.Context(), 2*time.Minute)
	defer cancel()
	args := append([]string{"follow", c.source, "--once", "--listen", c.addr, "--peer-listen", "127.0.0.1:0"}, c.flags(more...)...)
	cmd := exec.CommandContext(ctx, c.Bin, args...)
	cmd.Dir, cmd.Env = c.dir, c.Env()
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	err := cmd.Run()
	if ctx.Err() != nil {
		c.T.Fatalf("follow --once does not end\n%s", harness.Tail(errs.String(), 2000))
	}
	return out.String() + errs.String()[max(0, strings.LastIndex(errs.String(), "modmirror: ")):], err
}

// followStatus returns the progress of p.
func (c *copyOf) followStatus(p *harness.Process) (st feed.Status) {
	c.T.Helper()
	var s api.Status
	if err := json.Unmarshal([]byte(c.WantStatus(p, "/status", 200)), &s); err != nil || s.Follow == nil {
		c.T.Fatalf("/status: %+v, %v", s.Follow, err)
	}
	return *s.Follow
}

// waitFollowStatus waits for a status.
func (c *copyOf) waitFollowStatus(p *harness.Process, what string, ok func(feed.Status) bool) feed.Status {
	c.T.Helper()
	var st feed.Status
	if !poll.WaitUntil(90*time.Second, func() bool { st = c.followStatus(p); return ok(st) }) {
		c.T.Fatalf("no %s: %+v\n%s", what, st, harness.Tail(p.Output(), 3000))
	}
	return st
}

// entries returns the feed of p, without times.
func (c *copyOf) entries(p *harness.Process) (all []string) {
	c.T.Helper()
	for line := range strings.Lines(c.WantStatus(p, "/index?parts=1", 200)) {
		var e feed.Entry
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			c.T.Fatal(err)
		}
		all = append(all, fmt.Sprint(e.Path, "@", e.Version, e.Parts))
	}
	slices.Sort(all)
	return all
}

// wantSameContent checks that the follower has the source's versions, artifacts and bytes.
func (c *copyOf) wantSameContent(source, p *harness.Process) {
	c.T.Helper()
	want, got := c.entries(source), c.entries(p)
	if !slices.Equal(got, want) {
		c.T.Errorf("the copy has\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	for line := range strings.Lines(c.WantStatus(source, "/index?parts=1", 200)) {
		var e feed.Entry
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			c.T.Fatal(err)
		}
		for _, k := range e.Kinds() {
			path := "/cached-only" + harness.ArtifactPath(e.Module(), k)
			if a, b := c.WantStatus(source, path, 200), c.WantStatus(p, path, 200); a != b {
				c.T.Errorf("%s has %d bytes here, and other %d at the source", path, len(b), len(a))
			}
		}
	}
}

// noPrefetch keeps a source from storing more files while a test compares it with its copy.
const noPrefetch = "--no-look-ahead"

// fill makes p fetch modules: some completely, others only the artifact that a client needs first.
func (c *copyOf) fill(p *harness.Process, ms []module.Version, r *rand.Rand) {
	c.T.Helper()
	for _, m := range ms {
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip}[:1+r.IntN(3)] {
			c.WantStatus(p, harness.ArtifactPath(m, k), 200)
		}
	}
}

// A follower is killed at twenty random moments while its source gets new versions and artifacts.
// It ends with the same bytes as the source, and has caused no request to the upstream.
func TestFollowerIsKilled(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 1))
	s := harness.NewSite(t)
	s.AddTestModules()
	source := s.Start(noPrefetch)
	c := newCopy(s, source.URL)
	var ms []module.Version
	begun := 0
	for round := range 20 {
		for i := range 6 {
			ms = append(ms, s.AddRandom(r, fmt.Sprintf("example.com/r%d/m%d", round, i)))
		}
		p := c.launch()
		follows := func() bool { return strings.Contains(p.Output(), "following a feed") }
		mustFollow := round%4 == 0 // on a slow machine, most other kills come during the start
		if mustFollow {
			poll.WaitFor(t, "the process to follow", follows, p.Output)
		}

		c.fill(source, ms[max(0, len(ms)-9):], r)
		wait := time.NewTimer(time.Duration(r.Int64N(int64(600 * time.Millisecond))))
		<-wait.C // a random delay, not a wait for a condition
		p.Kill()
		if follows() {
			begun++
		}
	}
	asked := len(s.Upstream.Requests())
	p := c.start()
	c.waitFollowStatus(p, "end of the feed", func(st feed.Status) bool {
		return st.Behind == 0 && st.Failed+st.Refused == 0
	})
	c.wantSameContent(source, p)
	if n := len(s.Upstream.Requests()); n != asked {
		t.Errorf("the upstream was asked %d times for the copy", n-asked)
	}
	t.Logf("%d of 20 processes had begun to follow", begun)
	if begun < 5 {
		t.Error("too few were killed while they followed")
	}
	c.MustStop(p)
	p = c.start("--offline=false")
	st := c.waitFollowStatus(p, "end of the feed again", func(st feed.Status) bool { return st.Behind == 0 && !st.LastRead.IsZero() })
	if st.Entries > 1 {
		t.Errorf("after a restart %d entries are looked at again", st.Entries)
	}
	c.MustStop(p)
	cmd := exec.CommandContext(t.Context(), s.Bin, "fsck", "--data-dir", filepath.Join(c.dir, "data"))
	cmd.Env = s.Env()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("fsck: %v\n%s", err, out)
	}
}

// lyingFront is a proxy in front of a mirror. It can falsify one path, forbid it, or be down.
type lyingFront struct {
	path    atomic.Pointer[string]
	forbids atomic.Pointer[string]
	away    atomic.Bool
	next    *httputil.ReverseProxy
	srv     *httptest.Server
}

func newLyingFront(t *testing.T, target string) (*lyingFront, string) {
	u, err := url.Parse(target)
	if err != nil {
		t.Fatal(err)
	}
	l := &lyingFront{next: httputil.NewSingleHostReverseProxy(u)}
	l.next.ModifyResponse = func(resp *http.Response) error {
		if lie := l.path.Load(); lie == nil || resp.Request.URL.Path != *lie || resp.StatusCode != 200 {
			return nil
		}
		b, err := io.ReadAll(resp.Body)
		if err != nil {
			return err
		}
		b[len(b)/2] ^= 1
		resp.Body = io.NopCloser(bytes.NewReader(b))
		return nil
	}
	l.next.ErrorLog = log.New(io.Discard, "", 0) // silences errors about clients that disconnect
	l.srv = httptest.NewServer(l)
	t.Cleanup(l.srv.Close)
	return l, l.srv.URL
}

func (l *lyingFront) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if l.away.Load() {
		panic(http.ErrAbortHandler)
	}
	if path := l.forbids.Load(); path != nil && r.URL.Path == *path {
		http.Error(w, "not for you", http.StatusForbidden)
		return
	}
	l.next.ServeHTTP(w, r)
}

// A wrong zip from the source is refused and reported, and all else is copied. follow --once exits
// with 1, and with 0 once the source is honest again.
func TestFollowLyingSource(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(7, 8))
	s := harness.NewSite(t)
	s.AddTestModules()
	source := s.Start(noPrefetch)
	l, front := newLyingFront(t, source.URL)
	c := newCopy(s, front)
	var ms []module.Version
	for i := range 12 {
		ms = append(ms, s.AddRandom(r, fmt.Sprintf("example.com/lie%d", i)))
	}
	for _, m := range ms {
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			c.WantStatus(source, harness.ArtifactPath(m, k), 200)
		}
	}
	lie := harness.ArtifactPath(ms[5], artifact.Zip)
	l.path.Store(&lie)
	out, err := c.runOnce()
	if code(err) != 1 || !strings.Contains(out, "example.com/lie5@v1.0.0: REFUSED") || !strings.Contains(out, "1 versions refused, 0 unavailable") ||
		!strings.Contains(out, "checksum mismatch") && !strings.Contains(out, "not a module zip") {
		t.Errorf("follow --once: %v\n%s", err, out)
	}
	p := c.start()
	st := c.waitFollowStatus(p, "refusal", func(st feed.Status) bool { return st.Refused == 1 && st.Behind == 0 && !st.LastRead.IsZero() })
	if len(st.Retries) != 1 || st.Retries[0].Path != "example.com/lie5" || st.Failed != 0 {
		t.Errorf("status: %+v", st)
	}
	for i, m := range ms {
		if i != 5 {
			c.WantStatus(p, "/cached-only"+harness.ArtifactPath(m, artifact.Zip), 200)
		}
	}
	c.WantStatus(p, "/cached-only"+lie, 404)
	c.WantResponse(p, "/metrics", 200, "\nmodmirror_feed_refused 1\n")
	c.MustStop(p)
	l.path.Store(nil)
	out, err = c.runOnce()
	if err != nil || !strings.Contains(out, "0 versions refused, 0 unavailable") {
		t.Errorf("follow --once of an honest source: %v\n%s", err, out)
	}
	p = c.start()
	c.wantSameContent(source, p)
	c.MustStop(p)
}

func code(err error) int {
	if e, ok := err.(*exec.ExitError); ok {
		return e.ExitCode()
	}
	return -1
}

// After an outage of the source, the follower resumes where it stopped.
func TestFollowSourceIsAway(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(9, 10))
	s := harness.NewSite(t)
	s.AddTestModules()
	source := s.Start(noPrefetch)
	l, front := newLyingFront(t, source.URL)
	c := newCopy(s, front)
	c.fill(source, []module.Version{s.AddRandom(r, "example.com/early")}, r)
	p := c.start()
	c.waitFollowStatus(p, "end of the feed", func(st feed.Status) bool { return st.Behind == 0 && st.Entries == 1 })
	l.away.Store(true)
	l.srv.CloseClientConnections()
	c.fill(source, []module.Version{s.AddRandom(r, "example.com/late")}, r)
	c.waitFollowStatus(p, "failure", func(st feed.Status) bool { return st.State == feed.StateFailing })
	c.WantStatus(p, "/readyz", 200) // it serves its stored modules
	l.away.Store(false)
	c.waitFollowStatus(p, "end of the feed", func(st feed.Status) bool { return st.State == feed.StateFollowing && st.Behind == 0 && st.Entries >= 2 })
	c.wantSameContent(source, p)
	c.MustStop(p)
	if out, err := c.runOnce("--private", "example.com/*"); err != nil || !strings.Contains(out, "complete through") {
		t.Errorf("follow --once of what is here: %v\n%s", err, out)
	}
}

// A version that the source lists but forbids, for example without credentials, counts as missing.
// It does not count as unwanted.
func TestFollowForbiddingSource(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(11, 12))
	s := harness.NewSite(t)
	s.AddTestModules()
	source := s.Start(noPrefetch)
	l, front := newLyingFront(t, source.URL)
	c := newCopy(s, front)
	m := s.AddRandom(r, "example.com/mine")
	c.WantStatus(source, harness.ArtifactPath(m, artifact.Zip), 200)
	forbidden := harness.ArtifactPath(m, artifact.Zip)
	l.forbids.Store(&forbidden)
	out, err := c.runOnce()
	if code(err) != 1 || !strings.Contains(out, "1 unavailable") || !strings.Contains(out, "not for you") {
		t.Errorf("follow --once: %v\n%s", err, out)
	}
	l.forbids.Store(nil)
	if out, err = c.runOnce(); err != nil {
		t.Errorf("follow --once of what is handed over now: %v\n%s", err, out)
	}
}

func TestFollowFlags(t *testing.T) {
	s := harness.NewSite(t)
	for args, want := range map[string]string{
		"follow":                            "missing argument",
		"follow http://a.example --offline": "--follow and --offline",
		"follow http://a.example --follow-limit 1KB":                             "at least 64KiB",
		"follow http://a.example --follow-parallel 0":                            "want 1 to 256",
		"follow http://a.example --once --bootstrap-expect 3 --join 127.0.0.1:1": "--once is for a mirror of one node",
		"follow nonsense://x":                                                    "must be an https://",
	} {
		cmd := exec.CommandContext(t.Context(), s.Bin, append(strings.Fields(args), "--data-dir", t.TempDir(), "--listen", "127.0.0.1:0")...)
		cmd.Env = s.Env()
		out, err := cmd.CombinedOutput()
		if code(err) != 2 || !strings.Contains(string(out), want) {
			t.Errorf("%s: %v %s, want %q", args, err, out, want)
		}
	}
}

// A cluster of three follows a growing mirror, and its leader is killed repeatedly. Each new
// leader resumes. Only one node follows at a time, and all three end with every version.
func TestClusterFollows(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(11, 12))
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	source := s.Site.Start(noPrefetch)
	c := &copyOf{Site: s.Site}
	s.Source = []string{"--follow", source.URL, "--sumdb", s.DB.Key()}
	count := 0
	grow := func() {
		var ms []module.Version
		for range 10 {
			count++
			ms = append(ms, s.AddRandom(r, fmt.Sprintf("example.com/c%d", count)))
		}
		c.fill(source, ms, r)
	}
	grow()
	s.StartNodes()
	s.WaitVoters(3)
	for range 3 {
		grow()
		lead := s.WaitLeader()
		lead.Kill()
		grow()
		s.StartNodes(lead)
		s.WaitVoters(3)
	}
	want := c.entries(source)
	for _, n := range s.Nodes {
		s.WaitFor("all of the feed at "+n.Name, func() bool { return slices.Equal(c.entries(n.Process), want) },
			n.Output)
		c.wantSameContent(source, n.Process)
	}

	var following []string
	s.WaitFor("exactly one following node", func() bool {
		following = nil
		for _, n := range s.Nodes {
			st := c.followStatus(n.Process)
			if st.State == feed.StateWaiting {
				continue
			}

			following = append(following, n.Name)
			if st.Refused+st.Failed > 0 {
				t.Fatalf("%s: %+v", n.Name, st)
			}
		}
		return len(following) == 1
	}, func() string { return fmt.Sprint("following: ", following) })

	// A waiting node has stored the progress that the following node claimed, and resumes there.
	cursor := func(n *harness.Node) string {
		b, _ := os.ReadFile(filepath.Join(n.Dir, feed.StateName))
		var st struct{ Since string }
		_ = json.Unmarshal(b, &st) // there may be none yet
		return st.Since
	}
	lead := s.WaitLeader()
	for _, n := range s.Nodes {
		s.WaitFor("cursor of "+lead.Name+" at "+n.Name, func() bool { return cursor(n) != "" && cursor(n) == cursor(lead) }, n.Output)
	}
	through, before := c.followStatus(lead.Process).Through, map[string]int{}
	for _, n := range s.Nodes {
		before[n.Name] = c.followStatus(n.Process).Entries
	}
	lead.Kill()
	var next *harness.Node
	s.WaitFor("another node that follows", func() bool {
		for _, n := range s.Alive() {
			if st := c.followStatus(n.Process); st.State == feed.StateFollowing && st.Behind == 0 {
				next = n
				return true
			}
		}
		return false
	}, lead.Output)
	st := c.followStatus(next.Process)
	if again := st.Entries - before[next.Name]; again > 1 || st.Through.Before(through) {
		t.Errorf("%s looks at %d entries again, of %d; complete through %v, and before through %v", next.Name, again, len(want), st.Through, through)
	}
	t.Logf("%s looks at %d entries again, of %d", next.Name, st.Entries-before[next.Name], len(want))
}

// A follower with --once can supply an isolated network. An import host makes a
// copy, which is carried inside. A mirror is created from it, and follows later copies.
func TestImportIntoAnAirGap(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(13, 14))
	s := harness.NewSite(t)
	s.AddTestModules()
	source := s.Start(noPrefetch)
	c := newCopy(s, source.URL)
	medium := filepath.Join(t.TempDir(), "medium")
	command := func(args ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), s.Bin, args...)
		cmd.Env = s.Env()
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
	}
	carry := func(to string) {
		t.Helper()
		if out, err := c.runOnce(); err != nil {
			t.Fatalf("follow --once: %v\n%s", err, out)
		}
		command("backup", medium, "--data-dir", filepath.Join(c.dir, "data"), "--keep", "3")
		command("restore", medium, "--data-dir", to, "--sumdb", s.DB.Key())
	}
	grow := func(name string) {
		t.Helper()
		for i := range 5 {
			c.fill(source, []module.Version{s.AddRandom(r, fmt.Sprintf("example.com/%s%d", name, i))}, r)
		}
	}
	grow("first")
	inner := newCopy(s, "") // where it finds the mirror of the medium later
	carry(filepath.Join(inner.dir, "data"))
	grow("second")
	outside := harness.NewSite(t)
	carry(outside.Data)
	want := c.entries(source)
	source.Kill()
	s.Upstream.Close() // from here on, the upstream is unreachable

	p, err := harness.StartProcess(s.Bin, outside.Dir, filepath.Join(outside.Dir, "medium.log"), s.Env(), []string{"--offline", "--data-dir", outside.Data, "--drain-delay", "0s", "--sumdb", s.DB.Key()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	inner.source = p.URL
	q := inner.start()
	inner.waitFollowStatus(q, "end of the feed", func(st feed.Status) bool {
		return st.Behind == 0 && st.Refused+st.Failed == 0
	})
	if got := inner.entries(q); !slices.Equal(got, want) {
		t.Errorf("inside there is\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	inner.wantSameContent(p, q)
	inner.WantResponse(q, "/sumdb/"+harness.DatabaseName+"/lookup/example.com/second0@v1.0.0", 200, "example.com/second0 v1.0.0 h1:")
}
