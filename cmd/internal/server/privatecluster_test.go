package server

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/store/upkeep"
)

// servePrivate has a node serve the private modules below corp.example.
func servePrivate(n *simNode) {
	n.private = privateOf("[{match: corp.example, read: anyone, upstream: \"http://" + simUpstream + "\"}, " + simUploadEntry + "]")
}

// A cluster fetches a private version once, whichever nodes get the requests. It asks no checksum
// database. It then serves the version without its source, also after the loss of a node.
func TestPrivateInCluster(t *testing.T) {
	inZones(t, 1, servePrivate, func(z *zones) {
		mv := z.source.up.Add("corp.example/secret@v1.0.0\n-- go.mod --\nmodule corp.example/secret\n-- secret.go --\npackage secret\n")
		z.source.countPaths()
		var wg sync.WaitGroup
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			wg.Go(func() { z.all("abc", harness.ArtifactPath(mv, k)) })
		}
		wg.Wait()
		z.all("abc", "/corp.example/secret/@v/list")
		for path, n := range z.source.countPaths() {
			if n != 1 || strings.Contains(path, "/sumdb/") && strings.Contains(path, "corp.example") {
				t.Errorf("%d questions for %s", n, path)
			}
		}
		z.awaitAll()
		man, err := z.nodes[1].serving().n.replica.Catalog.Manifest(t.Context(), mv)
		if err != nil || !man.Record.IsOwn() || man.Record.TreeSize == 0 || man.Info.IsZero() || !man.IsHeld() {
			t.Errorf("committed: %+v, %v", man, err)
		}
		z.source.set(func() { z.source.down = true })
		z.nodes[0].fail(true)
		for _, path := range []string{harness.ArtifactPath(mv, artifact.Info), harness.ArtifactPath(mv, artifact.Mod), harness.ArtifactPath(mv, artifact.Zip), "/corp.example/secret/@v/list", "/corp.example/secret/@latest"} {
			z.all("bc", path)
		}
	})
}

// Without a quorum, new private versions are not served. A source may also refuse the credentials
// of one node.
func TestPrivateInTrouble(t *testing.T) {
	inZones(t, 1, func(n *simNode) {
		servePrivate(n)
		n.sim.loss = config.LossPassThrough
	}, func(z *zones) {
		add := func(name string) module.Version {
			return z.source.up.Add("corp.example/" + name + "@v1.0.0\n-- go.mod --\nmodule corp.example/" + name + "\n-- a.go --\npackage a\n")
		}
		expired := z.nodes[0].ip
		z.source.set(func() { z.source.portal[expired] = 401 })
		for _, name := range []string{"a", "b", "c", "d", "e", "f"} { // that node owns some of these
			z.all("bc", harness.ArtifactPath(add(name), artifact.Mod))
		}
		z.source.set(func() { clear(z.source.portal) })
		lost := add("lost")
		z.nodes[0].fail(true)
		z.nodes[1].fail(true)
		if a, _ := z.nodes[2].serving().ask(harness.ArtifactPath(lost, artifact.Zip)); a.status != 503 || a.header.Get("Modmirror-Committed") != "" {
			t.Errorf("without a majority: %d %v", a.status, a.header)
		}
		z.nodes[0].start()
		z.awaits("the version comes in with a majority", func() bool {
			a, _ := z.nodes[2].serving().ask(harness.ArtifactPath(lost, artifact.Zip))
			return a.status == 200 && a.header.Get("Modmirror-Committed") == ""
		})
	})
}

// A node that lacks a private entry, as during a rollout, tells no client that the module exists.
func TestPrivateOnNodeWithoutEntry(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 1, func(n *simNode) {
		if n.name != "c1" {
			servePrivate(n)
		}
	}, func(z *zones) {
		add := func(path string) module.Version {
			return z.source.up.Add(path + "@v1.0.0\n-- go.mod --\nmodule " + path + "\n-- a.go --\npackage a\n")
		}
		mv := add("corp.example/secret")
		public := z.add("m", 1, 100)[0]
		z.get(z.nodes[0], harness.ArtifactPath(mv, artifact.Zip))
		z.get(z.nodes[0], harness.ArtifactPath(public, artifact.Zip))
		c1 := z.nodes[2].serving()
		z.awaits("the node hears of both", func() bool {
			_, err1 := c1.n.replica.Catalog.Manifest(t.Context(), mv)
			_, err2 := c1.n.replica.Catalog.Manifest(t.Context(), public)
			return err1 == nil && err2 == nil
		})
		z.sleep(2 * time.Minute) // it tries to pull the blobs
		told := func(path string) string {
			a, ok := c1.ask(path)
			if !ok {
				t.Errorf("GET %s has no answer", path)
			}
			body, _, _ := strings.Cut(string(a.body), "request id")
			return fmt.Sprintf("%d %s", a.status, body)
		}
		for _, path := range []string{"/", "/index", "/search?q=corp", "/search?q=secret", "/status", "/metrics", "/readyz"} {
			if s := told(path); strings.Contains(s, "corp.example") || !strings.HasPrefix(s, "200") {
				t.Errorf("GET %s: %s", path, s)
			}
		}
		for _, path := range []string{"/modules/corp.example/%s", "/prove/corp.example/%s@v1.0.0"} {
			got, want := told(fmt.Sprintf(path, "secret")), told(fmt.Sprintf(path, "absent"))
			if strings.ReplaceAll(got, "secret", "absent") != want {
				t.Errorf("GET "+path+": %s; of a module that does not exist: %s", "secret", got, want)
			}
		}
		if events, _ := c1.n.activity.Events(); strings.Contains(fmt.Sprint(events), "corp.example") {
			t.Errorf("events: %v", events)
		}
		if s := told("/index"); !strings.Contains(s, public.Path) {
			t.Errorf("the feed lacks the public module: %s", s)
		}
	})
}

// The status reports damaged blobs, but does not name their private modules.
func TestStatusOfDamagedPrivateModule(t *testing.T) {
	inZones(t, 1, servePrivate, func(z *zones) {
		mv := z.source.up.Add("corp.example/secret@v1.0.0\n-- go.mod --\nmodule corp.example/secret\n-- a.go --\npackage a\n")
		z.get(z.nodes[0], harness.ArtifactPath(mv, artifact.Zip))
		z.awaitAll()
		z.source.set(func() { z.source.down = true })
		z.nodes[1].fail(true)
		z.nodes[2].fail(true)
		a1 := z.nodes[0].serving()
		man, err := a1.n.replica.Catalog.Manifest(t.Context(), mv)
		if err != nil {
			t.Fatal(err)
		}
		if _, ok, err := z.nodes[0].disk.rot(z.nodes[0].data); err != nil || !ok {
			t.Fatalf("no blob is damaged: %v", err)
		}
		if _, err := a1.n.upkeep.syncer.Condemn(t.Context(), man.Zip.Digest, upkeep.ByScrub, errors.New("rotten")); err != nil {
			t.Fatal(err)
		}
		z.awaits("it is known which module is damaged", func() bool {
			h := a1.n.upkeep.syncer.Health()
			return len(h.List) == 1 && h.List[0].Module == mv.Path && h.List[0].Error != ""
		})
		if a, _ := a1.ask("/status"); !strings.Contains(string(a.body), man.Zip.Digest.String()) || strings.Contains(string(a.body), mv.Path) {
			t.Errorf("the status has no damaged blob, or names its module: %s", a.body)
		}
	})
}

// One node owns all modules and versions of a repository, so only that node has the clone. The
// cluster is simulated, because on a busy machine a slow node would give up its ownership.
func TestOneOwnerOfRepository(t *testing.T) {
	inZones(t, 1, func(n *simNode) { n.private = privateOf(`[{match: corp.example/*, git: "file:///none/{path}"}]`) }, func(z *zones) {
		owners := map[string]bool{}
		for _, n := range z.nodes {
			for i := range 20 {
				if len(n.serving().n.cluster.Owners.Of(fmt.Sprintf("corp.example/app/m%d@v1.%[1]d.0", i)).Ahead) == 0 {
					owners[n.name] = true
				}
			}
		}
		if len(owners) != 1 {
			t.Errorf("owners: %v, want one", owners)
		}
	})
}
