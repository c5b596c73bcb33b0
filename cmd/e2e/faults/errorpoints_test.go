//go:build faults

package faults

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/base/disk/fault"
)

// Each disk operation fails once with EIO, on one node of three, during a client's request. That
// node stops all writes and reports the fault. It keeps serving, and exits with an error at
// shutdown. The other nodes continue. After a restart on a healthy disk, the node catches up.
func TestErrorAtEachPoint(t *testing.T) {
	t.Parallel()
	k := newKiller(t, 34, func(fault.Name) {})
	for _, n := range k.Nodes {
		n.Env = append(n.Env, "MODMIRROR_FAULTS_LIMITS=trailing-logs=1,snapshot-threshold=3,snapshot-interval=100000000,bulk-least=2")
	}
	k.begin()
	failed := make(map[fault.Name]bool)
	for _, c := range []killCase{
		{fault.BlobFsync, owner, 1}, {fault.BlobRename, owner, 1}, {fault.BlobDirSync, owner, 1}, {fault.BlobFsync, voter, 1}, {fault.TileFsync, owner, 1},
		{fault.LogStore, voter, 1}, {fault.LogStore, leading, 1}, {fault.VoteStore, voter, 1},
		{fault.SnapshotReceive, away, 1}, {fault.SnapshotFsync, away, 1},
		{fault.BlobRename, away, 1}, {fault.BlobDirSync, away, 1},
	} {
		k.each(fmt.Sprintf("EIO of a %s at %s", c.role, c.point), func() { k.fails(c) })
		failed[c.point] = true
	}
	for _, p := range fault.Points {
		if p.Errors && !failed[p.Name] {
			t.Errorf("nothing failed at %s", p.Name)
		}
	}
	k.waitSettled()
	k.kept()
	k.stopAndFsck()
}

// away is the role of a follower that was down for a while.
const away = "follower that was away"

// fails makes one operation of a node's disk fail.
func (k *killer) fails(c killCase) {
	t := k.T
	t.Helper()
	lead, followers := k.waitLeader()
	a, b := followers[0], followers[1]
	victim, owns, entry := b, a, a
	switch c.role {
	case owner:
		victim, owns, entry = a, a, b
	case leading:
		victim = lead
	case voter:
		entry = lead
	}
	old := k.fresh(nil, 50<<10)
	k.waitServedByAll(old)
	logged := len(victim.Output())
	if c.role == away {
		logged = k.failsOnReturn(c, victim, entry)
	} else {
		k.arm(victim, fmt.Sprintf("%s %d error EIO", c.point, c.hit))
	}
	m := k.fresh(owns, 100<<10)
	if c.point == fault.VoteStore {
		_, _ = k.RunClusterCommand(lead, "transfer", a.Name)
	}
	for _, path := range artifactPaths(m) {
		k.WaitFor(path+" committed through another node", func() bool {
			got, err := k.ask(entry, path)
			return err == nil && got.Code == http.StatusOK && got.Committed
		}, entry.Output)
	}
	k.WaitFor("the error at "+string(c.point), func() bool { return harness.HasLine(victim.Output()[logged:], fmt.Sprintf("fault: %s hit", c.point)) }, victim.Output)
	k.WaitFor("the node to say that it stopped writing", func() bool {
		got, err := k.get200(victim, "/readyz?writes", 10*time.Second)
		return err == nil && got.Code == http.StatusServiceUnavailable
	}, victim.Output)
	k.arm(victim)
	if c.role != away { // a returning node answers only after it has caught up
		for _, path := range artifactPaths(old) {
			if got, err := k.ask(victim, path); err != nil || got.Code != http.StatusOK || !got.Committed {
				t.Errorf("%s of the node whose disk failed: %d %.300s, %v", path, got.Code, got.Body, err)
			}
		}
	}
	if err := victim.Stop(time.Minute); err == nil || victim.Cmd.ProcessState.ExitCode() != 1 {
		t.Errorf("SIGTERM after the error at %s: %v", c.point, err)
	}
	k.back(m, victim)
}

// failsOnReturn keeps the victim down until it needs a snapshot, and makes a disk operation fail
// while it receives that. It returns the length of its log before the return.
func (k *killer) failsOnReturn(c killCase, victim, entry *harness.Node) (logged int) {
	for range 5 {
		victim.Kill()
		for range 3 {
			for _, path := range artifactPaths(k.fresh(nil, 50<<10)) {
				_, _ = k.ask(entry, path)
			}
		}
		logged = len(victim.Output())
		k.arm(victim, fmt.Sprintf("%s %d error EIO", c.point, c.hit))
		k.Launch(victim)
		met := false
		k.WaitFor("the node to come back, or to fail", func() bool {
			met = harness.HasLine(victim.Output()[logged:], fmt.Sprintf("fault: %s hit", c.point))
			code, _ := harness.HTTPStatus(k.T.Context(), victim.URL+"/readyz")
			return met || code == http.StatusOK
		}, victim.Output)
		if met { // otherwise the node caught up from the log, without a snapshot
			break
		}
	}
	return logged
}
