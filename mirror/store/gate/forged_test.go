package gate_test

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
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/upkeep"
)

const (
	forgedPath  = "/example.com/forged/@v/v1.0.0.zip"
	genuinePath = "/example.com/m0/@v/v1.0.0.zip"
)

// forge commits the zip of m0 (refs[0] of fill) as that of another module, with made-up acks.
func forge(c *rig.Cluster, zip artifact.Ref) artifact.Manifest {
	c.T.Helper()
	return forgeAs(c, "example.com/forged@v1.0.0\n-- go.mod --\nmodule example.com/forged\n", artifact.Manifest{Zip: zip})
}

// forgeAs has the cluster commit the blobs of parts as those of the module version of archive.
func forgeAs(c *rig.Cluster, archive string, parts artifact.Manifest) artifact.Manifest {
	c.T.Helper()
	mv := c.Up.Add(archive)
	zip, mod := c.Up.Sums(mv)
	c.Sums.Set(mv, zip, mod)
	man, err := artifact.NewManifest(mv, c.Sums.Records()[mv])
	if err != nil {
		c.T.Fatal(err)
	}
	man.Mod, man.Zip = parts.Mod, parts.Zip
	c.Set(func() {
		p := artifact.Publication{Manifest: man}
		if err := c.Agreed.Merge(p); err != nil {
			c.T.Error(err)
		}
		c.Commit(c.Nodes[0], rig.Entry{Manifest: &p})
	})
	return man
}

// isRefused fails unless the node refuses the forged zip, with the reason, and serves the genuine
// one.
func isRefused(n *rig.Node) {
	n.T.Helper()
	n.Want(forgedPath, 403, "example.com/m0@v1.0.0/")
	n.Want("/cached-only"+forgedPath, 403, "the cluster has committed")
	servesGenuine(n)
}

// servesGenuine fails unless the node serves the zip for its real module, also from the disk.
func servesGenuine(n *rig.Node) {
	n.T.Helper()
	n.Want(genuinePath, 200, "PK")
	man, err := n.Index.Manifest(n.T.Context(), module.Version{Path: "example.com/m0", Version: "v1.0.0"})
	if err != nil {
		n.T.Fatal(err)
	}
	f, err := n.Parts.Fetcher.OpenZip(n.T.Context(), man)
	if err != nil {
		n.T.Fatal(err)
	}
	_ = f.Close()
}

// A verified zip is committed for another module. For that module it counts as missing and is
// never served. For its real module it is served and repaired. This also holds after a restart,
// with or without a syncer.
func TestForgedCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		ref := c.Fill(1)[0]
		n := c.Nodes[1]
		stop := n.Follow()
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 })
		man := forge(c, ref)
		n.WantProgress(func(p upkeep.Progress) bool { return p.Looked == 2 && p.Missing == 1 && p.Watermark == 1 })
		isRefused(n)
		if got := n.Alarms(); got != 1 {
			t.Errorf("%v alarms", got)
		}
		if err := n.Admit(t.Context(), man, artifact.Zip, ref, strings.NewReader("not read"), "a liar"); !gate.IsForged(err) {
			t.Errorf("an ack for it: %v", err)
		}

		n.Lose(ref) // a forged blob can still be restored after its loss
		n.Want(forgedPath, 403, "the cluster has committed")
		servesGenuine(n)

		// Wait for the first repair, or it could heal the second damage too.
		time.Sleep(rig.PullRetry)
		n.WantProgress(func(p upkeep.Progress) bool { return p.Missing == 1 && n.Health().Healed == 1 })
		n.Spoil("flip", ref)
		n.Store.ForgetVerified(ref.Digest)
		if _, err := n.OpenBlob(t.Context(), ref); !errors.Is(err, fs.ErrNotExist) { // it reports the damage
			t.Errorf("a peer gets the damaged blob: %v", err)
		}
		n.WantProgress(func(p upkeep.Progress) bool { return p.Missing == 1 && n.Health().Healed == 2 })
		servesGenuine(n)
		stop()

		n.Boot()
		isRefused(n)
		defer n.Follow()()
		n.WantProgress(func(p upkeep.Progress) bool { return p.Looked == 2 && p.Missing == 1 && p.Watermark == 1 })
		isRefused(n)
		for _, r := range c.Up.Requests() {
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
			c := rig.NewCluster(t, 3)
			ref := c.Fill(1)[0]
			n := c.Nodes[1]
			n.Want(genuinePath, 200, "PK")
			forge(c, ref)
			if err := os.WriteFile(filepath.Join(n.Dir, rig.CursorFile), []byte(`{"next":2}`), 0o600); err != nil {
				t.Fatal(err)
			}
			stop := n.Scrubbing()
			n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 2 && p.Missing == 0 })
			if by == "scrub" {
				n.ScrubAll()
			} else {
				isRefused(n)
			}
			n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 && p.Missing == 1 })
			isRefused(n)
			if got := n.Alarms(); got != 1 {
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
			c, net, refs := rig.NewBulkCluster(t, 20)
			net.Mu.Lock()
			net.Unknown = !bulk
			net.Mu.Unlock()
			forge(c, refs[0])
			n := c.Nodes[2]
			stop := n.Follow()
			n.WantProgress(func(p upkeep.Progress) bool { return p.Looked == 21 && p.Missing == 1 && p.Watermark == 20 })
			n.Whole(refs)
			isRefused(n)
			stop()
			asked := c.Fetches(2, 0) + c.Fetches(2, 1)
			isRefused(n)
			if again := c.Fetches(2, 0) + c.Fetches(2, 1); again != asked {
				t.Errorf("in bulk %v: asked for %d times after it was refused", bulk, again-asked)
			}
		}
	})
}

// A node that does not have the real version checks the whole blob from its peer. It refuses the
// forgery, and remembers that.
func TestForgedCommitOnANodeWithout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		c.Set(func() { c.Down[2] = true })
		ref := c.Fill(1)[0]
		c.Set(func() { c.Down[2] = false })
		forge(c, ref)
		n := c.Nodes[2]
		n.Want(forgedPath, 403, "the cluster has committed")
		asked := c.Fetches(2, 0) + c.Fetches(2, 1)
		n.Want(forgedPath, 403, "the cluster has committed")
		if again := c.Fetches(2, 0) + c.Fetches(2, 1); again != asked {
			t.Errorf("asked for %d times after it was refused", again-asked)
		}
		n.Want(genuinePath, 200, "PK")
	})
}

// Two versions may share one large go.mod, but only if both records have its sum.
func TestForgedGoMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		large := "-- .mod --\nmodule example.com/large\n// " + strings.Repeat("x", artifact.MaxInline) + "\n"
		c := rig.NewCluster(t, 3)
		var mod artifact.Ref
		for i := range 2 {
			mv := c.Up.Add(fmt.Sprintf("example.com/large@v1.0.%d\n%s", i, large))
			zip, sum := c.Up.Sums(mv)
			c.Sums.Set(mv, zip, sum)
			mod = artifact.RefOf(c.Up.Artifact(mv, artifact.Mod))
			for _, n := range c.Nodes {
				n.Want(fmt.Sprintf("/example.com/large/@v/v1.0.%d.mod", i), 200, "module example.com/large")
			}
		}
		forgeAs(c, "example.com/forged@v1.0.0\n-- go.mod --\nmodule example.com/forged\n", artifact.Manifest{Mod: mod})
		for _, n := range c.Nodes {
			n.Want("/example.com/forged/@v/v1.0.0.mod", 403, "the cluster has committed")
			n.Want("/example.com/large/@v/v1.0.0.mod", 200, "module example.com/large")
		}
	})
}

// An empty zip is the same for all modules. It is served for those whose record has its sum.
func TestForgedEmptyZip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 1)
		n := c.Nodes[0]
		empty := append([]byte("PK\x05\x06"), make([]byte, 18)...)
		ref := n.Orphan(empty)
		sums, err := artifact.CheckZip(t.Context(), openBytes(t, empty), ref.Size, module.Version{Path: "example.com/empty", Version: "v1.0.0"})
		if err != nil {
			t.Fatal(err)
		}
		g, err := gate.New(gate.Config{Store: n.Store, Reporter: n.Parts.Events, Forged: func(artifact.Manifest, artifact.Kind) {}})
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
		c := rig.NewCluster(t, 3)
		ref := c.Fill(1)[0]
		n := c.Nodes[1]
		n.Want(genuinePath, 200, "PK")
		synctest.Wait() // a prefetch may still read the zip

		name := filepath.Join(n.Dir, "blobs", "sha256", ref.Digest.String()[:2], ref.Digest.String())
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
		man, err := n.Index.Manifest(t.Context(), module.Version{Path: "example.com/m0", Version: "v1.0.0"})
		if err != nil {
			t.Fatal(err)
		}
		f, err := n.Parts.Fetcher.OpenZip(context.Background(), man)
		if err != nil || errors.Is(err, fs.ErrNotExist) {
			t.Fatalf("OpenZip = %v", err)
		}
		if h := n.Health(); h.Healed != 1 {
			t.Errorf("the blob was not repaired as a damaged one: %+v", h)
		}
		_ = f.Close()
		if err := n.Store.Verify(t.Context(), ref); err != nil {
			t.Error(err)
		}
	})
}
