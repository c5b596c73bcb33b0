package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/upkeep"
)

const (
	forgedPath  = "/example.com/forged/@v/v1.0.0.zip"
	genuinePath = "/example.com/m0/@v/v1.0.0.zip"
)

// forge commits the zip of m0 (refs[0] of fill) as that of another module, with made-up acks.
func (c *cluster) forge(zip artifact.Ref) artifact.Manifest {
	c.t.Helper()
	return c.forgeAs("example.com/forged@v1.0.0\n-- go.mod --\nmodule example.com/forged\n", artifact.Manifest{Zip: zip})
}

// forgeAs has the cluster commit the blobs of parts as those of the module version of archive.
func (c *cluster) forgeAs(archive string, parts artifact.Manifest) artifact.Manifest {
	c.t.Helper()
	mv := c.up.Add(archive)
	zip, mod := c.up.Sums(mv)
	c.sums.Set(mv, zip, mod)
	man, err := artifact.NewManifest(mv, c.sums.Records()[mv])
	if err != nil {
		c.t.Fatal(err)
	}
	man.Mod, man.Zip = parts.Mod, parts.Zip
	c.set(func() {
		p := artifact.Publication{Manifest: man}
		if err := c.agreed.Merge(p); err != nil {
			c.t.Error(err)
		}
		c.commit(c.nodes[0], entry{manifest: &p})
	})
	return man
}

// isRefused fails unless the node refuses the forged zip, with the reason, and serves the genuine
// one.
func (n *node) isRefused() {
	n.t.Helper()
	n.want(forgedPath, 403, "example.com/m0@v1.0.0/")
	n.want("/cached-only"+forgedPath, 403, "the cluster has committed")
	n.servesGenuine()
}

// servesGenuine fails unless the node serves the zip for its real module, also from the disk.
func (n *node) servesGenuine() {
	n.t.Helper()
	n.want(genuinePath, 200, "PK")
	man, err := n.index.Manifest(n.t.Context(), module.Version{Path: "example.com/m0", Version: "v1.0.0"})
	if err != nil {
		n.t.Fatal(err)
	}
	f, err := n.fetcher.OpenZip(n.t.Context(), man)
	if err != nil {
		n.t.Fatal(err)
	}
	_ = f.Close()
}

func (n *node) alarms() (sum float64) {
	for _, reason := range []string{gate.FailSum, gate.FailContent, gate.FailPeer, gate.FailConflict} {
		sum += n.metric("verification_failures_total", reason)
	}
	return sum
}

// A verified zip is committed for another module. For that module it counts as missing and is
// never served. For its real module it is served and repaired. This also holds after a restart,
// with or without a syncer.
func TestForgedCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		ref := c.fill(1)[0]
		n := c.nodes[1]
		stop := n.follow()
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 })
		man := c.forge(ref)
		n.wantProgress(func(p upkeep.Progress) bool { return p.Looked == 2 && p.Missing == 1 && p.Watermark == 1 })
		n.isRefused()
		if got := n.alarms(); got != 1 {
			t.Errorf("%v alarms", got)
		}
		if err := n.Admit(t.Context(), man, artifact.Zip, ref, strings.NewReader("not read"), "a liar"); !gate.IsForged(err) {
			t.Errorf("an ack for it: %v", err)
		}

		n.lose(ref) // a forged blob can still be restored after its loss
		n.want(forgedPath, 403, "the cluster has committed")
		n.servesGenuine()

		// Wait for the first repair, or it could heal the second damage too.
		time.Sleep(pullRetry)
		n.wantProgress(func(p upkeep.Progress) bool { return p.Missing == 1 && n.Health().Healed == 1 })
		n.spoil("flip", ref)
		n.store.ForgetVerified(ref.Digest)
		if _, err := n.OpenBlob(t.Context(), ref); !errors.Is(err, fs.ErrNotExist) { // it reports the damage
			t.Errorf("a peer gets the damaged blob: %v", err)
		}
		n.wantProgress(func(p upkeep.Progress) bool { return p.Missing == 1 && n.Health().Healed == 2 })
		n.servesGenuine()
		stop()

		n.boot()
		n.isRefused()
		defer n.follow()()
		n.wantProgress(func(p upkeep.Progress) bool { return p.Looked == 2 && p.Missing == 1 && p.Watermark == 1 })
		n.isRefused()
		for _, r := range c.up.Requests() {
			if strings.Contains(r.Path, "forged") {
				t.Errorf("the upstream was asked for %s", r.Path)
			}
		}
	})
}

// A forgery that an earlier release has accepted is found by the scrub, or by a client's request.
func TestForgedBeforeTheWatermark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, by := range []string{"scrub", "client"} {
			c := newCluster(t, 3)
			ref := c.fill(1)[0]
			n := c.nodes[1]
			n.want(genuinePath, 200, "PK")
			c.forge(ref)
			if err := os.WriteFile(filepath.Join(n.dir, cursorFile), []byte(`{"next":2}`), 0o600); err != nil {
				t.Fatal(err)
			}
			stop := n.scrubbing()
			n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 2 && p.Missing == 0 })
			if by == "scrub" {
				n.scrubAll()
			} else {
				n.isRefused()
			}
			n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 && p.Missing == 1 })
			n.isRefused()
			if got := n.alarms(); got != 1 {
				t.Errorf("found by a %s: %v alarms", by, got)
			}
			stop()
		}
	})
}

// A node that lacks the blob stores it for its real module only, in bulk or not. It does not pull
// it again for the forged version.
func TestForgedCommitOfMissingBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, bulk := range []bool{false, true} {
			c, net, refs := newBulkCluster(t, 20)
			net.mu.Lock()
			net.unknown = !bulk
			net.mu.Unlock()
			c.forge(refs[0])
			n := c.nodes[2]
			stop := n.follow()
			n.wantProgress(func(p upkeep.Progress) bool { return p.Looked == 21 && p.Missing == 1 && p.Watermark == 20 })
			n.whole(refs)
			n.isRefused()
			stop()
			asked := c.fetches(2, 0) + c.fetches(2, 1)
			n.isRefused()
			if again := c.fetches(2, 0) + c.fetches(2, 1); again != asked {
				t.Errorf("in bulk %v: asked for %d times after it was refused", bulk, again-asked)
			}
		}
	})
}

// A node that does not have the real version checks the whole blob from its peer. It refuses the
// forgery, and remembers that.
func TestForgedCommitOnANodeWithout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.set(func() { c.down[2] = true })
		ref := c.fill(1)[0]
		c.set(func() { c.down[2] = false })
		c.forge(ref)
		n := c.nodes[2]
		n.want(forgedPath, 403, "the cluster has committed")
		asked := c.fetches(2, 0) + c.fetches(2, 1)
		n.want(forgedPath, 403, "the cluster has committed")
		if again := c.fetches(2, 0) + c.fetches(2, 1); again != asked {
			t.Errorf("asked for %d times after it was refused", again-asked)
		}
		n.want(genuinePath, 200, "PK")
	})
}

// Two versions may share one large go.mod, but only if both records have its sum.
func TestForgedGoMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		large := "-- .mod --\nmodule example.com/large\n// " + strings.Repeat("x", artifact.MaxInline) + "\n"
		c := newCluster(t, 3)
		var mod artifact.Ref
		for i := range 2 {
			mv := c.up.Add(fmt.Sprintf("example.com/large@v1.0.%d\n%s", i, large))
			zip, sum := c.up.Sums(mv)
			c.sums.Set(mv, zip, sum)
			mod = artifact.RefOf(c.up.Artifact(mv, artifact.Mod))
			for _, n := range c.nodes {
				n.want(fmt.Sprintf("/example.com/large/@v/v1.0.%d.mod", i), 200, "module example.com/large")
			}
		}
		c.forgeAs("example.com/forged@v1.0.0\n-- go.mod --\nmodule example.com/forged\n", artifact.Manifest{Mod: mod})
		for _, n := range c.nodes {
			n.want("/example.com/forged/@v/v1.0.0.mod", 403, "the cluster has committed")
			n.want("/example.com/large/@v/v1.0.0.mod", 200, "module example.com/large")
		}
	})
}

// An empty zip is the same for all modules. It is served for those whose record has its sum.
func TestForgedEmptyZip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		n := c.nodes[0]
		empty := append([]byte("PK\x05\x06"), make([]byte, 18)...)
		ref := n.orphan(empty)
		sums, err := artifact.CheckZip(t.Context(), openBytes(t, empty), ref.Size, module.Version{Path: "example.com/empty", Version: "v1.0.0"})
		if err != nil {
			t.Fatal(err)
		}
		g, err := gate.New(gate.Config{Store: n.store, Reporter: n.parts.Events, Forged: func(artifact.Manifest, artifact.Kind) {}})
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range []struct {
			sum string
			err error
		}{{sums.H1, nil}, {"h1:" + strings.Repeat("A", 43) + "=", artifact.ErrVerification}} {
			man := artifact.Manifest{Module: module.Version{Path: "example.com/empty", Version: "v1.0.0"}, ZipSum: want.sum, Zip: ref}
			if err := g.CheckGenuine(t.Context(), man, artifact.Zip); !errors.Is(err, want.err) {
				t.Errorf("with the sum %s: %v", want.sum, err)
			}
		}
	})
}

func openBytes(t *testing.T, b []byte) *os.File {
	t.Helper()
	name := filepath.Join(t.TempDir(), "zip")
	if err := os.WriteFile(name, b, 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}

// A zip with a flipped bit in an entry's name is repaired, and does not count as forged.
func TestRottenNameIsNotForged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		ref := c.fill(1)[0]
		n := c.nodes[1]
		n.want(genuinePath, 200, "PK")
		synctest.Wait() // a prefetch may still read the zip

		name := filepath.Join(n.dir, "blobs", "sha256", ref.Digest.String()[:2], ref.Digest.String())
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		fi, err := os.Stat(name)
		if err != nil {
			t.Fatal(err)
		}
		b = bytes.Clone(b)
		b[32] ^= 1
		if err := errors.Join(os.WriteFile(name, b, 0o600), os.Chtimes(name, time.Time{}, fi.ModTime())); err != nil {
			t.Fatal(err)
		}
		man, err := n.index.Manifest(t.Context(), module.Version{Path: "example.com/m0", Version: "v1.0.0"})
		if err != nil {
			t.Fatal(err)
		}
		f, err := n.fetcher.OpenZip(context.Background(), man)
		if err != nil || errors.Is(err, fs.ErrNotExist) {
			t.Fatalf("OpenZip = %v", err)
		}
		if h := n.Health(); h.Healed != 1 {
			t.Errorf("the blob was not repaired as a damaged one: %+v", h)
		}
		_ = f.Close()
		if err := n.store.Verify(t.Context(), ref); err != nil {
			t.Error(err)
		}
	})
}
