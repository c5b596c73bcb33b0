package fetch_test

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/gate"
)

func TestImportIntoCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewPrivateCluster(t)
		c.Up.Down(true)
		im := fetch.NewImporter(c.Nodes[0].Parts.Fetcher, c.Nodes[0].Traffic.Answered)
		if err := im.ImportOne(t.Context(), fetch.Upload{Offer: rig.OfferOf(c.Up, rig.HelloV, mirrortest.HonestZip(rig.HelloV))}); !errors.Is(err, artifact.ErrVerification) {
			t.Errorf("Import of another zip = %v, want a refusal", err)
		}
		for _, n := range c.Nodes {
			n.NothingStored()
			if lines := n.ErrorsLogged(); lines != nil {
				t.Errorf("node %d raised an alarm: %s", n.ID, lines)
			}
		}
		for _, mv := range []module.Version{rig.HelloV, rig.SecretV} {
			zip := c.Up.Artifact(mv, artifact.Zip)
			if err := im.ImportOne(t.Context(), fetch.Upload{Offer: rig.OfferOf(c.Up, mv, zip)}); err != nil {
				t.Fatal(err)
			}
			if ref := artifact.RefOf(zip); !c.Nodes[1].Store.Has(ref) && !c.Nodes[2].Store.Has(ref) {
				t.Errorf("%s is not on a quorum", mv)
			}
			for k := artifact.Info; k <= artifact.Zip; k++ {
				c.Nodes[2].Want(artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: k, CachedOnly: true}.Path(), 200, "")
			}
		}
	})
}

func TestImportIntoOfflineMirror(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, func(c *rig.Setup) { c.Upstream, c.Checksums = nil, nil })
		if err := fetch.NewImporter(g.Parts.Fetcher, g.Traffic.Answered).Prepare(t.Context(), rig.HelloV); !errors.Is(err, artifact.ErrPolicy) {
			t.Errorf("Prepare = %v, want a refusal", err)
		}
	})
}

func TestFetchTagForgetsAbsence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, rig.Served)
		g.Want(rig.SecretPath+"v1.0.0.zip", 404, "")
		g.Up.Add(rig.Secret)
		if err := fetch.NewImporter(g.Parts.Fetcher, g.Traffic.Answered).FetchTag(t.Context(), rig.SecretV); err != nil {
			t.Fatal(err)
		}
		g.Want(artifact.CachedOnlyPrefix+rig.SecretPath+"v1.0.0.zip", 200, "")
	})
}

func TestBadVersionOfBatchFailsAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewPrivateCluster(t)
		good := []module.Version{rig.HelloV, rig.SecretV}
		uploads := []fetch.Upload{{Offer: rig.OfferOf(c.Up, rig.HelloV, mirrortest.HonestZip(rig.HelloV))}}
		for _, mv := range good {
			uploads = append(uploads, fetch.Upload{Offer: rig.OfferOf(c.Up, mv, c.Up.Artifact(mv, artifact.Zip))})
		}

		errs := fetch.NewImporter(c.Nodes[0].Parts.Fetcher, c.Nodes[0].Traffic.Answered).ImportBatch(t.Context(), uploads, 2)
		if !errors.Is(errs[0], artifact.ErrVerification) || errors.Join(errs[1:]...) != nil {
			t.Fatalf("ImportBatch = %v, want a refusal of the first version only", errs)
		}
		for _, mv := range good {
			if ref := artifact.RefOf(c.Up.Artifact(mv, artifact.Zip)); !c.Nodes[1].Store.Has(ref) && !c.Nodes[2].Store.Has(ref) {
				t.Errorf("%s is not on a quorum", mv)
			}
			c.Nodes[2].Want(artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Zip, CachedOnly: true}.Path(), 200, "")
		}
	})
}

func TestNewRuleHoldsForVersionThatIsBeingUploaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		offer := rig.OfferOf(g.Up, rig.HelloV, g.Up.Artifact(rig.HelloV, artifact.Zip))
		zip := offer.Zip
		body, sender := io.Pipe()
		offer.Zip = body
		go func() {
			synctest.Wait() // the import has passed the rules, and waits for the zip
			g.Apply("rules: [{deny: example.com}]")
			_, err := io.Copy(sender, zip)
			sender.CloseWithError(err)
		}()

		err := fetch.NewImporter(g.Parts.Fetcher, g.Traffic.Answered).ImportOne(t.Context(), fetch.Upload{Offer: offer})
		if !errors.As(err, new(*artifact.PolicyError)) {
			t.Errorf("ImportOne = %v, want a refusal by the rule", err)
		}
	})
}

func TestNewRuleHoldsForVersionThatWaitsInBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		first := fetch.Upload{Offer: rig.OfferOf(g.Up, rig.HelloV, g.Up.Artifact(rig.HelloV, artifact.Zip))}
		second := fetch.Upload{Offer: gate.Offer{Module: rig.HelloV}, Prove: func(context.Context) (artifact.Record, error) {
			g.Apply("rules: [{deny: example.com}]")
			return artifact.Record{}, artifact.ErrUnrecorded
		}}

		errs := fetch.NewImporter(g.Parts.Fetcher, g.Traffic.Answered).ImportBatch(t.Context(), []fetch.Upload{first, second}, 1)
		if !errors.As(errs[0], new(*artifact.PolicyError)) {
			t.Errorf("ImportBatch = %v, want a refusal by the rule", errs)
		}
	})
}
