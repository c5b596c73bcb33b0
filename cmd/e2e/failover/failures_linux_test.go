//go:build wan

package failover

import (
	"context"
	"fmt"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/replicatetest/wannet"
)

// failure is a kind of failure. README.md describes each one.
type failure struct {
	name  string
	begin func(*episode)

	// lacksSource reports whether the failure can keep a build from one of its sources. Only such a
	// build may get an older @latest. If it is nil, all sources work.
	lacksSource func(*episode, *build) bool
	// disables is the number of nodes that cannot serve new versions, as a single node could not.
	// The victim is the first of them. Builds reach them only through a balancer.
	disables int
}

func (f failure) String() string { return f.name }

var failures = []failure{
	{name: "partition-site", begin: (*episode).partitionSite, lacksSource: mayUseVictim},
	{name: "partition-node", begin: (*episode).partitionNode, lacksSource: mayUseVictim},
	{name: "partition-peers", begin: (*episode).partitionPeers},
	{name: "partition-link", begin: func(e *episode) { e.separate(e.victim.name, e.others[0].name) }},
	{name: "partition-inbound", begin: (*episode).partitionInbound},
	{name: "partition-outbound", begin: (*episode).partitionOutbound},
	{name: "partition-all", begin: (*episode).partitionAll},
	{name: "partition-everything", begin: (*episode).partitionEverything, lacksSource: always},
	{name: "partition-sources", begin: func(e *episode) { e.separate(e.victim.name, internet) }, lacksSource: mayUseVictim},
	{name: "partition-edge", begin: func(e *episode) { e.separate(branch, "z1") }, lacksSource: usesEdge},

	{name: "forget-zones", begin: (*episode).forgetZones},
	{name: "forget-sources", begin: (*episode).forgetSources},
	{name: "forget-edge", begin: func(e *episode) { e.net.Forget(branch, "z1") }},

	{name: "node-killed", begin: (*episode).kill, disables: 1},
	{name: "two-nodes-killed", begin: (*episode).kill, disables: 2},
	{name: "node-frozen", begin: (*episode).freeze, disables: 1},
	{name: "disk-full", begin: (*episode).fillDisk, disables: 1},
	{name: "disk-slow", begin: (*episode).slowDisk},

	{name: "source-slow", begin: (*episode).slowSources},
	{name: "source-flaky", begin: (*episode).spoilSources, lacksSource: always},
	{name: "source-module", begin: (*episode).requestBrokenModules},
}

func always(*episode, *build) bool { return true }

func usesEdge(e *episode, b *build) bool { return b.through.name == e.edge.Name }

func mayUseVictim(e *episode, b *build) bool {
	return b.through.direct == nil || b.through.direct == e.victim
}

// separate cuts the links between a zone or host and some others.
func (e *episode) separate(one string, others ...string) {
	for _, other := range others {
		e.net.Both(one, other, e.cut)
	}
}

func (e *episode) partitionSite() {
	e.separate(e.victim.name, e.others[0].name, e.others[1].name, internet, branch)
}

func (e *episode) partitionNode() {
	e.separate(e.victim.node.Name, e.others[0].node.Name, e.others[1].node.Name, "upstream", "git")
}

func (e *episode) partitionPeers() { e.separate(e.victim.name, e.others[0].name, e.others[1].name) }

func (e *episode) partitionInbound() {
	for _, z := range e.others {
		e.net.Set(z.name, e.victim.name, e.cut)
	}
}

func (e *episode) partitionOutbound() {
	for _, z := range e.others {
		e.net.Set(e.victim.name, z.name, e.cut)
	}
}

func (e *episode) partitionAll() {
	e.separate("z1", "z2", "z3")
	e.separate("z2", "z3")
}

func (e *episode) partitionEverything() {
	e.partitionAll()
	e.separate(internet, "z1", "z2", "z3")
}

func (e *episode) forgetZones() {
	for _, z := range e.others {
		e.net.Forget(e.victim.name, z.name)
	}
}

func (e *episode) forgetSources() {
	for _, z := range e.zones {
		e.net.Forget(z.name, internet)
	}
}

func (e *episode) disabled() []*zone { return []*zone{e.victim, e.others[0]}[:e.disables] }

func (e *episode) kill() {
	for _, z := range e.disabled() {
		z.node.Kill()
	}

	e.end = func() {
		for _, z := range e.disabled() {
			e.launch(z.node, e.Args(z.node)...)
		}
	}
}

func (e *episode) freeze() {
	process := e.victim.node.Cmd.Process
	e.check(process.Signal(syscall.SIGSTOP))
	e.end = func() { e.check(process.Signal(syscall.SIGCONT)) }
}

// fillDisk shrinks the victim's file system to the size of its files.
func (e *episode) fillDisk() {
	dir := e.victim.node.Dir
	resize := func(size uint64) error { return unix.Mount("", dir, "", unix.MS_REMOUNT, fmt.Sprint("size=", size)) }

	poll.WaitFor(e.T, "a full disk", func() bool {
		var st unix.Statfs_t
		e.check(unix.Statfs(dir, &st))
		return resize((st.Blocks-st.Bfree)*uint64(st.Bsize)) == nil // fails if the files have just grown
	})
	e.end = func() { e.check(resize(diskSize)) }
}

func (e *episode) slowDisk() {
	var rules string
	for _, point := range []string{"blob.fsync", "tile.fsync", "log.store", "apply.written", "vote.store"} {
		rules += point + " 1+ delay 2s\n"
	}

	file := e.victim.node.Name + ".faults"
	e.Write(file, rules)
	e.end = func() { e.Write(file, "") }
}

func (e *episode) slowSources() {
	e.upstream.delay.Store(int64(2 * time.Second))
	e.gitHost.delay.Store(int64(time.Second)) // a git command sends several requests
	e.end = func() {
		e.upstream.delay.Store(0)
		e.gitHost.delay.Store(0)
	}
}

func (e *episode) spoilSources() {
	e.upstream.Spoil(0.25, harness.QuickFaults...)
	e.gitHost.Spoil(0.25, harness.QuickFaults...)
	e.end = func() {
		e.upstream.Heal()
		e.gitHost.Heal()
	}
}

// requestBrokenModules has other clients wait for modules for which the sources always fail.
func (e *episode) requestBrokenModules() {
	ctx, cancel := context.WithCancel(e.T.Context())
	var clients sync.WaitGroup
	for _, n := range []*harness.Node{e.victim.node, e.edge} {
		server := harness.CompanyLogin(n.Process, e.clientToken)
		for _, path := range []string{"/example.com/broken/@v/", "/" + harness.GitHost + "/team/broken/@v/"} {
			for _, file := range []string{"list", "v1.0.0.info", "v1.1.0.zip"} {
				clients.Go(func() { _, _, _ = harness.CompanyGet(ctx, server, path+file) }) // cannot succeed
			}
		}
	}

	e.end = func() {
		cancel()
		clients.Wait()
	}
}

// The two ways in which a link fails.
var (
	dropping  = wannet.Policy{Block: true}
	rejecting = wannet.Policy{Reject: true}
)
