package peer

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	mrand "math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
)

// This file drives the bootstrap protocol, in which new nodes agree to create ("found") exactly one
// cluster, or discover an existing one. forming.go contains the persistent state and the HTTP
// handlers. The package documentation explains why the protocol is safe.
//
// A node works in rounds. In each, it polls all nodes in --join and then acts on their states. For
// example, with three new nodes and --bootstrap-expect 3:
//   - Once the nodes can reach each other, the one with the lowest id becomes the proposer. It
//     saves a proposal that lists all three as founders, and sends it to the other two.
//   - Each of them accepts by saving the proposal to disk, and from then on rejects any other.
//   - If both accept, the proposer marks the proposal as formed, which the others see in their next
//     round. If one rejects it or stays unreachable, the proposer withdraws it and all start over.

// FormConfig configures how a new node creates a cluster or discovers an existing one.
type FormConfig struct {
	Expect int      // number of founding nodes, which must be odd; 0 to only join an existing cluster
	Join   []string // addresses of other nodes, in the format of ParseSeeds
	// File is the path at which the node saves the cluster proposal that it has accepted. The
	// directory must exist.
	File     string
	Link     *Link
	Resolver Resolver     // defaults to net.DefaultResolver
	Log      *slog.Logger // if nil, nothing is logged
}

// Formation describes the cluster that a node has created or discovered.
type Formation struct {
	Cluster string
	// Servers are the founding nodes, sorted by id. The first bootstraps Raft with exactly this
	// list, and the others wait for it. Servers is nil if the cluster already existed.
	Servers []Member
	// Ask lists members of an existing cluster, to pass to [Link.Join]. It is nil if this node is a
	// founder.
	Ask []Member
}

// abortAfter is how many times a proposal is sent to an unresponsive node before it is withdrawn.
// Right after startup, when retries are fastest, that takes about 10 s.
const abortAfter = 18

// Form blocks until this node has created a cluster together with others or has discovered an
// existing one, or until ctx is done. The Link must stay open afterwards, because the other
// founders still poll it. After a restart, a node that still has no cluster calls Form again.
func Form(ctx context.Context, c FormConfig) (Formation, error) {
	n, err := newFormer(c)
	if err != nil {
		return Formation{}, fmt.Errorf("form a cluster: %w", err)
	}

	for round := 0; ; round++ {
		got, err := n.round(ctx)
		if err != nil {
			return Formation{}, fmt.Errorf("form a cluster: %w", err)
		}
		if got != nil {
			return *got, nil
		}
		if !artifact.Sleep(ctx, retryAfter(round, c.Link.config.pause)) {
			return Formation{}, fmt.Errorf("form a cluster: %w", ctx.Err())
		}
	}
}

// retryAfter returns a jittered delay to wait after the given failed attempt, counted from 0. The
// mean grows from longest/20 to longest. It starts short because nodes usually start together and
// need only a few attempts to agree.
func retryAfter(try int, longest time.Duration) time.Duration {
	const steps = 20
	mean := longest * time.Duration(min(try+1, steps)) / steps
	return mean/2 + mrand.N(mean)
}

// former holds the state of one call to [Form].
type former struct {
	*forming
	config       FormConfig
	seeds        *Seeds
	maxAddresses int            // largest number of addresses that --join has resolved to
	addressCount map[string]int // for each node id, how many addresses reached that node in the last poll
	// missed counts the attempts to send this node's proposal in which at least one node did not
	// respond.
	missed int
	logged logLimiter
}

func newFormer(c FormConfig) (*former, error) {
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Resolver == nil {
		c.Resolver = net.DefaultResolver
	}

	even := c.Expect > 0 && c.Expect%2 == 0
	if c.Expect < 0 || c.Expect > maxServers || even {
		return nil, fmt.Errorf("--bootstrap-expect %d: want an odd number up to %d, usually 3; an even one survives no more losses than the odd one below it",
			c.Expect, maxServers)
	}
	if c.Expect == 0 && len(c.Join) == 0 {
		return nil, errors.New("there is no node to join: name another node with --join")
	}
	seeds, err := ParseSeeds(c.Join)
	if err != nil {
		return nil, err
	}

	have, err := readRecord(c.File, c.Link.Self().Node)
	if err != nil {
		return nil, err
	}

	f := &forming{link: c.Link, file: c.File, expect: c.Expect, have: have}
	if c.Link.Self().Role == "replica" {
		f.expect = 0 // a replica does not vote, so it cannot be a founder
	}
	c.Link.forming.Store(f)
	return &former{forming: f, config: c, seeds: seeds}, nil
}

// round polls all nodes once and acts on their states. It returns a nil Formation if there is no
// cluster yet.
func (n *former) round(ctx context.Context) (*Formation, error) {
	// Read the accepted proposal before polling, because one may be accepted during the poll. The
	// proposer's response could then predate that proposal, and would be mistaken for a withdrawal.
	before := n.current()
	if before != nil && before.State == stateFormed {
		return founded(before.Proposal), nil
	}

	seen := n.ask(ctx, n.addresses(ctx, before))
	if before != nil {
		return n.follow(ctx, *before, seen)
	}
	if cluster, ask := n.existing(seen); cluster != "" && n.join(cluster) {
		return &Formation{Cluster: cluster, Ask: ask}, nil
	}

	if p, ok := n.suggest(seen); ok {
		if ok, err := n.propose(p); !ok || err != nil {
			return nil, err
		}
		n.missed = 0
		n.config.Log.Info("proposing to found a cluster", "cluster", p.Cluster, "nodes", names(p.Servers))
		return n.collect(ctx, p)
	}
	return nil, nil
}

func founded(p Proposal) *Formation { return &Formation{Cluster: p.Cluster, Servers: p.Servers} }

// addresses returns the addresses to poll: those from --join, and those of the nodes in the
// accepted proposal.
func (n *former) addresses(ctx context.Context, have *record) []string {
	addrs, err := n.seeds.Resolve(ctx, n.config.Resolver)
	if err != nil {
		n.warn("cannot look up all of --join, trying again", "err", err)
	}
	n.maxAddresses = max(n.maxAddresses, len(addrs))

	if have != nil {
		for _, m := range have.Proposal.Servers {
			addrs = append(addrs, m.Address)
		}
	}
	slices.Sort(addrs)
	return slices.Compact(addrs)
}

// ask polls the given addresses, and returns the states of the other nodes that responded, by id.
func (n *former) ask(ctx context.Context, addrs []string) map[string]formState {
	self := n.link.Self()
	seen := map[string]formState{}
	addressCount := map[string]int{}
	var mu sync.Mutex // guards seen and addressCount
	var g errgroup.Group
	g.SetLimit(16)

	for _, addr := range addrs {
		if addr == self.Address {
			mu.Lock()
			addressCount[self.Node]++
			mu.Unlock()
			continue
		}

		g.Go(func() error {
			st, err := n.askOne(ctx, addr)
			if err != nil {
				n.warnNoState(addr, err)
				return nil
			}

			mu.Lock()
			defer mu.Unlock()
			addressCount[st.Hello.Node]++
			if st.Hello.Node != self.Node {
				seen[st.Hello.Node] = st
			}
			return nil
		})
	}
	_ = g.Wait() // no call returns an error

	n.mu.Lock()
	n.sees = slices.Sorted(maps.Keys(seen))
	n.mu.Unlock()
	n.addressCount = addressCount
	return seen
}

func (n *former) warnNoState(addr string, err error) {
	what := "a node in --join does not answer, trying again"
	if n.link.reportRefusal(err) {
		what = "the handshake with a node in --join was refused, trying again"
	}
	n.warn(what, "address", addr, "err", err)
}

// possibleNodes returns how many nodes may exist, including those that do not answer.
func (n *former) possibleNodes() int {
	count := n.maxAddresses
	for _, a := range n.addressCount {
		count -= a - 1 // a node with several addresses counts once
	}
	if n.addressCount[n.link.Self().Node] == 0 {
		count++ // this node is not listed in --join, so count it separately
	}
	return count
}

func (n *former) askOne(ctx context.Context, addr string) (st formState, err error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	b, err := n.link.Call(ctx, Request{Addr: addr, Path: "/v1/form"}, nil, maxForm)
	if err != nil {
		return st, err
	}
	return parseFormState(b)
}

// existing returns the id of the cluster that the polled nodes belong to, and the members to ask
// for admission. The id is empty if they belong to no cluster, or to different ones.
func (n *former) existing(seen map[string]formState) (cluster string, ask []Member) {
	for _, st := range seen {
		c := st.Hello.Cluster
		if c == "" && st.Formed {
			c = st.Proposal.Cluster
		}
		if c == "" {
			continue
		}

		if cluster != "" && c != cluster {
			n.warn("the nodes in --join belong to different clusters, so this one joins none: correct --join",
				"cluster", cluster, "other", c)
			return "", nil
		}
		cluster = c
		if st.Leader != nil {
			ask = append(ask, *st.Leader)
		}
	}

	for _, st := range seen {
		if st.Hello.Cluster == cluster || st.Formed {
			ask = append(ask, st.Hello.Member())
		}
	}
	return cluster, ask
}

// suggest returns a new proposal if this node should make one. That requires enough nodes that can
// reach this one and have not accepted a proposal, and this node's id must be the lowest among
// them.
func (n *former) suggest(seen map[string]formState) (p Proposal, ok bool) {
	self := n.link.Self()
	if n.expect == 0 {
		return p, false
	}
	if nodes := n.possibleNodes(); nodes >= 2*n.expect {
		n.warn("--bootstrap-expect is not more than half of the addresses in --join, so that two clusters could be founded; this node founds none: raise it, or name fewer addresses",
			"expect", n.expect, "addresses", nodes)
		return p, false
	}

	free := []Member{self.Member()}
	for id, st := range seen {
		switch {
		case st.Hello.Cluster != "" || st.Formed:
			return p, false // another node already belongs to a cluster
		case !st.Ready || st.Proposal != nil || st.Expect == 0:
		case st.Expect != n.expect:
			n.warn("another node expects another number of nodes: start all with the same --bootstrap-expect",
				"node", st.Hello.String(), "expect", n.expect, "other", st.Expect)
		case slices.Contains(st.Sees, self.Node) && id == st.Hello.Node && st.Hello.Address != "":
			free = append(free, st.Hello.Member())
		}
	}

	slices.SortFunc(free, func(a, b Member) int { return strings.Compare(a.ID, b.ID) })
	if len(free) < n.expect || free[0].ID != self.Node {
		return p, false
	}
	return Proposal{Cluster: rand.Text(), Expect: n.expect, Servers: free[:n.expect:n.expect]}, true
}

// follow takes the next step for a proposal that this node has already accepted. If the cluster has
// been formed, it finishes. Otherwise the proposer resends or withdraws the proposal, and any other
// node checks whether it was withdrawn.
func (n *former) follow(ctx context.Context, have record, seen map[string]formState) (*Formation, error) {
	p := have.Proposal
	for _, st := range seen {
		// The proposed cluster has been created if another node already belongs to it, or reports
		// that all founding nodes have accepted the proposal.
		if st.Hello.Cluster == p.Cluster || st.Formed && st.Proposal.Cluster == p.Cluster {
			return n.finish(p)
		}
	}

	proposer := p.Servers[0]
	if proposer.ID != n.link.Self().Node {
		st, ok := seen[proposer.ID]
		takenBack := ok && st.Ready && (st.Proposal == nil || st.Proposal.Cluster != p.Cluster)
		if takenBack || ok && st.Hello.Cluster != "" {
			return nil, n.release(p.Cluster, proposer.ID, "released")
		}
		n.warn("waiting for the node that proposed the cluster; if it is lost for good: stop this node, remove "+n.file+", and start it again",
			"node", short(proposer.ID), "address", proposer.Address)
		return nil, nil
	}

	for _, st := range seen {
		if st.Hello.Cluster != "" || st.Formed {
			return nil, n.abort(ctx, p, "there is a cluster already")
		}
	}
	return n.collect(ctx, p)
}

// collect asks all founders to accept this node's proposal.
func (n *former) collect(ctx context.Context, p Proposal) (*Formation, error) {
	errs := n.broadcast(ctx, p, "/v1/form/propose")
	var missing error
	for i, err := range errs {
		if err == nil {
			continue
		}
		if isRejection(err) {
			return nil, n.abort(ctx, p, fmt.Sprintf("node %s: %v", short(p.Servers[i].ID), err))
		}
		missing = fmt.Errorf("node %s at %s: %w", short(p.Servers[i].ID), p.Servers[i].Address, err)
	}
	if missing == nil {
		return n.finish(p)
	}

	n.missed++
	if n.missed >= abortAfter {
		n.missed = 0
		return nil, n.abort(ctx, p, missing.Error())
	}
	return nil, nil
}

// isRejection reports whether a node rejected a proposal, as opposed to not answering.
func isRejection(err error) bool {
	if e, ok := errors.AsType[*StatusError](err); ok {
		return e.Code == http.StatusConflict || e.Code == http.StatusBadRequest || e.Code == http.StatusNotFound
	}
	return ClassOf(err) != "" && ClassOf(err) != Busy
}

// broadcast posts p to the other founders, and returns their errors in the order of p.Servers.
func (n *former) broadcast(ctx context.Context, p Proposal, path string) []error {
	body, _ := json.Marshal(p) // cannot fail: p contains only strings and numbers
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	errs := make([]error, len(p.Servers))
	var wg sync.WaitGroup
	for i, m := range p.Servers[1:] {
		wg.Go(func() {
			q := Request{Node: m.ID, Addr: m.Address, Method: "POST", Path: path}
			_, errs[i+1] = n.link.Call(ctx, q, body, maxText)
		})
	}
	wg.Wait()
	return errs
}

// abort withdraws this node's proposal. It first deletes the local copy, so that the cluster can
// never be formed, and then notifies the other founders. A node that misses the message finds out
// on its next poll.
func (n *former) abort(ctx context.Context, p Proposal, why string) error {
	n.config.Log.Info("withdrawing the proposal to found a cluster", "cluster", p.Cluster, "err", why)
	if err := n.release(p.Cluster, p.Servers[0].ID, "aborted"); err != nil {
		return err
	}
	n.broadcast(ctx, p, "/v1/form/abort")
	return nil
}

func (n *former) finish(p Proposal) (*Formation, error) {
	ok, err := n.form(p)
	if !ok || err != nil {
		return nil, err
	}
	n.config.Log.Info("a cluster was founded", "cluster", p.Cluster, "nodes", names(p.Servers))
	return founded(p), nil
}

// warn logs each message at most once a minute.
func (n *former) warn(what string, args ...any) {
	key := what
	if len(args) > 1 {
		key += fmt.Sprint(args[1])
	}
	if n.logged.allow(key, time.Now()) {
		n.config.Log.Warn(what, args...)
	}
}
