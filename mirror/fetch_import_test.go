package mirror

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/store/gate"
)

func offerOf(up *mirrortest.Upstream, mv module.Version, zip []byte) gate.Offer {
	return gate.Offer{Module: mv, Info: up.Artifact(mv, artifact.Info), Mod: up.Artifact(mv, artifact.Mod), Zip: bytes.NewReader(zip), ZipSize: int64(len(zip))}
}

func TestImportIntoCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPrivateCluster(t)
		c.up.Down(true)
		im := fetch.NewImporter(c.nodes[0].fetcher, c.nodes[0].metrics.Answered)
		if err := im.ImportOne(t.Context(), fetch.Upload{Offer: offerOf(c.up, helloV, mirrortest.HonestZip(helloV))}); !errors.Is(err, artifact.ErrVerification) {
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
			if err := im.ImportOne(t.Context(), fetch.Upload{Offer: offerOf(c.up, mv, zip)}); err != nil {
				t.Fatal(err)
			}
			if ref := artifact.RefOf(zip); !c.nodes[1].store.Has(ref) && !c.nodes[2].store.Has(ref) {
				t.Errorf("%s is not on a quorum", mv)
			}
			for k := artifact.Info; k <= artifact.Zip; k++ {
				c.nodes[2].want(artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: k, CachedOnly: true}.Path(), 200, "")
			}
		}
	})
}

func TestImportIntoOfflineMirror(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, func(c *setup) { c.Upstream, c.Checksums = nil, nil })
		if err := fetch.NewImporter(g.fetcher, g.metrics.Answered).Prepare(t.Context(), helloV); !errors.Is(err, artifact.ErrPolicy) {
			t.Errorf("Prepare = %v, want a refusal", err)
		}
	})
}

func TestFetchTagForgetsAbsence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, served)
		g.want(secretPath+"v1.0.0.zip", 404, "")
		g.up.Add(secret)
		if err := fetch.NewImporter(g.fetcher, g.metrics.Answered).FetchTag(t.Context(), secretV); err != nil {
			t.Fatal(err)
		}
		g.want(artifact.CachedOnlyPrefix+secretPath+"v1.0.0.zip", 200, "")
	})
}

func TestBadVersionOfBatchFailsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPrivateCluster(t)
		good := []module.Version{helloV, secretV}
		uploads := []fetch.Upload{{Offer: offerOf(c.up, helloV, mirrortest.HonestZip(helloV))}}
		for _, mv := range good {
			uploads = append(uploads, fetch.Upload{Offer: offerOf(c.up, mv, c.up.Artifact(mv, artifact.Zip))})
		}

		errs := fetch.NewImporter(c.nodes[0].fetcher, c.nodes[0].metrics.Answered).ImportBatch(t.Context(), uploads, 2)
		if !errors.Is(errs[0], artifact.ErrVerification) || errors.Join(errs[1:]...) != nil {
			t.Fatalf("ImportBatch = %v, want a refusal of the first version only", errs)
		}
		for _, mv := range good {
			if ref := artifact.RefOf(c.up.Artifact(mv, artifact.Zip)); !c.nodes[1].store.Has(ref) && !c.nodes[2].store.Has(ref) {
				t.Errorf("%s is not on a quorum", mv)
			}
			c.nodes[2].want(artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Zip, CachedOnly: true}.Path(), 200, "")
		}
	})
}

func TestNewRuleHoldsForVersionThatIsBeingUploaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t)
		offer := offerOf(g.up, helloV, g.up.Artifact(helloV, artifact.Zip))
		zip := offer.Zip
		body, sender := io.Pipe()
		offer.Zip = body
		go func() {
			synctest.Wait() // the import has passed the rules, and waits for the zip
			g.apply("rules: [{deny: example.com}]")
			_, err := io.Copy(sender, zip)
			sender.CloseWithError(err)
		}()

		err := fetch.NewImporter(g.fetcher, g.metrics.Answered).ImportOne(t.Context(), fetch.Upload{Offer: offer})
		if !errors.As(err, new(*artifact.PolicyError)) {
			t.Errorf("ImportOne = %v, want a refusal by the rule", err)
		}
	})
}

func TestNewRuleHoldsForVersionThatWaitsInBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t)
		first := fetch.Upload{Offer: offerOf(g.up, helloV, g.up.Artifact(helloV, artifact.Zip))}
		second := fetch.Upload{Offer: gate.Offer{Module: helloV}, Prove: func(context.Context) (artifact.Record, error) {
			g.apply("rules: [{deny: example.com}]")
			return artifact.Record{}, artifact.ErrUnrecorded
		}}

		errs := fetch.NewImporter(g.fetcher, g.metrics.Answered).ImportBatch(t.Context(), []fetch.Upload{first, second}, 1)
		if !errors.As(errs[0], new(*artifact.PolicyError)) {
			t.Errorf("ImportBatch = %v, want a refusal by the rule", errs)
		}
	})
}
