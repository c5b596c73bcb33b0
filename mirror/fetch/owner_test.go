package fetch_test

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

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/upkeep"
)

// Whichever nodes are asked, and however often, the cluster asks the upstream once.
func TestOneFetchInAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		var all sync.WaitGroup
		for i := range 300 {
			all.Go(func() { c.Nodes[i%3].Want(rig.ZipPath, 200, "PK") })
		}
		all.Wait()
		for _, k := range []string{"info", "mod"} {
			for _, n := range c.Nodes {
				n.Want(rig.HelloPath+"v1.0.0."+k, 200, "")
			}
		}
		for k, want := range map[string]int{"info": 1, "mod": 0, "zip": 1} { // the zip has the go.mod
			if got := c.Up.Count(rig.HelloPath + "v1.0.0." + k); got != want {
				t.Errorf("%d requests for the %s, want %d", got, k, want)
			}
		}
	})
}

func TestNewZipComesFromUpstreamIfNoPeerDeliversIt(t *testing.T) {
	for name, tt := range map[string]struct {
		fault  func(c *rig.Cluster)
		status int
	}{
		"the upstream works":          {func(*rig.Cluster) {}, 200},
		"the upstream is down":        {func(c *rig.Cluster) { c.Up.Down(true) }, 503},
		"the upstream has deleted it": {func(c *rig.Cluster) { c.Up.DeleteVersion(rig.HelloV) }, 503},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			c := rig.NewCluster(t, 3)
			c.Spread = func(to int, _ artifact.Manifest) error {
				if to == 2 {
					return artifact.ErrUnavailable
				}
				return nil
			}
			c.Tamper = func(int, io.Reader) io.Reader { return iotest.ErrReader(artifact.ErrUnavailable) }
			c.Before = func(int, artifact.Publication) { tt.fault(c) }

			c.Nodes[2].Want(rig.ZipPath, tt.status, "")
		})
	}
}

// If the owner's fetch fails, the client of another node gets the same status and reason.
func TestOwnersErrors(t *testing.T) {
	for name, f := range map[string]struct {
		fault  func(c *rig.Cluster)
		status int
		says   string
	}{
		"absent":  {func(c *rig.Cluster) { c.Up.DeleteVersion(rig.HelloV) }, 404, ""},
		"refused": {func(c *rig.Cluster) { c.Up.HTML(rig.HelloV, artifact.Zip) }, 403, "not a module zip"},
		"down":    {func(c *rig.Cluster) { c.Up.Down(true) }, 503, ""},
		"late": {func(c *rig.Cluster) {
			c.Up.Stall(rig.HelloV, artifact.Zip, 10)
			c.Nodes[0].Options = []func(*rig.Setup){func(cf *rig.Setup) { cf.ZipBudget = 50 * time.Millisecond }}
			c.Nodes[0].Boot()
		}, 504, "did not respond within"},
		"policy": {func(c *rig.Cluster) {
			c.Nodes[0].Options = []func(*rig.Setup){func(cf *rig.Setup) { cf.Private = private.Refused("example.com/*") }}
			c.Nodes[0].Boot()
		}, 403, "is private"},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			c := rig.NewCluster(t, 3)
			f.fault(c)
			a := c.Nodes[1].Want(rig.ZipPath, f.status, f.says)
			if f.status == 404 && a.Header.Get("Cache-Control") != "no-store" {
				t.Errorf("absence that the owner may have remembered is cached on: %s", a.Header.Get("Cache-Control"))
			}
			c.Nodes[1].NothingStored()
		})
	}
}

// Only the owner caches a "not found". So a new version is found 30s later.
func TestOwnersAbsence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 2)
		path := "/example.com/new/@v/v1.0.0.mod"
		c.Nodes[1].Want(path, 404, "")
		mv := c.Up.Add("example.com/new@v1.0.0\n-- go.mod --\nmodule example.com/new\n")
		zip, mod := c.Up.Sums(mv)
		c.Sums.Set(mv, zip, mod)
		time.Sleep(30*time.Second - 1)
		c.Nodes[1].Want(path, 404, "")
		time.Sleep(time.Nanosecond)
		c.Nodes[1].Want(path, 200, "module")
	})
}

// If the owner dies during a fetch, the next node takes over. The node that was asked is the last
// resort.
func TestOwnerDies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, left := range [][]int{{1, 2}, {2}} {
			c := rig.NewCluster(t, 3)
			c.Enough = len(left) - 1
			c.Nodes[0].Step = func(step string) {
				if step == "download" {
					c.Set(func() {
						for i := range c.Nodes {
							c.Down[i] = i != left[0] && i != left[len(left)-1]
						}
					})
					panic("it dies")
				}
			}
			c.Nodes[2].Want(rig.ZipPath, 200, "PK")
			if len(left) == 2 {
				c.Nodes[1].Want(rig.ZipPath, 200, "PK")
			}
			nothingHere(c.Nodes[0], t)
		}
	})
}

func nothingHere(n *rig.Node, t *testing.T) {
	t.Helper()
	for ref := range n.Store.All() {
		t.Errorf("stored at %s: %v", rig.Name(n.ID), ref)
	}
}

// Two nodes that each consider the other the owner do not wait for each other.
func TestNoLoops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 2)
		c.Owner = func(_ module.Version, asker int) int { return 1 - asker }
		var both sync.WaitGroup
		for i := range 2 {
			both.Go(func() {
				c.Nodes[i].Want(rig.ZipPath, 200, "PK")
				c.Nodes[i].Want(rig.HelloPath+"list", 200, "v1.0.0")
				c.Nodes[i].Want("/example.com/hello/@latest", 200, "v1.0.0")
			})
		}
		both.Wait()
	})
}

// A node whose catalog lags waits for the owner's commit, and serves the committed bytes.
func TestLag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		n := c.Nodes[1]
		c.Set(func() { n.Paused = true })
		done := make(chan string)
		go func() { done <- n.Want(rig.HelloPath+"v1.0.0.mod", 200, "module").Body }()
		synctest.Wait()
		if _, err := c.Nodes[0].Index.Manifest(t.Context(), rig.HelloV); err != nil {
			t.Errorf("the owner has not committed: %v", err)
		}
		select {
		case <-done:
			t.Fatal("answered without the catalog")
		default:
		}
		n.Resume()
		<-done
		if got := c.Up.Count(rig.HelloPath + "v1.0.0.mod"); got != 1 {
			t.Errorf("%d questions to the upstream", got)
		}
	})
}

// Peers may send only requests that a client could send.
func TestBringRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 1, func(cf *rig.Setup) { cf.Private = private.Refused("example.com/private") })
		for mv, status := range map[module.Version]int{
			{Path: "example.com/hello", Version: "master"}:   400,
			{Path: "example.com/hello", Version: ""}:         400,
			{Path: "localhost/hello", Version: "v1.0.0"}:     400,
			{Path: "../../etc/passwd", Version: "v1.0.0"}:    400,
			{Path: "example.com/hello", Version: "v9.0.0"}:   400,
			{Path: "example.com/private", Version: "v1.0.0"}: 403,
		} {
			if _, err := c.Nodes[0].Parts.Fetcher.FetchForPeer(t.Context(), mv, artifact.Mod); mirror.StatusOf(err) != status {
				t.Errorf("FetchForPeer %v: %v", mv, err)
			}
		}
		if _, err := c.Nodes[0].Parts.Fetcher.FetchForPeer(t.Context(), rig.HelloV, 9); mirror.StatusOf(err) != 400 {
			t.Errorf("FetchForPeer of kind 9: %v", err)
		}
		for path, status := range map[string]int{"localhost/hello": 400, "example.com/private": 403, "": 400} {
			if _, err := c.Nodes[0].Parts.Fetcher.QueryForPeer(t.Context(), artifact.OpList, path, ""); mirror.StatusOf(err) != status {
				t.Errorf("QueryForPeer %q: %v", path, err)
			}
		}
		for _, query := range []string{"", "latest", "../x"} {
			if _, err := c.Nodes[0].Parts.Fetcher.QueryForPeer(t.Context(), artifact.OpQuery, "example.com/hello", query); mirror.StatusOf(err) != 400 {
				t.Errorf("QueryForPeer %q: %v", query, err)
			}
		}
		if got := len(c.Up.Requests()); got != 0 {
			t.Errorf("%d questions to the upstream", got)
		}
	})
}

// The cluster asks the upstream once for lists, @latest and queries, and every node gives the same
// answer.
func TestListsAgree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		c.Up.Alias("example.com/hello", "main", "v1.0.0")
		paths := []string{rig.HelloPath + "list", "/example.com/hello/@latest", rig.HelloPath + "main.info"}
		same := func(what string, want string) {
			t.Helper()
			for _, p := range paths {
				for _, n := range c.Nodes {
					if a := n.Request(p); a.Status != 200 || !strings.Contains(a.Body, want) {
						t.Errorf("%s: %s at %s: %d %q", what, p, rig.Name(n.ID), a.Status, a.Body)
					}
				}
			}
		}
		same("first", "v1.0.0")
		for _, p := range paths {
			if got := c.Up.Count(p); got != 1 {
				t.Errorf("%d questions for %s", got, p)
			}
		}
		c.Up.Down(true)
		same("the upstream is gone", "v1.0.0")
	})
}

// A list that changed at one node changes at the others as soon as they apply the log, long before
// their cached answers expire.
func TestListsFollowTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ttls := []time.Duration{time.Nanosecond, time.Hour, time.Hour} // only the owner's list expires
		c := rig.NewCluster(t, 3, func(cf *rig.Setup) { cf.ListTTL, ttls = ttls[0], ttls[1:] })
		for _, n := range c.Nodes {
			n.Want(rig.HelloPath+"list", 200, "v1.0.0\n")
			n.Want("/example.com/hello/@latest", 200, "v1.0.0")
		}
		c.Up.Add("example.com/hello@v1.1.0\n-- go.mod --\nmodule example.com/hello\n")
		time.Sleep(time.Millisecond)
		asked := c.Up.Count(rig.HelloPath + "list")
		for _, n := range c.Nodes {
			n.Want(rig.HelloPath+"list", 200, "v1.0.0\nv1.1.0\n")
			n.Want("/example.com/hello/@latest", 200, "v1.1.0")
		}
		if got := c.Up.Count(rig.HelloPath + "list"); got != asked+1 {
			t.Errorf("%d questions", got-asked)
		}
	})
}

// Cached lists are also updated when a snapshot replaces the whole catalog.
func TestListsOfAnotherCatalog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 2)
		n := c.Nodes[1]
		for range 2 { // the second request is cached, after all changes from the log
			n.Want(rig.HelloPath+"list", 200, "v1.0.0\n")
		}
		now := time.Now().Add(time.Second)
		l := artifact.Listing{Path: rig.HelloV.Path, Versions: []string{"v1.0.0", "v1.2.0"}, Listed: now}
		if err := n.Index.PublishListing(t.Context(), l); err != nil {
			t.Fatal(err)
		}
		n.Parts.Resolver.ListingChanged("")
		n.Want(rig.HelloPath+"list", 200, "v1.0.0\nv1.2.0\n")
	})
}

// An incomplete cluster configuration is refused. Without a catalog of changes, the syncer does
// not run.
func TestClusterConfig(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 1)
		base := rig.Setup{Config: fetchtest.Config{Index: c.Nodes[0].Index, Store: c.Nodes[0].Store}}
		withPeers := base
		withPeers.Peers = &rig.FakePeers{Cluster: c, Self: 0}
		if _, err := rig.Assemble(withPeers); err == nil {
			t.Error("peers without proofs: accepted")
		}

		m, err := rig.Assemble(base)
		if err != nil {
			t.Fatal(err)
		}
		if err := m.Parts.Syncer.Run(t.Context()); err == nil {
			t.Error("follows nothing")
		}
		if p := fmt.Sprint(m.Parts.Syncer.Progress()); p != fmt.Sprint(upkeep.Progress{}) {
			t.Errorf("Progress = %s", p)
		}
	})
}

// A zip is committed after a request has found it missing, and before that request asks the owner.
// The node then pulls the zip from a peer.
func TestCommitOvertakesARequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		late := c.Nodes[2]
		c.Set(func() {
			c.Spread = func(to int, _ artifact.Manifest) error {
				if to == late.ID {
					return artifact.ErrUnavailable
				}
				return nil
			}
		})
		req := artifact.Request{Op: artifact.OpArtifact, Module: rig.HelloV, Kind: artifact.Zip}
		before, err := late.Parts.Fetcher.Lookup(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		c.Nodes[0].Want(req.Path(), 200, "")
		got, err := late.Parts.Fetcher.Get(t.Context(), req, before)
		if err != nil {
			t.Fatal(err)
		}
		got.Close()
		if n := c.Up.Count(req.Path()); n != 1 {
			t.Errorf("the upstream was asked %d times, want once", n)
		}
	})
}
