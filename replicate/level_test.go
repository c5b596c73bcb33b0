package replicate

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/catalog"
)

// The number of sentinels is part of the format: older nodes reject an answer with more.
func TestSentinelsAreThoseOfLevelOne(t *testing.T) {
	t.Parallel()
	if len(sentinels) != 13 {
		t.Errorf("there are %d sentinels; more than 13 need a feature level", len(sentinels))
	}
}

// A single node has the newest level when Open returns, whether it registers or not.
func TestSingleNodeRaisesTheLevel(t *testing.T) {
	t.Parallel()
	n := openNode(t, Config{Dir: t.TempDir()})
	defer n.Close()
	if l, err := n.Levels.Level(t.Context()); err != nil || l.Now != catalog.NewestLevel || len(l.Waits) > 0 {
		t.Errorf("Level = %+v, %v", l, err)
	}
	if err := n.Proposer.Audit(t.Context(), someAudit()); err != nil {
		t.Error(err)
	}
}

func TestOlderNodeKeepsTheClusterOnS3(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := &cluster{t: t, net: newNetwork(t)}
		c.config = func(i int, conf *Config) { conf.level = []int{22, 22, catalog.NewestLevel}[i] }
		c.grow(3)
		time.Sleep(time.Minute) // simulated time, in which the level rises as far as it can

		b := c.nodes[2].Bucket
		for address, want := range map[string]bool{"s3://name": false, "gs://name": true, "azblob://acme/name": true} {
			err := b.Supported(address)
			isRefused := err != nil && strings.Contains(err.Error(), "upgrade every node")
			if isRefused != want {
				t.Errorf("Supported(%s) = %v, want a refusal: %v", address, err, want)
			}
		}
	})
}

// A cluster raises its level when the last node supports it. Until then, commands that need it are
// refused with the reason, and an old node may return. Afterwards it may not.
func TestClusterRaisesTheLevel(t *testing.T) {
	simulate(t, func(t *testing.T) {
		level := []int{1, 1, 1}
		c := &cluster{t: t, net: newNetwork(t)}
		c.config = func(i int, conf *Config) { conf.level = level[i] }
		c.grow(3)
		level[0], level[1] = 4, 4
		for i := range 2 {
			c.close(i)
			c.open(i)
			c.registered(i)
		}
		err := c.nodes[0].Proposer.Audit(t.Context(), someAudit()) // any node may lead
		if !errors.Is(err, artifact.ErrUnavailable) || !strings.Contains(err.Error(), "needs feature level 4 of the cluster, which is at 1") ||
			!strings.Contains(err.Error(), "node2 (test) supports level 1") ||
			!strings.Contains(err.Error(), "modmirror cluster remove") {
			t.Errorf("Audit = %v", err)
		}
		if err := c.nodes[2].Catalog.Check(c.nodes[2].Registration.Self()); err != nil {
			t.Errorf("the old node: %v", err)
		}
		c.close(2)
		level[2] = 4
		if err := c.open(2).Proposer.Audit(t.Context(), someAudit()); err != nil {
			t.Errorf("a command did not wait for the level: %v", err)
		}
		for i, n := range c.nodes {
			poll.WaitFor(t, "level 4", func() bool { l, err := n.Levels.Level(context.Background()); return err == nil && l.Now == 4 })
			if err := n.Catalog.Check(catalog.Peer{ID: "ID", Name: "x", Role: catalog.RoleVoter, Boot: "B", Starts: 1}); !errors.Is(err, catalog.ErrTooOld) {
				t.Errorf("node %d lets an old node in: %v", i, err)
			}
		}
		if err := c.nodes[2].Proposer.Audit(t.Context(), someAudit()); err != nil {
			t.Error(err)
		}
		c.close(2)
		level[2] = 1
		c.nodes[2] = c.open(2)
		poll.WaitFor(t, "refusal", func() bool { return c.nodes[2].core.refusal.err() != nil })
		if err := c.nodes[2].core.refusal.err(); !strings.Contains(err.Error(), "supports level 1, and the cluster is at level 4") {
			t.Errorf("it is refused for %v", err)
		}
	})
}

// A new cluster is at level 1 for a moment, which must not be mistaken for an unfinished upgrade.
func TestSignInWaitsForTheLevel(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n, _ := restartAheadOfLeader(t)
		now := time.Now().UTC().Truncate(time.Second)
		session := catalog.Token{Kind: catalog.Session, Owner: catalog.OwnerOf("ann"), Created: now, Expires: now.Add(time.Hour),
			Read: []string{"example.com"}, Publish: []string{"example.com"}, Claims: `{"groups":["dev"]}`}
		_, session.Hash = catalog.NewSessionSecret()

		if err := n.Tokens.Issue(t.Context(), catalog.IssueCommand{Token: session, Began: now}); err != nil {
			t.Fatal(err)
		}

		stored, err := n.Catalog.OwnedTokens(t.Context(), session.Owner)
		if err != nil || len(stored) != 1 || len(stored[0].Publish) != 1 || stored[0].Claims != session.Claims {
			t.Errorf("stored %+v, %v; want one session with its permission to publish and its claims", stored, err)
		}
	})
}

func TestAwaitLevelIsBounded(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for rising, want := range map[bool]time.Duration{false: 0, true: levelWait} {
			begin := time.Now()
			l, err := AwaitLevel(t.Context(), 5, func(context.Context) (Level, error) { return Level{Now: 4, Rising: rising}, nil })
			if got := time.Since(begin); l.Now != 4 || err != nil || got != want {
				t.Errorf("AwaitLevel = %+v, %v after %v, want it after %v", l, err, got, want)
			}
		}
	})
}
