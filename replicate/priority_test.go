package replicate

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"time"
)

// priorities is a fake of Config.Priority and Config.Monitor.
type priorities struct {
	mu     sync.Mutex
	of     map[string]int  // guarded by mu, like the fields below
	unfit  map[string]bool // cannot lead
	trips  map[string]time.Duration
	placed bool // an operator has chosen the leader
}

func (p *priorities) change(f func(p *priorities)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f(p)
}

func (p *priorities) configure(c *Config) {
	c.Priority = func(id string) int {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.of[id]
	}
	c.Monitor = p
}

func (p *priorities) Health(id string) Health {
	p.mu.Lock()
	defer p.mu.Unlock()
	return Health{Responding: true, FitToLead: !p.unfit[id]}
}

func (p *priorities) Trip(id string) (time.Duration, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	trip, ok := p.trips[id]
	return trip, ok
}

func (p *priorities) LeaderPinned() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.placed
}

// yieldLeadership runs [Node.YieldLeadership] on each node until the test ends.
func (c *cluster) yieldLeadership(checkFit func(*Node) error) {
	var loops sync.WaitGroup
	c.t.Cleanup(loops.Wait)
	for _, n := range c.nodes {
		loops.Go(func() { n.YieldLeadership(c.t.Context(), func() error { return checkFit(n) }) })
	}
}

// The leadership goes to the voter of highest priority that has kept up for a minute. A leader that
// an operator has chosen stays.
func TestPriority(t *testing.T) {
	simulate(t, func(t *testing.T) {
		said := &priorities{of: map[string]int{}, unfit: map[string]bool{}}
		c := newDistantCluster(t)
		c.config = func(i int, conf *Config) {
			said.configure(conf)
			conf.Profile, conf.HeartbeatTimeout, conf.CommitTimeout, conf.reconcileInterval = ProfileWAN, time.Second, 250*time.Millisecond, time.Second
		}
		c.grow(3)
		c.yieldLeadership(func(*Node) error { return nil })
		first := c.leader()
		var others []*Node
		for _, n := range c.nodes {
			if n != first {
				others = append(others, n)
			}
		}
		low, high := others[0], others[1]
		stays := func(lead *Node, long time.Duration, why string) {
			t.Helper()
			time.Sleep(long) // simulated time
			if got := c.leader(); got != lead {
				t.Fatalf("%s: node %d leads, want node %d", why, c.indexOf(got), c.indexOf(lead))
			}
		}
		said.change(func(p *priorities) { p.of[low.ID()], p.of[high.ID()] = 1, 2 })
		stays(first, 50*time.Second, "before a minute is over")
		said.change(func(p *priorities) { p.unfit[high.ID()] = true })
		stays(low, 20*time.Second, "after a minute, the highest of those that can")
		said.change(func(p *priorities) { p.unfit[high.ID()] = false })
		stays(low, 50*time.Second, "before a minute is over for another leader")
		said.change(func(p *priorities) { p.placed = true })
		stays(low, 10*time.Minute, "an operator has placed it")
		said.change(func(p *priorities) { p.placed = false })
		stays(high, 10*time.Second, "no longer")
		said.change(func(p *priorities) { p.of[low.ID()] = 2 })
		stays(high, 10*time.Minute, "the same priority is no higher one")
	})
}

// However a preferred zone flaps, the leadership is handed over at most a few times an hour.
func TestPriorityOfAFlappingZone(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		up, down time.Duration
		most     int // most handovers by one node in a day
	}{
		{10 * time.Second, 10 * time.Second, 0},
		{59 * time.Second, time.Second, 0},
		{70 * time.Second, 50 * time.Second, 28},
		{10 * time.Minute, 5 * time.Minute, 28},
		{2 * time.Hour, time.Hour, 8},
	} {
		var p leaderPreference
		begin, tries := time.Now(), 0
		inARow, worst := 0, 0 // handovers in this hour, and in the worst hour
		lead, term := false, uint64(1)
		for at := time.Duration(0); at < 24*time.Hour; at += time.Second {
			if at%time.Hour == 0 {
				inARow = 0
			}
			up := at%(test.up+test.down) < test.up
			if !up && lead { // the preferred voter is down, so this node is elected again
				lead = false
			}
			if lead {
				continue
			}
			if at%(test.up+test.down) == test.up {
				term++
			}
			var able []candidate
			if up {
				able = []candidate{{Health: Health{ID: "a"}, advantage: 1}}
			}
			if len(p.observe(begin.Add(at), term, 0, able, time.Minute)) > 0 && p.allowAttempt(begin.Add(at)) {
				tries++
				inARow++
				worst = max(worst, inARow)
				lead = true
			}
		}
		t.Logf("%v up, %v down: %d times a day, %d in an hour", test.up, test.down, tries, worst)
		if tries > test.most || test.most > 0 && tries == 0 || worst > 4 {
			t.Errorf("%v up, %v down: %d times a day, %d in an hour, want %d at most", test.up, test.down, tries, worst, test.most)
		}
	}
}

func TestOnlyCompleteVotersOfHigherPriorityArePreferred(t *testing.T) {
	t.Parallel()
	candidates := []candidate{
		{Health: Health{ID: "lacks blobs"}, advantage: 3, completeSeq: 8},
		{Health: Health{ID: "lacks the newest blobs"}, advantage: 2, completeSeq: 9},
		{Health: Health{ID: "complete"}, advantage: 1, completeSeq: 10},
		{Health: Health{ID: "equal"}, completeSeq: 10},
		{Health: Health{ID: "lower"}, advantage: -1, completeSeq: 10},
	}

	var p leaderPreference
	begin := time.Now()
	p.observe(begin, 1, 9, candidates, time.Minute)
	if got, want := p.observe(begin.Add(time.Minute), 1, 10, candidates, time.Minute), candidates[1:3]; !slices.Equal(got, want) {
		t.Errorf("after a minute: preferred %v, want %v", got, want)
	}
	for range copyGracePeriod / leaderCheckInterval {
		p.observe(begin.Add(time.Minute), 1, 10, candidates, time.Minute)
	}
	if got, want := p.observe(begin.Add(time.Minute), 1, 10, candidates, time.Minute), candidates[2:3]; !slices.Equal(got, want) {
		t.Errorf("after the grace period: preferred %v, want %v", got, want)
	}
	if got := p.observe(begin.Add(time.Hour), 2, 10, candidates, time.Minute); len(got) > 0 {
		t.Errorf("in a new term: preferred %v, want none", got)
	}
}

// An unfit leader does not wait for a minute, and an operator's choice does not keep it.
func TestUnfitLeaderYieldsToBestVoter(t *testing.T) {
	for _, test := range []struct {
		name       string
		priorities []int // by node; node 0 leads, and node 3 does not vote
		unfit      []int
		down       []int // nodes that miss raft's heartbeats, although their status is good
		want       int
	}{
		{name: "the nearest", priorities: []int{0, 0, 0, 9}, want: 2},
		{name: "the highest priority", priorities: []int{5, 2, 1, 9}, want: 1},
		{name: "the only fit voter", priorities: []int{5, 2, 1, 9}, unfit: []int{1}, want: 2},
		{name: "the only voter that raft reaches", priorities: []int{5, 2, 1, 9}, down: []int{1}, want: 2},
		{name: "no voter is fit", priorities: []int{0, 0, 0, 9}, unfit: []int{1, 2}, want: 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				said := &priorities{of: map[string]int{}, unfit: map[string]bool{}, trips: map[string]time.Duration{}, placed: true}
				c := &cluster{t: t, net: newNetwork(t), config: func(_ int, conf *Config) { said.configure(conf) }}
				c.grow(3)
				c.join(c.add(), false)

				said.change(func(p *priorities) {
					for i, n := range c.nodes {
						p.of[n.ID()], p.unfit[n.ID()] = test.priorities[i], slices.Contains(test.unfit, i)
						p.trips[n.ID()] = time.Duration(4-i) * time.Millisecond
					}
				})
				for _, i := range test.down {
					c.host(i).partition(true)
				}

				c.yieldLeadership(func(n *Node) error {
					if n == c.nodes[0] {
						return errors.New("its disk is full")
					}
					return nil
				})
				time.Sleep(2 * leaderCheckInterval) // simulated time
				if got := c.indexOf(c.leader()); got != test.want {
					t.Errorf("node %d leads, want node %d", got, test.want)
				}
			})
		})
	}
}
