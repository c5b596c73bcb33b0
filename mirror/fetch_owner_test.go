package mirror

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/store/upkeep"
)

// Whichever nodes are asked, and however often, the cluster asks the upstream once.
func TestOneFetchInAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		var all sync.WaitGroup
		for i := range 300 {
			all.Go(func() { c.nodes[i%3].want(zipPath, 200, "PK") })
		}
		all.Wait()
		for _, k := range []string{"info", "mod"} {
			for _, n := range c.nodes {
				n.want(helloPath+"v1.0.0."+k, 200, "")
			}
		}
		for k, want := range map[string]int{"info": 1, "mod": 0, "zip": 1} { // the zip has the go.mod
			if got := c.up.Count(helloPath + "v1.0.0." + k); got != want {
				t.Errorf("%d requests for the %s, want %d", got, k, want)
			}
		}
	})
}

func TestNewZipComesFromUpstreamIfNoPeerDeliversIt(t *testing.T) {
	for name, tt := range map[string]struct {
		fault  func(c *cluster)
		status int
	}{
		"the upstream works":          {func(*cluster) {}, 200},
		"the upstream is down":        {func(c *cluster) { c.up.Down(true) }, 503},
		"the upstream has deleted it": {func(c *cluster) { c.up.DeleteVersion(helloV) }, 503},
	} {
		runInBubble(t, name, func(t *testing.T) {
			c := newCluster(t, 3)
			c.spread = func(to int, _ artifact.Manifest) error {
				if to == 2 {
					return artifact.ErrUnavailable
				}
				return nil
			}
			c.tamper = func(int, io.Reader) io.Reader { return iotest.ErrReader(artifact.ErrUnavailable) }
			c.before = func(int, artifact.Publication) { tt.fault(c) }

			c.nodes[2].want(zipPath, tt.status, "")
		})
	}
}

// If the owner's fetch fails, the client of another node gets the same status and reason.
func TestOwnersErrors(t *testing.T) {
	for name, f := range map[string]struct {
		fault  func(c *cluster)
		status int
		says   string
	}{
		"absent":  {func(c *cluster) { c.up.DeleteVersion(helloV) }, 404, ""},
		"refused": {func(c *cluster) { c.up.HTML(helloV, artifact.Zip) }, 403, "not a module zip"},
		"down":    {func(c *cluster) { c.up.Down(true) }, 503, ""},
		"late": {func(c *cluster) {
			c.up.Stall(helloV, artifact.Zip, 10)
			c.nodes[0].options = []func(*setup){func(cf *setup) { cf.ZipBudget = 50 * time.Millisecond }}
			c.nodes[0].boot()
		}, 504, "did not respond within"},
		"policy": {func(c *cluster) {
			c.nodes[0].options = []func(*setup){func(cf *setup) { cf.Private = private.Refused("example.com/*") }}
			c.nodes[0].boot()
		}, 403, "is private"},
	} {
		runInBubble(t, name, func(t *testing.T) {
			c := newCluster(t, 3)
			f.fault(c)
			a := c.nodes[1].want(zipPath, f.status, f.says)
			if f.status == 404 && a.header.Get("Cache-Control") != "no-store" {
				t.Errorf("absence that the owner may have remembered is cached on: %s", a.header.Get("Cache-Control"))
			}
			c.nodes[1].nothingStored()
		})
	}
}

// Only the owner caches a "not found". So a new version is found 30s later.
func TestOwnersAbsence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		path := "/example.com/new/@v/v1.0.0.mod"
		c.nodes[1].want(path, 404, "")
		mv := c.up.Add("example.com/new@v1.0.0\n-- go.mod --\nmodule example.com/new\n")
		zip, mod := c.up.Sums(mv)
		c.sums.Set(mv, zip, mod)
		time.Sleep(30*time.Second - 1)
		c.nodes[1].want(path, 404, "")
		time.Sleep(time.Nanosecond)
		c.nodes[1].want(path, 200, "module")
	})
}

// If the owner dies during a fetch, the next node takes over. The node that was asked is the last
// resort.
func TestOwnerDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, left := range [][]int{{1, 2}, {2}} {
			c := newCluster(t, 3)
			c.enough = len(left) - 1
			c.nodes[0].step = func(step string) {
				if step == "download" {
					c.set(func() {
						for i := range c.nodes {
							c.down[i] = i != left[0] && i != left[len(left)-1]
						}
					})
					panic("it dies")
				}
			}
			c.nodes[2].want(zipPath, 200, "PK")
			if len(left) == 2 {
				c.nodes[1].want(zipPath, 200, "PK")
			}
			c.nodes[0].nothingHere(t)
		}
	})
}

func (n *node) nothingHere(t *testing.T) {
	t.Helper()
	for ref := range n.store.All() {
		t.Errorf("stored at %s: %v", name(n.id), ref)
	}
}

// Two nodes that each consider the other the owner do not wait for each other.
func TestNoLoops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		c.owner = func(_ module.Version, asker int) int { return 1 - asker }
		var both sync.WaitGroup
		for i := range 2 {
			both.Go(func() {
				c.nodes[i].want(zipPath, 200, "PK")
				c.nodes[i].want(helloPath+"list", 200, "v1.0.0")
				c.nodes[i].want("/example.com/hello/@latest", 200, "v1.0.0")
			})
		}
		both.Wait()
	})
}

// A node whose catalog lags waits for the owner's commit, and serves the committed bytes.
func TestLag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		n := c.nodes[1]
		c.set(func() { n.paused = true })
		done := make(chan string)
		go func() { done <- n.want(helloPath+"v1.0.0.mod", 200, "module").body }()
		synctest.Wait()
		if _, err := c.nodes[0].index.Manifest(t.Context(), helloV); err != nil {
			t.Errorf("the owner has not committed: %v", err)
		}
		select {
		case <-done:
			t.Fatal("answered without the catalog")
		default:
		}
		n.resume()
		<-done
		if got := c.up.Count(helloPath + "v1.0.0.mod"); got != 1 {
			t.Errorf("%d questions to the upstream", got)
		}
	})
}

// Peers may send only requests that a client could send.
func TestBringRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, func(cf *setup) { cf.Private = private.Refused("example.com/private") })
		for mv, status := range map[module.Version]int{
			{Path: "example.com/hello", Version: "master"}:   400,
			{Path: "example.com/hello", Version: ""}:         400,
			{Path: "localhost/hello", Version: "v1.0.0"}:     400,
			{Path: "../../etc/passwd", Version: "v1.0.0"}:    400,
			{Path: "example.com/hello", Version: "v9.0.0"}:   400,
			{Path: "example.com/private", Version: "v1.0.0"}: 403,
		} {
			if _, err := c.nodes[0].fetcher.FetchForPeer(t.Context(), mv, artifact.Mod); StatusOf(err) != status {
				t.Errorf("FetchForPeer %v: %v", mv, err)
			}
		}
		if _, err := c.nodes[0].fetcher.FetchForPeer(t.Context(), helloV, 9); StatusOf(err) != 400 {
			t.Errorf("FetchForPeer of kind 9: %v", err)
		}
		for path, status := range map[string]int{"localhost/hello": 400, "example.com/private": 403, "": 400} {
			if _, err := c.nodes[0].fetcher.QueryForPeer(t.Context(), artifact.OpList, path, ""); StatusOf(err) != status {
				t.Errorf("QueryForPeer %q: %v", path, err)
			}
		}
		for _, query := range []string{"", "latest", "../x"} {
			if _, err := c.nodes[0].fetcher.QueryForPeer(t.Context(), artifact.OpQuery, "example.com/hello", query); StatusOf(err) != 400 {
				t.Errorf("QueryForPeer %q: %v", query, err)
			}
		}
		if got := len(c.up.Requests()); got != 0 {
			t.Errorf("%d questions to the upstream", got)
		}
	})
}

// The cluster asks the upstream once for lists, @latest and queries, and every node gives the same
// answer.
func TestListsAgree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.up.Alias("example.com/hello", "main", "v1.0.0")
		paths := []string{helloPath + "list", "/example.com/hello/@latest", helloPath + "main.info"}
		same := func(what string, want string) {
			t.Helper()
			for _, p := range paths {
				for _, n := range c.nodes {
					if a := n.get(p); a.status != 200 || !strings.Contains(a.body, want) {
						t.Errorf("%s: %s at %s: %d %q", what, p, name(n.id), a.status, a.body)
					}
				}
			}
		}
		same("first", "v1.0.0")
		for _, p := range paths {
			if got := c.up.Count(p); got != 1 {
				t.Errorf("%d questions for %s", got, p)
			}
		}
		c.up.Down(true)
		same("the upstream is gone", "v1.0.0")
	})
}

// A list that changed at one node changes at the others as soon as they apply the log, long before
// their cached answers expire.
func TestListsFollowTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ttls := []time.Duration{time.Nanosecond, time.Hour, time.Hour} // only the owner's list expires
		c := newCluster(t, 3, func(cf *setup) { cf.ListTTL, ttls = ttls[0], ttls[1:] })
		for _, n := range c.nodes {
			n.want(helloPath+"list", 200, "v1.0.0\n")
			n.want("/example.com/hello/@latest", 200, "v1.0.0")
		}
		c.up.Add("example.com/hello@v1.1.0\n-- go.mod --\nmodule example.com/hello\n")
		time.Sleep(time.Millisecond)
		asked := c.up.Count(helloPath + "list")
		for _, n := range c.nodes {
			n.want(helloPath+"list", 200, "v1.0.0\nv1.1.0\n")
			n.want("/example.com/hello/@latest", 200, "v1.1.0")
		}
		if got := c.up.Count(helloPath + "list"); got != asked+1 {
			t.Errorf("%d questions", got-asked)
		}
	})
}

// Cached lists are also updated when a snapshot replaces the whole catalog.
func TestListsOfAnotherCatalog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		n := c.nodes[1]
		for range 2 { // the second request is cached, after all changes from the log
			n.want(helloPath+"list", 200, "v1.0.0\n")
		}
		now := time.Now().Add(time.Second)
		l := artifact.Listing{Path: helloV.Path, Versions: []string{"v1.0.0", "v1.2.0"}, Listed: now}
		if err := n.index.PublishListing(t.Context(), l); err != nil {
			t.Fatal(err)
		}
		n.resolver.ListingChanged("")
		n.want(helloPath+"list", 200, "v1.0.0\nv1.2.0\n")
	})
}

// An incomplete cluster configuration is refused. Without a catalog of changes, the syncer does
// not run.
func TestClusterConfig(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		base := setup{Config: fetchtest.Config{Index: c.nodes[0].index, Store: c.nodes[0].store}}
		withPeers := base
		withPeers.Peers = &fakePeers{c, 0}
		if _, err := assemble(withPeers); err == nil {
			t.Error("peers without proofs: accepted")
		}

		m, err := assemble(base)
		if err != nil {
			t.Fatal(err)
		}
		if err := m.parts.Syncer.Run(t.Context()); err == nil {
			t.Error("follows nothing")
		}
		if p := fmt.Sprint(m.parts.Syncer.Progress()); p != fmt.Sprint(upkeep.Progress{}) {
			t.Errorf("Progress = %s", p)
		}
	})
}

// A zip is committed after a request has found it missing, and before that request asks the owner.
// The node then pulls the zip from a peer.
func TestCommitOvertakesARequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		late := c.nodes[2]
		c.set(func() {
			c.spread = func(to int, _ artifact.Manifest) error {
				if to == late.id {
					return artifact.ErrUnavailable
				}
				return nil
			}
		})
		req := artifact.Request{Op: artifact.OpArtifact, Module: helloV, Kind: artifact.Zip}
		before, err := late.fetcher.Lookup(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		c.nodes[0].want(req.Path(), 200, "")
		got, err := late.fetcher.Get(t.Context(), req, before)
		if err != nil {
			t.Fatal(err)
		}
		got.Close()
		if n := c.up.Count(req.Path()); n != 1 {
			t.Errorf("the upstream was asked %d times, want once", n)
		}
	})
}
