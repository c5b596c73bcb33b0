package replicate

import (
	"errors"
	"sync"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/catalog"
	"modmirror/replicate/replicatetest"
)

// publishOwn publishes a private module through node i.
func (c *cluster) publishOwn(i int, version, gomod string) (man artifact.Manifest, err error) {
	p := replicatetest.Private(c.t, "corp.example.com/p", version, gomod)
	poll.WaitFor(c.t, "published "+version, func() bool {
		p.Acks = c.acks(p)
		man, err = c.nodes[i].Publisher.ProposeManifest(c.t.Context(), p)
		return !errors.Is(err, artifact.ErrUnavailable)
	})
	return man, err
}

// If several nodes publish a private version at once, the first decides its sums. A recovered
// cluster begins a new log, and still proves the records of the old one.
func TestOwnLogInCluster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		for _, n := range c.nodes {
			poll.WaitFor(t, "the level", func() bool { l, err := n.Levels.Level(t.Context()); return err == nil && l.Now == l.Newest })
		}
		const one, other = "module corp.example.com/p\n", "module corp.example.com/p // moved\n"
		var all [3]artifact.Manifest
		var errs [3]error
		var wg sync.WaitGroup
		for i := range c.nodes {
			wg.Go(func() { all[i], errs[i] = c.publishOwn(i, "v1.0.0", []string{one, one, other}[i]) })
		}
		wg.Wait()
		c.same()
		roots := map[catalog.OwnLog]bool{}
		for _, n := range c.nodes {
			if st, err := n.Status(t.Context()); err != nil || st.OwnLog == nil {
				t.Errorf("Status = %+v, %v", st, err)
			} else {
				roots[*st.OwnLog] = true
			}
		}
		if len(roots) != 1 {
			t.Errorf("the nodes say of the log %+v", roots)
		}
		lost := 0
		for i, man := range all {
			if errors.Is(errs[i], artifact.ErrConflict) {
				lost++
			} else if errs[i] != nil {
				t.Errorf("node %d: %v", i, errs[i])
			}
			if r := man.Record; r.Database != artifact.OwnLog+c.nodes[0].Cluster() || r.ID != 0 || r.TreeSize != 1 || man.ModSum != all[0].ModSum {
				t.Errorf("node %d: %+v", i, man)
			}
			if err := c.nodes[i].Catalog.Proven(t.Context(), man); err != nil {
				t.Errorf("node %d: Proven = %v", i, err)
			}
		}
		if lost != 1 && lost != 2 {
			t.Errorf("%d of 3 nodes hear that others were first: %v", lost, errs)
		}
		for i := range c.nodes {
			c.close(i)
		}
		old, now := recoverIn(t, c.dirs[1])
		checkSays(t, c.dirs[1], "")
		n := c.open(1)
		if err := n.Catalog.Proven(t.Context(), all[0]); err != nil {
			t.Errorf("after the recovery: %v", err)
		}
		next, err := c.publishOwn(1, "v1.1.0", one)
		if err != nil || next.Record.Database != artifact.OwnLog+now || next.Record.ID != 1 || old == now {
			t.Errorf("after the recovery: %+v, %v", next, err)
		}
	})
}

// A private publication fails at once while some nodes are not upgraded.
func TestOwnLogNeedsAllNodes(t *testing.T) {
	t.Parallel()
	n := openNode(t, Config{Dir: t.TempDir(), level: 4})
	defer n.Close()
	p := replicatetest.Private(t, "corp.example.com/p", "v1.0.0", "module corp.example.com/p\n")
	if _, err := n.Publisher.ProposeManifest(t.Context(), p); !errors.Is(err, artifact.ErrUnavailable) || errors.Is(err, artifact.ErrVerification) {
		t.Errorf("Publish = %v", err)
	}
}
