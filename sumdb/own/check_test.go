package own

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func withoutKey(c *Config) { c.Keys = nil }

// checks requires that CheckKeys refuses key for this reason, or accepts it if the reason is "".
func (c *testCluster) checks(key *Key, reason string) {
	t := c.w.t
	t.Helper()
	err := c.db.CheckKeys(t.Context(), []*Key{key}, nil)
	if (err == nil) != (reason == "") || err != nil && !strings.Contains(err.Error(), reason) {
		t.Errorf("CheckKeys(%s) = %v, want %q", key.Name, err, reason)
	}
}

func TestCheckOfNewKeys(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c := w.newCluster().run(withoutOption).wantVerified(0)
		create := func(name, cluster string) *Key {
			key, err := CreateKey(name, filepath.Join(t.TempDir(), "key"), cluster)
			check(t, err)
			return key
		}

		c.checks(c.key, "")
		c.checks(create(name, ""), "the cluster knows this name by the key "+c.key.Verifier)
		c.checks(create("next.example", c.node.Cluster()), "")
		c.checks(create("next.example", strings.Repeat("A", 26)), "belongs to cluster AAAA")

		unused := create("next.example", "")
		c.checks(unused, "")
		if owner, err := unused.owner(); owner != "" || err != nil {
			t.Errorf("after the check, the key belongs to %q (%v)", owner, err)
		}
		time.Sleep(newKeyAge + time.Second)
		c.checks(unused, "not created within the last day")
	})
}

func TestCheckOfRetiredKey(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c := w.newCluster().run(withoutOption).wantVerified(0)
		check(t, c.Retire(t.Context(), name, "test"))

		moved := *c.key
		moved.File += ".moved"
		check(t, os.Link(c.key.File, moved.File))
		c.checks(&moved, "") // the node has it already

		c.restart(withoutOption, withoutKey).checks(c.key, "its name is retired")
	})
}

func TestCheckAfterRestore(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		old := w.newCluster()
		beforeKey := old.backUp()
		beforeBucket := old.run(withoutOption).wantVerified(0).backUp()
		withBucket := old.restart().wantVerified(1).backUp()
		old.stop()

		for _, tt := range []struct {
			backup []byte
			reason string // for a node without the bucket
		}{
			{beforeKey, "belongs to cluster"},
			{beforeBucket, "was restored or recovered"},
			{withBucket, "start this node with that --bucket"},
		} {
			c := w.restore(tt.backup)
			c.run(withoutKey).checks(c.key, "")
			c.restart(withoutKey, withoutOption, func(c *Config) { c.Bucket = nil }).checks(c.key, tt.reason)
		}
	})
}
