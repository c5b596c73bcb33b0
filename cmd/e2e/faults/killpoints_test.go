//go:build faults

package faults

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
)

// killCase is a failpoint, and the role of the node that dies at it.
type killCase struct {
	point fault.Name
	role  string
	hit   int
}

// The roles of the node that dies: the fetching node, as a follower or as the leader; the leader
// while another node fetches; a follower that receives a copy.
const (
	owner        = "owner"
	leadingOwner = "leading owner"
	leading      = "leader"
	voter        = "voter"
)

var ingestCases = []killCase{
	{fault.RecordKnown, owner, 1}, {fault.DraftCreated, owner, 1}, {fault.DraftWritten, owner, 1}, {fault.DraftWritten, owner, 3},
	{fault.BlobFsync, owner, 1}, {fault.BlobFsynced, owner, 1}, {fault.BlobRename, owner, 1}, {fault.BlobDirSync, owner, 1},
	{fault.BlobDurable, owner, 1}, {fault.AcksCounted, owner, 1}, {fault.AcksCounted, owner, 3}, {fault.TilesSpread, owner, 1},
	{fault.LeaderSaid, owner, 1}, {fault.LeaderSaid, owner, 3}, {fault.PublishDone, owner, 1}, {fault.PublishDone, owner, 3},
	{fault.TileFsync, owner, 1}, {fault.TileRename, owner, 1}, {fault.TilesDurable, owner, 1}, {fault.HeadCommit, owner, 1}, {fault.HeadCommitted, owner, 1},
}

var replicationCases = []killCase{
	{fault.BlobDurable, leadingOwner, 1}, {fault.AcksCounted, leadingOwner, 3}, {fault.PublishDone, leadingOwner, 3},
	{fault.BlobFsync, voter, 1}, {fault.BlobRename, voter, 1}, {fault.BlobDirSync, voter, 1}, {fault.AckDurable, voter, 1}, {fault.AckGiven, voter, 1}, {fault.TilesHeld, voter, 1},
	{fault.LogStore, voter, 1}, {fault.LogStored, voter, 1}, {fault.ApplyBegin, voter, 1}, {fault.ApplyWritten, voter, 1}, {fault.ApplyDone, voter, 1},
	{fault.ProposeBegin, leading, 1}, {fault.LogStore, leading, 1}, {fault.LogStored, leading, 2}, {fault.ApplyBegin, leading, 2},
	{fault.ApplyWritten, leading, 2}, {fault.ApplyDone, leading, 2}, {fault.ProposeDone, leading, 2},
}

// A process is killed at each failpoint, during a client's request. After each restart, an artifact
// is complete or absent on every node, and all earlier answers are still served. The go command's
// next try succeeds and verifies. All nodes have the same catalog root, and no temporary files are
// left.
func TestKillAtEachPoint(t *testing.T) {
	t.Parallel()
	var met struct {
		sync.Mutex
		points map[fault.Name]bool
	}
	met.points = make(map[fault.Name]bool)
	t.Run("clusters", func(t *testing.T) {
		for name, run := range map[string]func(k *killer){
			"ingest":      func(k *killer) { k.ingestAll(ingestCases) },
			"replication": (*killer).replicationAll,
			"catching up": (*killer).catchUpAll,
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				k := newKiller(t, 31, func(p fault.Name) {
					met.Lock()
					defer met.Unlock()
					met.points[p] = true
				})
				if name == "catching up" {
					for _, n := range k.Nodes {
						n.Env = append(n.Env, "MODMIRROR_FAULTS_LIMITS=trailing-logs=1,snapshot-threshold=3,snapshot-interval=100000000,bulk-least=2")
					}
				}
				k.begin()
				run(k)
				k.waitSettled()
				k.kept()
				k.stopAndFsck()
			})
		}
	})
	for _, p := range fault.Points {
		if !met.points[p.Name] && !t.Failed() {
			t.Errorf("no process was killed at %s", p.Name)
		}
	}
}

// killer kills the nodes of one cluster, one at a time.
type killer struct {
	*faultSite
	met       func(fault.Name)
	failovers []time.Duration // from the death of a leader to the next commit
}

// newKiller returns three nodes without prefetch. Each requested file then has a commit of its own,
// so a case can count the hits of its failpoint.
func newKiller(t *testing.T, seed uint64, met func(fault.Name)) *killer {
	t.Helper()
	k := &killer{faultSite: newFaultSite(t, 3, seed), met: met}
	for _, n := range k.Nodes {
		n.Env = append(n.Env, "MODMIRROR_NO_LOOK_AHEAD=true")
	}
	return k
}

// failover measures the time until a new version is committed through a node.
func (k *killer) failover(n *harness.Node) {
	k.T.Helper()
	begin := time.Now()
	path := harness.ArtifactPath(k.fresh(n, 1<<10), artifact.Zip) // n would wait for a stopped owner first
	k.WaitFor("a commit without the leader", func() bool {
		a, err := k.ask(n, path)
		return err == nil && a.Code == 200 && a.Committed
	}, n.Output)
	took := time.Since(begin)
	k.failovers = append(k.failovers, took)
	if took > 10*time.Second {
		k.T.Errorf("after the death of the leader, the next commit took %v", took)
	}
}

// each runs one case, and ends the test at the first that fails.
func (k *killer) each(name string, f func()) {
	k.T.Helper()
	f()
	if len(k.Wrong) > 0 || k.T.Failed() {
		k.T.Fatalf("%s: %v", name, k.Wrong)
	}
}

func (k *killer) ingestAll(cases []killCase) {
	for _, c := range cases {
		k.each(fmt.Sprintf("%s dies at %s, hit %d", c.role, c.point, c.hit), func() { k.ingest(c) })
	}
	if len(k.failovers) > 0 {
		slices.Sort(k.failovers)
		k.T.Logf("from the death of a leader to the next commit: %v", k.failovers)
	}
}

// replicationAll kills nodes at the failpoints of replication, and pauses leaders.
func (k *killer) replicationAll() {
	k.ingestAll(replicationCases)
	for _, p := range []fault.Name{fault.ProposeBegin, fault.LogStored, fault.ApplyBegin, fault.ProposeDone} {
		k.each("the leader hangs at "+string(p), func() { k.hangs(p) })
	}
}

// hangs pauses the leader at p until another one is elected. When it resumes its interrupted work
// it no longer leads, and the answers that clients got meanwhile stay valid.
func (k *killer) hangs(p fault.Name) {
	t := k.T
	t.Helper()
	lead, followers := k.waitLeader()
	m := k.fresh(followers[0], 100<<10)
	logged := len(lead.Output())
	k.arm(lead, string(p)+" 1 stop")
	asked := make(chan struct{})
	go func() {
		defer close(asked)
		for _, path := range artifactPaths(m) {
			_, _ = k.ask(followers[1], path)
		}
	}()
	k.WaitFor("the leader to stop", func() bool { return strings.Contains(lead.Output()[logged:], fmt.Sprintf("fault: %s hit", p)) }, lead.Output)
	k.failover(followers[1])
	<-asked
	k.arm(lead)
	if err := lead.Cmd.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	k.WaitFor("the old leader to follow", func() bool {
		st, err := k.status(lead)
		return err == nil && st.Node.Role == "follower" && st.Node.Leader != "" && st.Node.Leader != st.Node.ID
	}, lead.Output)
	k.waitServedByAll(m)
	k.waitSettled()
}

// ingest kills a node while a client requests a new version.
func (k *killer) ingest(c killCase) {
	t := k.T
	t.Helper()
	lead, followers := k.waitLeader()
	a, b := followers[0], followers[1]
	var victim, owns, entry *harness.Node
	switch c.role {
	case owner:
		victim, owns, entry = a, a, b
	case leadingOwner:
		victim, owns, entry = lead, lead, a
	case leading:
		victim, owns, entry = lead, a, b
	case voter:
		victim, owns, entry = b, a, b // the copy goes to the node that waits for it
	}
	m := k.fresh(owns, 100<<10)
	logged := len(victim.Output())
	k.arm(victim, fmt.Sprintf("%s %d kill", c.point, c.hit))
	if c.point == fault.TilesHeld { // all voters are asked, and the commit does not wait for the slowest
		k.arm(lead, "tiles.held 1+ delay 1s")
		defer k.arm(lead)
	}
	paths := artifactPaths(m)
	if c.point == fault.HeadCommit || c.point == fault.HeadCommitted {
		slices.Reverse(paths) // a tree head has a commit of its own only if the zip comes first
	}
	asked := make(chan struct{})
	go func() {
		defer close(asked)
		for _, path := range paths {
			_, _ = k.ask(entry, path) // the answer is recorded, and may be an error
		}
	}()
	k.waitKilledAt(victim, c.point, logged)
	k.met(c.point)
	if c.role == leading {
		k.failover(entry)
	}
	<-asked
	for _, n := range k.Alive() {
		k.wholeOrAbsent(n, m)
	}
	k.back(m, victim)
}

// back restarts nodes, checks that they have no partial artifacts, and repeats the client's
// request.
func (k *killer) back(m module.Version, victims ...*harness.Node) {
	k.T.Helper()
	for _, n := range victims {
		k.arm(n)
	}
	k.StartNodes(victims...)
	for _, n := range victims {
		k.wholeOrAbsent(n, m)
	}
	if _, err := k.Download(victims[0].URL, "module app\n\ngo 1.21\n\nrequire "+m.Path+" "+m.Version+"\n"); err != nil {
		k.T.Errorf("through %s, which died: %v", victims[0].Name, err)
	}
	k.waitServedByAll(m)
	k.waitSettled()
}

// catchUpAll kills nodes while they vote, catch up after downtime, or have no quorum.
func (k *killer) catchUpAll() {
	k.each("a candidate dies before its vote is on the disk", func() { k.vote(fault.VoteStore, true) })
	k.each("a voter dies before its vote is given", func() { k.vote(fault.VoteStored, false) })
	for _, p := range []fault.Name{fault.SnapshotReceive, fault.SnapshotFsync, fault.SnapshotReceived, fault.SnapshotMarked, fault.SnapshotRenamed, fault.SnapshotRestored,
		fault.PullRead, fault.BlobRename, fault.BlobDirSync, fault.BlobDurable, fault.CursorSave, fault.CursorSaved} {
		k.each("a follower that was away dies at "+string(p), func() { k.returns(p, false) })
	}
	k.each("a leader dies while it sends a snapshot", func() { k.returns(fault.SnapshotSend, true) })
}

// vote kills a node while it is a candidate, or while it votes for another node.
func (k *killer) vote(p fault.Name, candidate bool) {
	k.T.Helper()
	lead, followers := k.waitLeader()
	next, victim := followers[0], followers[1]
	if candidate {
		victim = next
	}
	m := k.fresh(nil, 100<<10)
	logged := len(victim.Output())
	k.arm(victim, string(p)+" 1 kill")
	_, _ = k.RunClusterCommand(lead, "transfer", next.Name) // it fails if the new leader dies
	k.waitKilledAt(victim, p, logged)
	k.met(p)
	k.waitLeader()
	k.back(m, victim)
}

// returns restarts a follower that was down until the log was compacted. During its catch-up, it
// or the leader dies.
func (k *killer) returns(p fault.Name, leader bool) {
	k.T.Helper()
	lead, followers := k.waitLeader()
	away, victim := followers[0], followers[0]
	if leader {
		victim = lead
	}
	hit := 1
	if p == fault.PullRead {
		hit = 3 // in the midst of a blob
	}
	var m module.Version
	// A node is ready before it has pulled its blobs, so only a snapshot can be ruled out then.
	needsSnapshot := strings.HasPrefix(string(p), "snapshot.")
	for try := 0; ; try++ {
		if try == 5 {
			k.T.Fatalf("%s always catches up without a snapshot", away.Name)
		}
		away.Kill()
		for range 3 {
			m = k.fresh(followers[1], 200<<10)
			for _, path := range artifactPaths(m) {
				if a, err := k.ask(lead, path); err != nil || a.Code != 200 {
					k.T.Fatalf("%s of %s with two of three nodes: %d, %v", path, lead.Name, a.Code, err)
				}
			}
		}
		logged := len(victim.Output())
		k.arm(victim, fmt.Sprintf("%s %d kill", p, hit))
		k.Launch(away)
		if needsSnapshot && away.WaitReady(30*time.Second) == nil && slices.Contains(k.Alive(), victim) {
			k.arm(victim) // the leader had not compacted its log yet, so the node caught up from there
			continue
		}
		k.waitKilledAt(victim, p, logged)
		break
	}
	k.met(p)
	k.back(m, victim)
}
