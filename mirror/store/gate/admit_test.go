package gate_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/guard"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/gate"
)

// quarantined returns the reasons in a node's quarantine.
func quarantined(g *rig.Rig) (reasons string) {
	g.T.Helper()
	q, err := g.Store.Quarantined()
	if err != nil {
		g.T.Fatal(err)
	}
	for _, one := range q {
		reasons += one.Reason + "\n"
	}
	return reasons
}

// A blob from a peer is stored once if it matches the record. Clients do not get it before its
// commit.
func TestAdmit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 1)
		n, man, zip := c.Nodes[0], c.ManifestOf(rig.HelloV), c.Up.Artifact(rig.HelloV, artifact.Zip)
		ref := artifact.RefOf(zip)
		if err := n.Admit(t.Context(), man, artifact.Zip, ref, bytes.NewReader(zip), "node9"); err != nil {
			t.Fatal(err)
		}
		if err := n.Store.Verify(t.Context(), ref); err != nil {
			t.Error(err)
		}
		if !n.Index.Empty() {
			t.Error("something is published")
		}
		if err := n.Admit(t.Context(), man, artifact.Zip, ref, iotest.ErrReader(errors.New("read")), "node9"); err != nil {
			t.Errorf("again: %v, want nothing to be read", err)
		}
		if got := n.Metric("peer_bytes_total"); got != float64(len(zip)) {
			t.Errorf("%v bytes counted, want %d", got, len(zip))
		}
	})
}

// A go.mod that is too large to travel in the log is a blob like a zip.
func TestAdmitLargeMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 1)
		mod := "module example.com/large\n" + strings.Repeat("// much to say\n", 5000)
		mv := c.Up.Add("example.com/large@v1.0.0\n-- go.mod --\n" + mod + "-- a.go --\npackage a\n")
		zipSum, modSum := c.Up.Sums(mv)
		c.Sums.Set(mv, zipSum, modSum)
		n, man := c.Nodes[0], c.ManifestOf(mv)
		if err := n.Admit(t.Context(), man, artifact.Mod, artifact.RefOf([]byte(mod)), strings.NewReader(mod), "node9"); err != nil {
			t.Fatal(err)
		}
		other := strings.Replace(mod, "much", "more", 1)
		err := n.Admit(t.Context(), man, artifact.Mod, artifact.RefOf([]byte(other)), strings.NewReader(other), "node9")
		if !errors.Is(err, artifact.ErrVerification) {
			t.Errorf("other bytes: %v", err)
		}
	})
}

// Wrong bytes from a peer are refused, and the alarm names the peer. Only the evidence is stored.
func TestAdmitLies(t *testing.T) {
	evil := func(files map[string]string) []byte { return mirrortest.Zip(rig.HelloV, files) }
	for name, lie := range map[string]struct {
		change  func(c *rig.Cluster, man *artifact.Manifest, k *artifact.Kind, ref *artifact.Ref, body *[]byte)
		kept    bool // its bytes are in quarantine
		refusal error
		says    string
	}{
		"wrong bytes": {func(_ *rig.Cluster, _ *artifact.Manifest, _ *artifact.Kind, _ *artifact.Ref, body *[]byte) {
			*body = bytes.Clone(*body)
			(*body)[40] ^= 1
		}, true, artifact.ErrVerification, "not sha256:"},
		"more bytes": {func(_ *rig.Cluster, _ *artifact.Manifest, _ *artifact.Kind, _ *artifact.Ref, body *[]byte) {
			*body = append(bytes.Clone(*body), 'x')
		}, true, artifact.ErrVerification, "not sha256:"},
		"another zip under its own digest": {func(_ *rig.Cluster, _ *artifact.Manifest, _ *artifact.Kind, ref *artifact.Ref, body *[]byte) {
			*body = evil(map[string]string{"go.mod": "module example.com/hello\n", "hello.go": "package evil\n"})
			*ref = artifact.RefOf(*body)
		}, true, artifact.ErrVerification, "checksum mismatch"},
		"no zip under its own digest": {func(_ *rig.Cluster, _ *artifact.Manifest, _ *artifact.Kind, ref *artifact.Ref, body *[]byte) {
			*body = []byte("PK\x03\x04 no zip")
			*ref = artifact.RefOf(*body)
		}, true, artifact.ErrVerification, "not a module zip"},
		"sums that the record does not have": {func(_ *rig.Cluster, man *artifact.Manifest, _ *artifact.Kind, ref *artifact.Ref, body *[]byte) {
			*body = evil(map[string]string{"go.mod": "module example.com/hello\n"})
			*ref, man.ZipSum = artifact.RefOf(*body), mirrortest.ZipSum(*body)
		}, false, artifact.ErrVerification, "manifest"},
		"a record that is in no tree": {func(_ *rig.Cluster, man *artifact.Manifest, _ *artifact.Kind, ref *artifact.Ref, body *[]byte) {
			*body = evil(map[string]string{"go.mod": "module example.com/hello\n"})
			*ref = artifact.RefOf(*body)
			man.Record.Text = bytes.ReplaceAll(man.Record.Text, []byte(man.ZipSum), []byte(mirrortest.ZipSum(*body)))
			man.ZipSum = mirrortest.ZipSum(*body)
		}, false, artifact.ErrVerification, "not in the tree"},
		"the record of another module": {func(c *rig.Cluster, man *artifact.Manifest, _ *artifact.Kind, _ *artifact.Ref, _ *[]byte) {
			other := c.Up.Add("example.com/other@v1.0.0\n-- go.mod --\nmodule example.com/other\n")
			c.Sums.Set(other, man.ZipSum, man.ModSum)
			man.Record = c.ManifestOf(other).Record
		}, false, artifact.ErrVerification, "lacks the line"},
		"an info": {func(_ *rig.Cluster, _ *artifact.Manifest, k *artifact.Kind, _ *artifact.Ref, _ *[]byte) {
			*k = artifact.Info
		}, false, artifact.ErrVerification, "is not a blob"},
		"a small go.mod": {func(_ *rig.Cluster, _ *artifact.Manifest, k *artifact.Kind, _ *artifact.Ref, _ *[]byte) {
			*k = artifact.Mod
		}, false, artifact.ErrVerification, "is not a blob"},
		"more than there can be": {func(_ *rig.Cluster, _ *artifact.Manifest, _ *artifact.Kind, ref *artifact.Ref, _ *[]byte) {
			ref.Size = artifact.MaxZip + 1
		}, false, artifact.ErrVerification, "is not a blob"},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			c := rig.NewCluster(t, 1)
			n, man, k, zip := c.Nodes[0], c.ManifestOf(rig.HelloV), artifact.Zip, c.Up.Artifact(rig.HelloV, artifact.Zip)
			ref := artifact.RefOf(zip)
			lie.change(c, &man, &k, &ref, &zip)
			err := n.Admit(t.Context(), man, k, ref, bytes.NewReader(zip), "node9")
			if !errors.Is(err, lie.refusal) || !strings.Contains(err.Error(), "peer node9") || !strings.Contains(err.Error(), lie.says) {
				t.Errorf("Admit = %v", err)
			}
			n.NothingStored()
			if got := quarantined(n.Rig); strings.Contains(got, "peer node9") != lie.kept {
				t.Errorf("quarantine: %q", got)
			}
			if got := n.Metric("verification_failures_total", "peer"); got != 1 {
				t.Errorf("%v failures counted", got)
			}
			if logs := n.Logs.String(); !strings.Contains(logs, "level=ERROR") || !strings.Contains(logs, "source=node9") {
				t.Errorf("no evidence in the log:\n%s", logs)
			}
		})
	}
}

// An outage during Admit is no refusal. It leaves no file, and the peer may try again.
func TestAdmitOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 1)
		n, man, zip := c.Nodes[0], c.ManifestOf(rig.HelloV), c.Up.Artifact(rig.HelloV, artifact.Zip)
		ref := artifact.RefOf(zip)
		admit := func(body io.Reader) error { return n.Admit(t.Context(), man, artifact.Zip, ref, body, "node9") }
		expect := func(what string, err error) {
			t.Helper()
			if !errors.Is(err, artifact.ErrUnavailable) || artifact.IsBadData(err) || artifact.IsAbsent(err) {
				t.Errorf("%s: %v", what, err)
			}
			n.NothingStored()
			if got := quarantined(n.Rig); got != "" {
				t.Errorf("%s: quarantine %q", what, got)
			}
			if got := n.Metric("verification_failures_total"); got != 0 {
				t.Errorf("%s: %v failures counted", what, got)
			}
		}
		expect("truncated", admit(bytes.NewReader(zip[:len(zip)-1])))
		expect("broken off", admit(io.MultiReader(bytes.NewReader(zip[:10]), iotest.ErrReader(io.ErrUnexpectedEOF))))
		c.Set(func() { n.Heads = false })
		expect("the head is not here yet", admit(bytes.NewReader(zip)))
		c.Set(func() { n.Heads = true })
		if err := admit(bytes.NewReader(zip)); err != nil {
			t.Errorf("then: %v", err)
		}
	})
}

// This node's catalog decides: different sums are a conflict, and different bytes with the same
// sums are stale.
func TestAdmitAgainstCatalog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 1)
		n := c.Nodes[0]
		n.Want(rig.HelloPath+"v1.0.0.zip", 200, "")
		man := c.ManifestOf(rig.HelloV)
		again := mirrortest.Repack(c.Up.Artifact(rig.HelloV, artifact.Zip))
		err := n.Admit(t.Context(), man, artifact.Zip, artifact.RefOf(again), bytes.NewReader(again), "node9")
		if !errors.Is(err, artifact.ErrStale) || artifact.IsBadData(err) {
			t.Errorf("other bytes of the same sum: %v", err)
		}
		evil := mirrortest.Zip(rig.HelloV, map[string]string{"go.mod": "module example.com/hello\n"})
		c.Sums.Set(rig.HelloV, mirrortest.ZipSum(evil), man.ModSum)
		err = n.Admit(t.Context(), c.ManifestOf(rig.HelloV), artifact.Zip, artifact.RefOf(evil), bytes.NewReader(evil), "node9")
		if !errors.Is(err, artifact.ErrConflict) {
			t.Errorf("other sums: %v", err)
		}
		// If the catalog has the record, the check needs no tree head.
		n.Lose(n.ZipRef())
		c.Set(func() { n.Heads = false })
		zip := c.Up.Artifact(rig.HelloV, artifact.Zip)
		if err := n.Admit(t.Context(), man, artifact.Zip, n.ZipRef(), bytes.NewReader(zip), "node9"); err != nil {
			t.Errorf("what is committed: %v", err)
		}
	})
}

// Admit gives up on a peer that hangs, and does not count that as wrong bytes.
func TestAdmitHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 1)
		n, man := c.Nodes[0], c.ManifestOf(rig.HelloV)
		body, end := io.Pipe()
		defer end.Close()
		start := time.Now()
		err := n.Admit(t.Context(), man, artifact.Zip, artifact.Ref{Size: 100}, body, "node9")
		if took := time.Since(start); took != gate.TransferStall || !errors.Is(err, artifact.ErrUnavailable) || artifact.IsBadData(err) {
			t.Errorf("%v after %v", err, took)
		}
		n.NothingStored()
	})
}

// An error keeps its class and text on the way to a peer.
func TestErrorsTravel(t *testing.T) {
	for _, err := range []error{
		artifact.NotExist("no such version"), artifact.BadRequest("what"), guard.ErrPrivate, &flight.WaitError{Wait: time.Second},
		fmt.Errorf("sum: %w", artifact.ErrVerification), fmt.Errorf("sum: %w", artifact.ErrConflict), fmt.Errorf("html: %w", artifact.ErrMalformed),
		fmt.Errorf("down: %w", artifact.ErrUnavailable), fmt.Errorf("rot: %w", artifact.ErrDamaged), fmt.Errorf("late: %w", artifact.ErrStale),
		fmt.Errorf("alone: %w", artifact.ErrNoQuorum), context.Canceled,
		fmt.Errorf("both: %w: %w", artifact.ErrUnavailable, artifact.NotExist("x")),
	} {
		got := rig.Travel(err)
		if mirror.StatusOf(got) != mirror.StatusOf(err) || got.Error() != err.Error() || errors.Is(got, artifact.ErrNoQuorum) != errors.Is(err, artifact.ErrNoQuorum) ||
			artifact.IsBadData(got) != artifact.IsBadData(err) {
			t.Errorf("%v (%d) becomes %v (%d)", err, mirror.StatusOf(err), got, mirror.StatusOf(got))
		}
	}
	silent := fmt.Errorf("no answer: %w: %w", artifact.ErrUnavailable, context.DeadlineExceeded)
	for range 2 { // the error passes through two nodes
		if silent = rig.Travel(silent); !errors.Is(silent, artifact.ErrUnavailable) || mirror.StatusOf(silent) != 504 {
			t.Errorf("an upstream that is silent becomes %v (%d)", silent, mirror.StatusOf(silent))
		}
	}
	for err, status := range map[error]int{&strange{artifact.ErrPolicy}: 403, &strange{artifact.ErrMalformed}: 502} {
		for range 2 {
			if err = rig.Travel(err); !artifact.IsNodeSpecific(err) || mirror.StatusOf(err) != status {
				t.Errorf("what an upstream answers one node becomes %v (%d)", err, mirror.StatusOf(err))
			}
		}
		if err := rig.Travel(fmt.Errorf("%w: %w", err, artifact.ErrVerification)); artifact.IsNodeSpecific(err) {
			t.Errorf("a failed check may be one node's: %v", err)
		}
	}
	if errors.Is(rig.Travel(&flight.WaitError{Wait: time.Second}), artifact.ErrUnavailable) {
		t.Error("a node that is late looks like a silent upstream")
	}
	if got := rig.Travel(errors.New("a bug")); artifact.IsAbsent(got) || mirror.StatusOf(got) < 500 {
		t.Errorf("an unclassified error becomes %d", mirror.StatusOf(got))
	}
	if got := artifact.ClassError("of next year", "x"); mirror.StatusOf(got) != 503 {
		t.Errorf("an unknown class becomes %d", mirror.StatusOf(got))
	}
	if class, text := artifact.ErrorClass(errors.New(strings.Repeat("x", 1<<20))); class != "internal" || len(text) > 4<<10 {
		t.Errorf("%s of %d bytes", class, len(text))
	}
}

// strange is an upstream's answer that may concern only one node.
type strange struct{ error }

func (s *strange) IsNodeSpecific() bool { return true }
func (s *strange) Unwrap() error        { return s.error }

// A stored zip of one module gets no ack as the zip of another.
func TestAdmitBytesOfAnotherModule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		refs := c.Fill(1)
		n := c.Nodes[1]
		if n.Store.Verify(t.Context(), refs[0]) != nil { // only a quorum has the blob for certain
			n = c.Nodes[2]
		}
		if err := n.Store.Verify(t.Context(), refs[0]); err != nil {
			t.Fatal("the test needs a node that has them: ", err)
		}
		mv := c.Up.Add("example.com/other@v1.0.0\n-- go.mod --\nmodule example.com/other\n")
		zip, mod := c.Up.Sums(mv)
		c.Sums.Set(mv, zip, mod)
		man, err := artifact.NewManifest(mv, c.Sums.Records()[mv])
		if err != nil {
			t.Fatal(err)
		}
		if err := n.Admit(t.Context(), man, artifact.Zip, refs[0], strings.NewReader("not read"), "a liar"); !errors.Is(err, artifact.ErrVerification) {
			t.Errorf("Admit = %v", err)
		}
		if err := n.Store.Verify(t.Context(), refs[0]); err != nil {
			t.Error("what they are of has lost them: ", err)
		}
	})
}
