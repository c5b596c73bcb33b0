package replicate

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/catalog"
	"modmirror/replicate/history"
)

func TestSightingTakesEffectWhileDiskHangs(t *testing.T) {
	hanging, resume := make(chan struct{}), make(chan struct{})
	hangOnce := sync.OnceFunc(func() {
		close(hanging)
		<-resume
	})
	n := openNode(t, Config{Dir: t.TempDir(), BeforeWrite: func(what string) error {
		if what == "save "+historiesName {
			hangOnce()
		}
		return nil
	}})
	release := sync.OnceFunc(func() { close(resume) })
	defer release()

	var writers sync.WaitGroup
	see := func(cluster string) {
		e := history.PeerSeen{Node: history.Node{Address: cluster}, Theirs: history.State{Cluster: cluster}}
		writers.Go(func() { n.Histories.Observe(e) })
	}
	see("first")
	<-hanging
	see("second")
	poll.WaitFor(t, "the node knows of both histories", func() bool { return len(n.Histories.Verdict().Rivals) == 2 })

	release()
	writers.Wait()
	if got, err := SavedRivals(t.Context(), n.config.Dir, n.Catalog.Reader); err != nil || len(got) != 2 {
		t.Errorf("SavedRivals() = %+v, %v, want two", got, err)
	}
}

func TestNodeStartsOnceDamagedOutdatedFileIsDeleted(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, historiesName)
	if err := errors.Join(openNode(t, Config{Dir: dir}).Close(), os.WriteFile(path, []byte("{"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(t.Context(), Config{Dir: dir}); err == nil || !strings.Contains(err.Error(), "delete it") {
		t.Fatalf("Open() = %v, want the advice to delete the file", err)
	}

	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	openNode(t, Config{Dir: dir})
}

func TestOutdatedFileOfReleaseIsRead(t *testing.T) {
	const file = `{"node":%q,"cluster":%q,
		"peer":{"address":"n1:3001","cause":"its cluster was restored","remedy":"reset it",
			"copy":{"cluster":"COPY","founded":"2026-03-04T05:06:07Z","changed":true}},
		"bucket":{"address":"s3://prod","cause":"it has newer commits","remedy":"restore it"},
		"served":[{"from":"2026-03-01T00:00:00Z","to":"2026-03-02T00:00:00Z"}]}`

	dir := t.TempDir()
	n := openNode(t, Config{Dir: dir})
	poll.WaitFor(t, "the cluster has an id", func() bool { return n.Cluster() != "" })
	text := fmt.Sprintf(file, n.ID(), n.Cluster())
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, historiesName), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	h := openNode(t, Config{Dir: dir}).Histories
	rivals := h.Verdict().Rivals
	if len(rivals) != 2 || rivals[1].Cluster != "COPY" || !rivals[1].Incomplete || h.Err() != nil {
		t.Errorf("with a quorum: Rivals = %+v and Err() = %v, want the bucket and the unread COPY, and no error", rivals, h.Err())
	}

	h.Observe(history.Polled{NoQuorum: true})
	if err := h.Err(); err != ErrOutdated {
		t.Errorf("without a quorum: Err() = %v, want %v", err, ErrOutdated)
	}
}

// A new cluster commits at level 1 until its leader raises the level, and may be lost before that.
// Tokens exist from level 5, and their revocations are kept from level 19.
func TestWipedMemberCountsOnlyIfItsLevelMayHideRevocations(t *testing.T) {
	for _, tt := range []struct {
		lostAt, seenAt int // the levels of the old cluster
		want           error
	}{
		{1, 1, nil},
		{1, catalog.NewestLevel, nil},
		{1, 5, ErrOutdated},
		{18, 18, ErrOutdated},
		{5, catalog.NewestLevel, ErrOutdated},
	} {
		t.Run(fmt.Sprintf("lost at %d, seen at %d", tt.lostAt, tt.seenAt), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				level := tt.lostAt
				c := &cluster{t: t, net: newNetwork(t), config: func(_ int, conf *Config) { conf.level = level }}
				c.grow(3)
				for i := range c.nodes {
					c.close(i)
				}
				survivorDir := copyDir(t, c.dirs[0])
				recoverIn(t, survivorDir)

				level = tt.seenAt
				for i := range c.nodes {
					c.open(i)
				}
				poll.WaitFor(t, "the level of the old cluster", func() bool {
					l, err := c.nodes[1].Levels.Level(t.Context())
					return err == nil && l.Now == tt.seenAt
				})

				old, oldErr := c.nodes[1].Histories.Self(t.Context())
				h := openNode(t, Config{Dir: survivorDir}).Histories
				ours, err := h.Self(t.Context())
				if err := errors.Join(oldErr, err); err != nil {
					t.Fatal(err)
				}

				machine := history.Node{Address: "n1"}
				h.Observe(history.Polled{NoQuorum: true}, history.PeerSeen{Node: machine, Ours: ours, Theirs: old})
				if err := h.Err(); err != ErrOutdated {
					t.Fatalf("while the old data runs: Err() = %v, want %v", err, ErrOutdated)
				}

				h.Observe(history.PeerSeen{Node: machine, Ours: ours, Theirs: ours})
				if err := h.Err(); err != tt.want {
					t.Errorf("after the wipe: Err() = %v, want %v; the old state is %+v", err, tt.want, old)
				}
			})
		})
	}
}
