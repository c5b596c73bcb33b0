package replicate

import (
	"slices"
	"sync"
	"testing"
	"time"

	"modmirror/replicate/catalog"
)

// priorities is a fake of Config.Priority and Config.Monitor.
type priorities struct {
	noMonitor
	mu     sync.Mutex
	of     map[string]int  // guarded by mu, like the fields below
	unfit  map[string]bool // cannot lead
	placed bool            // an operator has chosen the leader
}

func (p *priorities) change(f func(p *priorities)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f(p)
}

func (p *priorities) configure(c *Config) {
	c.Priority = func(id string) (int, bool) {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.of[id], true
	}
	c.Monitor = p
}

func (p *priorities) Fit(id string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.unfit[id]
}

func (p *priorities) LeaderPinned() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.placed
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
		lead := false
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
				p.beginTerm()
			}
			var able []string
			if up {
				able = []string{"a"}
			}
			if p.eligibleSince == nil {
				p.beginTerm()
			}
			if len(p.trackEligible(begin.Add(at), able, time.Minute)) > 0 && p.allowAttempt(begin.Add(at)) {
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

func TestPreferred(t *testing.T) {
	t.Parallel()
	said := &priorities{of: map[string]int{"1": 1, "2": 2, "3": 3, "4": 4, "5": 5, "6": 6, "7": 7, "8": 2}}
	var conf Config
	said.configure(&conf)
	p := &leaderPreference{priority: conf.Priority}
	var all nodeStates
	for id := range said.of {
		p := nodeState{Peer: catalog.Peer{ID: id, Member: true, Voter: id != "4"}, responsive: id != "6", unhealthy: id == "7", completeSeq: 9}
		if id == "5" {
			p.completeSeq = 8
		}
		all = append(all, p)
	}
	if got := p.eligible(all, "1", 9); !slices.Equal(got, []string{"3", "2", "8"}) {
		t.Errorf("eligible() = %v, want 3, which comes first, 2 and 8", got)
	}
	if got := p.eligible(all, "3", 9); len(got) > 0 {
		t.Errorf("eligible() = %v at the highest of those that can", got)
	}
}
