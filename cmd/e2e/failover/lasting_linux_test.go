//go:build wan

package failover

import (
	"context"
	"hash/crc32"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/base/task"
	"modmirror/sumdb/own"
)

const (
	buildsPerZone = 5
	// startWindow is the time within which the builds of a trial start.
	startWindow = 30 * time.Second
	// smallZip is the least size of a public zip, which thus needs packets of the full size.
	smallZip = 8_000
)

// Promise 16: while a network half works, a member passes each build that a single node passes.
func TestMemberPassesWhatSingleNodePasses(t *testing.T) {
	selected := selectKinds(t, lastingFaults)
	s := newSite(t, *seed)
	for _, n := range s.Nodes {
		n.Via = n.Name + domain + ":3001"
		n.Extra = []string{"--advertise", n.Via}
	}
	s.startNodes()
	single := s.startSingle()

	warmUp := s.planTrial(0, lastingFault{name: "none", begin: func(*trial) {}}, single)
	if warmUp.run() < len(warmUp.builds) {
		t.Fatal("builds fail without a fault")
	}

	for i, f := range selected {
		s.planTrial(i+1, f, single).run()
	}
	s.WaitInSync()
}

// startSingle starts a node with the members' settings, but without peers.
func (s *site) startSingle() entrance {
	n := s.single
	key, err := own.CreateKey(harness.CompanyName, n.Dir+".key", "")
	s.check(err)
	s.launch(n, append([]string{"--data-dir", n.Dir, "--own-sumdb-key-file", key.File}, s.Source...)...)
	s.waitForWrites(n)
	s.WaitStatus(n.Process, harness.CompanyDB+"/supported", http.StatusOK)

	args := []string{"token", "add", "ci", "--read", harness.GitHost, "--data-dir", n.Dir}
	token, err := n.Command(s.T.Context(), s.Cluster, args...).Output()
	s.check(err)
	return entrance{name: n.Name, addr: n.Listen, token: strings.TrimSpace(string(token)),
		sumDB: key.Verifier, clients: s.hosts[alone+"-clients"]}
}

// trial is a fault that lasts until its builds have ended, so that waiting saves none of them.
type trial struct {
	*site
	lastingFault
	random *rand.Rand
	victim *zone
	others []*zone
	builds []*build
	// controls has the same build through the single node, for each build through the victim. The
	// other zones need none: a single node there would meet no fault.
	controls map[*build]*build
}

// planTrial publishes new versions, and returns a trial that can run now. Its choices depend only
// on the seed and the kind.
func (s *site) planTrial(round int, f lastingFault, single entrance) *trial {
	random := rand.New(rand.NewPCG(*seed, uint64(crc32.ChecksumIEEE([]byte(f.String())))))
	t := &trial{site: s, lastingFault: f, random: random, controls: map[*build]*build{}}

	var byZone [3][]*build // the victim's come first
	for i := range 3 * buildsPerZone {
		place, padding := i/buildsPerZone, smallZip
		if place > 0 {
			padding = max(smallZip, f.padding)
		}

		b := &build{want: s.publish(round, i, padding), publicSumDB: random.IntN(3) == 0}
		b.query = []string{b.want.Version, "latest"}[random.IntN(2)]
		b.start = time.Duration(random.Int64N(int64(startWindow)))
		byZone[place] = append(byZone[place], b)
	}
	if f.losesQuorum {
		byZone[0] = withoutNewRecords(byZone[0])
	}

	if round > 0 {
		task.Sleep(s.T.Context(), cacheTime)
	}
	s.waitForWrites(s.Nodes...)
	s.WaitInSync()

	victim := slices.Index(s.Nodes, s.WaitLeader())
	if !f.hitsLeader {
		victim += 1 + random.IntN(2)
	}
	t.victim, t.others = s.zones[victim%3], []*zone{s.zones[(victim+1)%3], s.zones[(victim+2)%3]}

	for place, builds := range byZone {
		for _, b := range builds {
			b.through = s.entrances[(victim+place)%3]
			t.builds = append(t.builds, b)
		}
	}
	for _, b := range byZone[0] {
		control := *b
		control.through = single
		t.controls[b] = &control
	}
	return t
}

// withoutNewRecords returns the builds of public modules, and has them use the public database.
// They name their version, because @latest omits one that the private database cannot record.
func withoutNewRecords(builds []*build) (public []*build) {
	for _, b := range builds {
		if !strings.HasPrefix(b.want.Path, harness.GitHost) {
			b.publicSumDB, b.query = true, b.want.Version
			public = append(public, b)
		}
	}
	return public
}

// run injects the fault, waits for all builds, and returns how many have passed.
func (t *trial) run() (passed int) {
	t.T.Logf("%s %v (victim %s)", time.Now().Format(time.TimeOnly), t.lastingFault, t.victim.node.Name)
	before := t.term()
	t.begin(t)

	var builds sync.WaitGroup
	for _, b := range t.builds {
		builds.Go(func() { t.runWithControl(b) })
	}
	builds.Wait()

	t.heal()
	return t.report(t.term() - before)
}

// runWithControl ends a build early if its control has failed, because it then proves nothing.
func (t *trial) runWithControl(b *build) {
	ctx, cancel := context.WithCancel(t.T.Context())
	defer cancel()
	task.Sleep(ctx, b.start)

	var member sync.WaitGroup
	member.Go(func() { t.runBuild(ctx, b) })
	if control := t.controls[b]; control != nil {
		t.runBuild(ctx, control)
		if control.err != nil {
			cancel()
		}
	}
	member.Wait()
}

func (t *trial) term() uint64 { return t.View(t.others[0].node).Term }

func (t *trial) report(elections uint64) (passed int) {
	var healthy, victim, single time.Duration // the slowest builds
	for _, b := range t.builds {
		control := t.controls[b]
		if control == nil {
			healthy = max(healthy, b.took)
		} else {
			victim, single = max(victim, b.took), max(single, control.took)
		}

		// Any node repeats its last list if its upstream takes too long, and timing decides when.
		if control != nil && b.isOlder != control.isOlder {
			t.T.Logf("  an older %s: at the victim %t, at the single node %t", b.want.Path, b.isOlder, control.isOlder)
		}

		switch {
		case control != nil && control.err != nil:
			t.T.Logf("  not counted: %v fails: %s", control, harness.Tail(strings.TrimSpace(control.output), 200))
		case b.err != nil:
			t.T.Errorf("%v: %v fails: %v\n%s", t.lastingFault, b, b.err, b.output)
		case b.isOlder && control == nil && !t.hitsAll:
			t.T.Errorf("%v: %v gets an older version than %s:\n%s", t.lastingFault, b, b.want.Version, b.output)
		default:
			passed++
		}
	}

	t.T.Logf("  %v: %d of %d pass; slowest: healthy nodes %.0f s, victim %.0f s, single node %.0f s; elections: %d",
		t.lastingFault, passed, len(t.builds), healthy.Seconds(), victim.Seconds(), single.Seconds(), elections)
	return passed
}
