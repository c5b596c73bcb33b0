//go:build wan

package failover

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"modmirror/mirror/base/task"
	"modmirror/replicate/replicatetest/wannet"
)

const (
	buildsPerFailure = 50
	longestFailure   = 25 * time.Second
	// margin is how long builds start before a failure, and after it.
	margin = time.Second
	// cacheTime is the time after which every node must know of a new version. Nodes cache a
	// repository's tags for 5 s.
	cacheTime = 5*time.Second + 2*listTTL
)

// Promises 12 and 16: every build passes, and gets the newest version while its sources work.
func TestShortFailuresFailNoBuild(t *testing.T) {
	selected := selectKinds(t, failures)
	s := newSite(t, *seed)
	s.startNodes()
	s.startBalancers()
	s.startEdge()

	warmUp := s.plan(0, failure{name: "none", begin: func(*episode) {}}, 0)
	warmUp.run()
	if t.Failed() {
		t.Fatal("builds fail without a failure")
	}

	total, passed := 0, 0
	for round := 0; total < *buildCount; round++ {
		e := s.plan(round+1, selected[round%len(selected)], round/len(selected))
		passed += e.run()
		total += len(e.builds)
	}

	t.Logf("seed %d: %d of %d builds pass", *seed, passed, total)
	s.WaitInSync()
}

// episode is one failure, with the builds that meet it.
type episode struct {
	*site
	failure
	leader, victim *zone
	others         []*zone       // all but the victim
	cut            wannet.Policy // what a partition does to packets
	lasts          time.Duration
	builds         []*build

	end func() // ends the failure; a failure's begin function may replace it
}

// plan publishes new versions, and returns an episode that can run now. Its choices depend on the
// seed, the kind, and how often the kind has run before. So a kind can be repeated by itself.
func (s *site) plan(round int, f failure, repetition int) *episode {
	random := rand.New(rand.NewPCG(*seed, uint64(crc32.ChecksumIEEE([]byte(f.name)))+uint64(repetition)))
	e := &episode{site: s, failure: f, end: s.healNetwork, lasts: 5 * time.Second}
	for i := range buildsPerFailure {
		e.builds = append(e.builds, &build{want: s.publish(round, i, 0)})
	}

	if round > 0 {
		e.lasts = min(time.Duration(15+random.IntN(15))*time.Second, longestFailure)
		task.Sleep(s.T.Context(), cacheTime)
	}
	s.waitForWrites(append(slices.Clone(s.Nodes), s.edge)...)

	leader := slices.Index(s.Nodes, s.WaitLeader())
	victim := leader + []int{0, 0, 1, 2}[random.IntN(4)]
	e.leader, e.victim = s.zones[leader], s.zones[victim%3]
	e.others = []*zone{s.zones[(victim+1)%3], s.zones[(victim+2)%3]}
	e.cut = []wannet.Policy{dropping, dropping, rejecting}[random.IntN(3)]

	entrances := slices.DeleteFunc(slices.Clone(s.entrances), func(in entrance) bool {
		return slices.Contains(e.disabled(), in.direct)
	})
	for i, place := range random.Perm(len(e.builds)) {
		b := e.builds[place]
		b.through = entrances[i%len(entrances)]
		b.query = []string{b.want.Version, "latest"}[random.IntN(2)]
		b.publicSumDB = random.IntN(3) == 0
		b.start = time.Duration(random.Int64N(int64(e.lasts+2*margin))) - margin
	}
	return e
}

// run injects the failure, waits for all builds, and returns how many have passed.
func (e *episode) run() (passed int) {
	ctx := e.T.Context()
	var builds sync.WaitGroup
	for _, b := range e.builds {
		builds.Go(func() {
			task.Sleep(ctx, margin+b.start)
			e.runBuild(ctx, b)
		})
	}

	task.Sleep(ctx, margin)
	e.T.Logf("%s %v", time.Now().Format(time.TimeOnly), e)
	e.begin(e)
	task.Sleep(ctx, e.lasts)
	e.end()

	builds.Wait()
	return e.report()
}

func (e *episode) String() string {
	return fmt.Sprintf("%s for %v (victim %s, leader %s, reject %t)",
		e.name, e.lasts, e.victim.name, e.leader.name, e.cut.Reject)
}

func (e *episode) report() (passed int) {
	for _, b := range e.builds {
		sourcesWork := e.lacksSource == nil || !e.lacksSource(e, b)
		switch {
		case b.err != nil:
			e.T.Errorf("%s: %v fails: %v\n%s", e.name, b, b.err, b.output)
		case b.isOlder && sourcesWork:
			e.T.Errorf("%s: %v gets an older version than %s:\n%s", e.name, b, b.want.Version, b.output)
		default:
			passed++
		}
	}

	slices.SortFunc(e.builds, func(a, b *build) int { return cmp.Compare(a.took, b.took) })
	median, slowest := e.builds[len(e.builds)/2], e.builds[len(e.builds)-1]
	e.T.Logf("  %d of %d pass; median %.1f s, slowest %.1f s through %s",
		passed, len(e.builds), median.took.Seconds(), slowest.took.Seconds(), slowest.through.name)
	return passed
}
