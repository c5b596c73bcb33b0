package mirror

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/gate"
	"modmirror/mirror/mirrortest"
)

func offerOf(up *mirrortest.Upstream, mv module.Version, zip []byte) gate.Offer {
	return gate.Offer{Module: mv, Info: up.Artifact(mv, artifact.Info), Mod: up.Artifact(mv, artifact.Mod), Zip: bytes.NewReader(zip), ZipSize: int64(len(zip))}
}

func TestImportIntoCluster(t *testing.T) {
	t.Parallel()
	c := newPrivateCluster(t)
	c.up.Down(true)
	im := NewImporter(c.nodes[0].Mirror)
	if err := im.Import(t.Context(), offerOf(c.up, helloV, mirrortest.HonestZip(helloV))); !errors.Is(err, artifact.ErrRefused) {
		t.Errorf("Import of another zip = %v, want a refusal", err)
	}
	for _, n := range c.nodes {
		n.nothingStored()
		if lines := n.errorsLogged(); lines != nil {
			t.Errorf("node %d raised an alarm: %s", n.id, lines)
		}
	}
	for _, mv := range []module.Version{helloV, secretV} {
		zip := c.up.Artifact(mv, artifact.Zip)
		if err := im.Import(t.Context(), offerOf(c.up, mv, zip)); err != nil {
			t.Fatal(err)
		}
		if ref := artifact.RefOf(zip); !c.nodes[1].store.Has(ref) && !c.nodes[2].store.Has(ref) {
			t.Errorf("%s is not on a quorum", mv)
		}
		for k := artifact.Info; k <= artifact.Zip; k++ {
			c.nodes[2].want(Request{Op: artifact.OpArtifact, Module: mv, Kind: k, CachedOnly: true}.Path(), 200, "")
		}
	}
}

func TestImportIntoOfflineMirror(t *testing.T) {
	t.Parallel()
	g := newRig(t, func(c *Config) { c.Upstream, c.Checksums = nil, nil })
	if err := NewImporter(g.Mirror).Prepare(t.Context(), helloV); !errors.Is(err, artifact.ErrPolicy) {
		t.Errorf("Prepare = %v, want a refusal", err)
	}
}

func TestImportYieldsToClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		counts, err := newMetrics(nil)
		if err != nil {
			t.Fatal(err)
		}
		im := NewImporter(&Mirror{metrics: counts})
		for c, want := range map[class]time.Duration{classPage: 0, classMod: importQuiet, classSumDB: importQuiet} {
			start := time.Now()
			counts.observe(c, outcomeHit, 200, 0, 0)
			for range 1000 {
				im.yield(t.Context())
			}
			if got := time.Since(start); got != want {
				t.Errorf("after one %s request, imports paused for %v, want %v", c, got, want)
			}
		}
		for requests, want := range map[uint64]time.Duration{1: importPause, busyRequests: maxImportPauses * importPause} {
			took, start := make(chan time.Duration, 1), time.Now()
			counts.answered.Add(1)
			go func() {
				im.yield(t.Context())
				took <- time.Since(start)
			}()
			for len(took) == 0 {
				counts.answered.Add(requests)
				<-time.After(importPause / 4)
			}
			if got := <-took; got != want {
				t.Errorf("with %d requests in a pause, an import paused for %v, want %v", 4*requests, got, want)
			}
		}
	})
}

func TestFetchTagForgetsAbsence(t *testing.T) {
	t.Parallel()
	g := newRig(t, served)
	g.want(secretPath+"v1.0.0.zip", 404, "")
	g.up.Add(secret)
	if err := NewImporter(g.Mirror).FetchTag(t.Context(), secretV); err != nil {
		t.Fatal(err)
	}
	g.want(cachedOnly+secretPath+"v1.0.0.zip", 200, "")
}
