//go:build slow

package incidents

import (
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"filippo.io/age"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/store/bucket/buckettest"
)

// event is something that happens after an incident. It is a row of the table.
type event struct {
	name string
	play func(*world) // begins with a prepared mirror, and calls [world.contain] once

	isCluster             bool // three nodes in three zones, and not a single one
	hasBucket             bool
	isInstalled           bool // the single node is set up with modmirror install
	beginsWithLastRelease bool
	endsWithLastRelease   bool

	learnsFromOthers bool // a node starts with older data, and its peers or its bucket have the rest
	cannotKnow       bool // no bucket, peer or command can tell the mirror that it has gone back
}

func (e event) affects(a action) bool {
	if a.isAfterPipeline {
		return !e.endsWithLastRelease // the pipeline would test that release
	}
	return e.isInstalled || !a.isFile
}

// slowness is higher for the kinds of event that wait longer.
func (e event) slowness() int {
	switch {
	case e.isCluster:
		return 2
	case e.hasBucket:
		return 1
	}
	return 0
}

var events = []event{
	{name: "the pipeline runs", play: pipelineRuns},
	{name: "the pipeline runs, with the denial in its file", play: pipelineGetsTheDenial},
	{name: "install --replace, same directory", play: redeploy(setupDir), isInstalled: true},
	{name: "install --replace, stale directory", play: redeploy(staleDir), isInstalled: true},
	{name: "a restart", play: restart, isInstalled: true},
	{name: "cluster: a power cut", play: powerCut, isCluster: true},
	{name: "cluster: a machine is replaced", play: replaceMachine, isCluster: true},
	{name: "cluster: a zone is dark", play: darkZone, isCluster: true},
	{name: "cluster: a zone returns", play: zoneReturns, isCluster: true, learnsFromOthers: true},
	{name: "cluster: an upgrade", play: upgrade, isCluster: true, beginsWithLastRelease: true},
	{name: "cluster: a rollback",
		play: rollback, isCluster: true, beginsWithLastRelease: true, endsWithLastRelease: true},

	{name: "snapshot, no bucket", play: snapshot, cannotKnow: true},
	{name: "snapshot, with a bucket", play: snapshot, hasBucket: true, learnsFromOthers: true},
	{name: "snapshot, and bucket take-over", play: snapshotTakesOver, hasBucket: true, learnsFromOthers: true},
	{name: "cluster: snapshot of one node", play: snapshotOfMember, isCluster: true, learnsFromOthers: true},
	{name: "cluster: snapshots of all, with a bucket",
		play: snapshot, isCluster: true, hasBucket: true, learnsFromOthers: true},

	{name: "old disk: restore a directory", play: restore{}.play},
	{name: "old disk: restore --generation", play: restore{goesBack: true}.play},
	{name: "old disk: restore an encrypted directory", play: restore{isEncrypted: true}.play},
	{name: "old disk: restore a tar", play: restore{from: tarFile}.play},
	{name: "old disk: restore the bucket", play: restore{from: liveBucket}.play, hasBucket: true},
	{name: "old disk: restore --at", play: restore{from: liveBucket, goesBack: true}.play, hasBucket: true},

	{name: "new disk: restore a directory", play: restore{losesDisks: true}.play},
	{name: "new disk: restore --generation", play: restore{losesDisks: true, goesBack: true}.play},
	{name: "new disk: restore --generation, encrypted",
		play: restore{losesDisks: true, goesBack: true, isEncrypted: true}.play},
	{name: "new disk: restore a tar from a pipe", play: restore{losesDisks: true, from: tarFile, isPiped: true}.play},
	{name: "new disk: restore a backup in a bucket", play: restore{losesDisks: true, from: backupBucket}.play},
	{name: "new disk: restore a directory, not the bucket",
		play: restore{losesDisks: true}.play, hasBucket: true, learnsFromOthers: true},
	{name: "new disk: restore the bucket", play: restore{losesDisks: true, from: liveBucket}.play, hasBucket: true},
	{name: "new disk: restore --at",
		play: restore{losesDisks: true, from: liveBucket, goesBack: true}.play, hasBucket: true},

	{name: "cluster, old disks: restore a directory", play: restore{}.play, isCluster: true},
	{name: "cluster, new disks: restore a directory", play: restore{losesDisks: true}.play, isCluster: true},
	{name: "cluster, new disks: restore the bucket",
		play: restore{losesDisks: true, from: liveBucket}.play, isCluster: true, hasBucket: true},

	{name: "recover from a current survivor", play: recoverCurrent, isCluster: true},
	{name: "recover from a stale survivor", play: recoverStale, isCluster: true},
	{name: "recover from a stale survivor, with a bucket",
		play: recoverStale, isCluster: true, hasBucket: true, learnsFromOthers: true},
}

// Routine work.

func pipelineRuns(w *world) {
	w.contain()
	out, _ := w.runPipeline("test", "apply") // it may fail to protect the actions
	w.told.WriteString(out)
}

func pipelineGetsTheDenial(w *world) {
	w.Write(gitFile, policyInGit+denial)
	pipelineRuns(w)
}

func redeploy(dir string) func(*world) {
	return func(w *world) {
		w.copyDir(w.file(setupDir), w.file(staleDir))
		w.contain()
		w.install(dir, "--replace")
	}
}

func restart(w *world) {
	w.contain()
	w.stop(w.Nodes...)
	w.start(w.Nodes...)
}

func upgrade(w *world) {
	w.contain()
	w.roll(w.binaries.current)
}

func rollback(w *world) {
	w.roll(w.binaries.current)
	w.contain()
	w.roll(w.binaries.last)
}

// roll gives the nodes another binary, one at a time.
func (w *world) roll(binary string) {
	for _, n := range w.Nodes {
		w.stop(n)
		n.Bin = binary
		w.start(n)
		w.waitServing()
	}
}

// Machines and zones fail.

// letMinutePass waits until the last download is a minute old. The mirror may lose a younger one.
func (w *world) letMinutePass() { w.turns.sleep(time.Until(w.lastDownload.Add(time.Minute))) }

// destroy ends some machines with their disks.
func (w *world) destroy(nodes ...*harness.Node) {
	for _, n := range nodes {
		n.Kill()
	}
	for _, n := range nodes {
		w.must(os.RemoveAll(n.Dir))
	}
}

func powerCut(w *world) {
	w.contain()
	w.letMinutePass()
	for _, n := range w.Nodes {
		n.Kill()
	}
	w.start(w.Nodes...)
}

func replaceMachine(w *world) {
	w.contain()
	w.letMinutePass()
	w.destroy(w.Nodes[2])
	w.rejoin(w.Nodes[2])
}

// rejoin makes a stopped node without data a new member, in place of its former self.
func (w *world) rejoin(n *harness.Node) {
	w.WaitLeader()
	w.told.WriteString(w.operate("cluster", "remove", n.Name, "--yes"))
	w.start(n)
}

func darkZone(w *world) {
	w.contain()
	w.letMinutePass()
	w.Nodes[2].Kill()
	w.WaitLeader()
}

func zoneReturns(w *world) {
	w.stop(w.Nodes[2])
	w.WaitLeader()
	w.contain()
	w.start(w.Nodes[2])
}

// Snapshots of the data directories.

func snapshot(w *world) {
	w.rollBack(w.Nodes...)
	w.start(w.Nodes...)
}

// snapshotTakesOver chooses the older data, when the status asks for a decision.
func snapshotTakesOver(w *world) {
	snapshot(w)

	var status string
	asks := func() bool {
		_, status = w.get(w.Nodes[0], admin, "/status")
		return strings.Contains(status, "modmirror bucket take-over")
	}
	w.WaitWithin(stepTimeout, "the advice to take the bucket over", asks, func() string { return status })
	w.told.WriteString(w.operate("bucket", "take-over", "--yes"))
	w.waitBucket()
}

// snapshotOfMember follows the advice of a node that the cluster refuses.
func snapshotOfMember(w *world) {
	last := w.Nodes[2]
	w.rollBack(last)
	w.launch(last)
	advises := func() bool { return strings.Contains(last.Output(), "run modmirror cluster reset --keep-blobs") }
	w.WaitWithin(stepTimeout, "the refusal of the snapshot", advises, last.Output)

	w.stop(last)
	w.repair(last, nil, "cluster", "reset", "--keep-blobs", "--yes")
	w.rejoin(last)
}

// rollBack stops some nodes, and gives them snapshots that are older than the incident.
func (w *world) rollBack(nodes ...*harness.Node) {
	w.waitBucket()
	w.stop(nodes...)
	for _, n := range nodes {
		w.copyDir(n.Dir, n.Dir+".snapshot")
	}
	w.start(nodes...)
	w.waitServing()

	w.contain()
	if w.event.learnsFromOthers {
		w.letMinutePass()
	}
	w.waitBucket()

	w.destroy(nodes...)
	for _, n := range nodes {
		w.must(os.Rename(n.Dir+".snapshot", n.Dir))
	}
}

// Restores.

// The destinations of backups, besides a directory.
const (
	tarFile      = "backup.tar"
	backupBucket = "s3://test/nightly"
	liveBucket   = "s3://test/live" // the nodes' continuous backup
)

// restore is a kind of backup, and a way to restore it. The backup is older than the incident,
// unless it is the continuous one.
type restore struct {
	from        string // empty for a directory
	isEncrypted bool
	isPiped     bool
	goesBack    bool // there is a later backup too, and --generation or --at selects the earlier one
	losesDisks  bool
}

var generationName = regexp.MustCompile(`\d{8}T\d{6}\.\d{3}Z`)

// play follows the manual's steps up to the start of the nodes.
func (r restore) play(w *world) {
	source := r.from
	if source == "" {
		source = w.file("backup")
	}
	backup := []string{"backup", source}
	flags := []string{"--replace", "--sumdb", w.DB.Key()}
	if r.isEncrypted {
		key, err := age.GenerateHybridIdentity()
		w.must(err)
		backup = append(backup, "--recipient", key.Recipient().String())
		w.Write("key.txt", key.String()+"\n")
		flags = append(flags, "--identity", "key.txt")
	}
	backUp := func() {
		w.waitBucket()
		if source != liveBucket {
			w.operate(backup...)
		}
	}

	backUp()
	before := time.Now()
	w.contain()
	if r.goesBack {
		backUp()
	}
	if r.losesDisks && w.event.hasBucket {
		w.letMinutePass()
	}
	w.waitBucket()

	if r.goesBack && source == liveBucket {
		flags = append(flags, "--at", before.Format(time.RFC3339Nano))
	} else if r.goesBack {
		generations := generationName.FindAllString(w.MustRun("restore", source, "--list"), -1)
		flags = append(flags, "--generation", slices.Min(generations))
	}
	var stdin io.Reader
	if r.isPiped {
		source, stdin = "-", strings.NewReader(harness.ReadFile(w.T, w.file(source)))
	}

	if r.losesDisks {
		w.destroy(w.Nodes...)
	} else {
		w.stop(w.Nodes...)
	}
	if w.event.hasBucket && source != liveBucket {
		w.bucket.Fail(buckettest.ErrDenied) // otherwise the restore refuses the older backup
	}
	w.repair(w.Nodes[0], stdin, append([]string{"restore", source}, flags...)...)
	w.bucket.SetFault(nil)

	if !r.losesDisks {
		for _, n := range w.Nodes[1:] {
			w.repair(n, nil, "cluster", "reset", "--keep-blobs", "--yes")
		}
	}
	w.start(w.Nodes[0])
	w.start(w.Nodes[1:]...)
}

// Recoveries.

func recoverCurrent(w *world) {
	w.contain()
	w.letMinutePass()
	w.destroy(w.Nodes[1:]...)
	w.stop(w.Nodes[0])
	w.recoverFirstNode()
}

// recoverStale recovers from a node that was down during the incident.
func recoverStale(w *world) {
	w.letMinutePass()
	w.stop(w.Nodes[0])
	w.WaitLeader()
	w.contain()
	w.waitBucket()
	w.destroy(w.Nodes[1:]...)
	w.recoverFirstNode()
}

func (w *world) recoverFirstNode() {
	w.repair(w.Nodes[0], nil, "cluster", "recover", "--reason", "two zones have burned", "--yes")
	w.start(w.Nodes[0])
}
