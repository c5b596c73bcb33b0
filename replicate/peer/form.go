package peer

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	mrand "math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/base/task"
)

// This file drives the bootstrap protocol, in which new nodes agree to create ("found") exactly one
// cluster, or discover an existing one. formpoll.go polls the other nodes, and forming.go contains
// the persistent state and the HTTP handlers. The package documentation explains why the protocol
// is safe.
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

// maxFailedSends is how many times this node sends its proposal for a new cluster to an
// unresponsive node before it withdraws the proposal. Right after startup, when retries are
// fastest, that takes about 10 s.
const maxFailedSends = 18

// Form blocks until this node has created a cluster together with others or has discovered an
// existing one, or until ctx is done. The Link must stay open afterwards, because the other
// founders still poll it. After a restart, a node that still has no cluster calls Form again.
func Form(ctx context.Context, c FormConfig) (Formation, error) {
	n, err := newBootstrapper(c)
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
		if !task.Sleep(ctx, retryDelay(round, c.Link.config.maxRetryDelay)) {
			return Formation{}, fmt.Errorf("form a cluster: %w", ctx.Err())
		}
	}
}

// retryDelay returns a jittered delay to wait after the given failed attempt, counted from 0. The
// mean grows from longest/20 to longest. It starts short because nodes usually start together and
// need only a few attempts to agree.
func retryDelay(try int, longest time.Duration) time.Duration {
	const steps = 20
	mean := longest * time.Duration(min(try+1, steps)) / steps
	return mean/2 + mrand.N(mean)
}

// bootstrapper holds the state of one call to [Form].
type bootstrapper struct {
	*bootstrapState
	config       FormConfig
	seeds        *Seeds
	maxAddresses int            // largest number of addresses that --join has resolved to
	addressCount map[string]int // for each node id, how many addresses reached that node in the last poll
	// failedSends counts the attempts to send this node's proposal in which at least one node did
	// not respond.
	failedSends int
	logLimit    logLimiter
	started     time.Time
}

func newBootstrapper(c FormConfig) (*bootstrapper, error) {
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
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

	accepted, err := readRecord(c.File, c.Link.Self().Node)
	if err != nil {
		return nil, err
	}

	f := &bootstrapState{link: c.Link, file: c.File, expect: c.Expect, accepted: accepted}
	if c.Link.Self().Role == "replica" {
		f.expect = 0 // a replica does not vote, so it cannot be a founder
	}
	c.Link.bootstrap.Store(f)
	return &bootstrapper{bootstrapState: f, config: c, seeds: seeds, started: time.Now()}, nil
}

// round polls all nodes once and acts on their states. It returns a nil Formation if there is no
// cluster yet.
func (n *bootstrapper) round(ctx context.Context) (*Formation, error) {
	// Read the accepted proposal before polling. If this node accepts a proposal during the poll,
	// the proposer's response may be older than the proposal and so not mention it. This node would
	// then wrongly conclude that the proposal was withdrawn.
	accepted := n.acceptedRecord()
	if accepted != nil && accepted.State == stateFormed {
		return formationOf(accepted.Proposal), nil
	}

	states := n.pollAll(ctx, n.addresses(ctx, accepted))
	if accepted != nil {
		return n.resumeProposal(ctx, *accepted, states)
	}
	if cluster, ask := n.existingCluster(states); cluster != "" && n.markJoining(cluster) {
		return &Formation{Cluster: cluster, Ask: ask}, nil
	}

	p, ok := n.draftProposal(states)
	if !ok {
		return nil, nil
	}
	if saved, err := n.acceptOwn(p); !saved || err != nil {
		return nil, err
	}
	n.failedSends = 0
	n.config.Log.Debug("proposing to found a cluster", "cluster", p.Cluster, "nodes", names(p.Servers))
	return n.sendProposal(ctx, p)
}

func formationOf(p Proposal) *Formation { return &Formation{Cluster: p.Cluster, Servers: p.Servers} }

// draftProposal returns a new proposal if this node should be the proposer. Candidate founders are
// the nodes that can reach this node and have not accepted a proposal. There must be enough
// candidates, and this node must have the lowest id among them.
func (n *bootstrapper) draftProposal(states map[string]formState) (p Proposal, ok bool) {
	self := n.link.Self()
	if n.expect == 0 {
		return p, false
	}
	if nodes := n.possibleNodes(); nodes >= 2*n.expect {
		n.warn("--bootstrap-expect is not more than half of the addresses in --join, so that two clusters could be founded; this node founds none: raise it, or name fewer addresses",
			"expect", n.expect, "addresses", nodes)
		return p, false
	}

	candidates := []Member{self.Member()}
	for id, st := range states {
		switch {
		case st.Hello.Cluster != "" || st.Formed:
			return p, false // another node already belongs to a cluster
		case !st.Ready || st.Proposal != nil || st.Expect == 0:
			continue // the node is starting, is bound to another proposal, or only wants to join
		case st.Expect != n.expect:
			n.warn("another node expects a different number of nodes: start all with the same --bootstrap-expect",
				"node", st.Hello.String(), "expect", n.expect, "other", st.Expect)
		case slices.Contains(st.Sees, self.Node) && id == st.Hello.Node && st.Hello.Address != "":
			candidates = append(candidates, st.Hello.Member())
		}
	}

	slices.SortFunc(candidates, func(a, b Member) int { return strings.Compare(a.ID, b.ID) })
	if len(candidates) < n.expect || candidates[0].ID != self.Node {
		return p, false
	}
	return Proposal{Cluster: rand.Text(), Expect: n.expect, Servers: candidates[:n.expect:n.expect]}, true
}

// resumeProposal takes the next step for a proposal that this node has already accepted. If the
// cluster has been formed, it finishes. Otherwise the proposer resends or withdraws the proposal,
// and any other node checks whether it was withdrawn.
func (n *bootstrapper) resumeProposal(ctx context.Context, accepted record,
	states map[string]formState) (*Formation, error) {
	p := accepted.Proposal
	for _, st := range states {
		// The proposed cluster has been created if another node already belongs to it, or reports
		// that all founding nodes have accepted the proposal.
		if st.Hello.Cluster == p.Cluster || st.Formed && st.Proposal.Cluster == p.Cluster {
			return n.finish(p)
		}
	}

	proposer := p.proposer()
	if proposer.ID != n.link.Self().Node {
		st, ok := states[proposer.ID]
		withdrawn := st.Ready && (st.Proposal == nil || st.Proposal.Cluster != p.Cluster)
		inOtherCluster := st.Hello.Cluster != ""
		if ok && (withdrawn || inOtherCluster) {
			return nil, n.release(p.Cluster, proposer.ID, "released")
		}
		n.warnIfLate("waiting for the node that proposed the cluster; if it is permanently lost: stop this node, remove "+n.file+", and start it again",
			"node", short(proposer.ID), "address", proposer.Address)
		return nil, nil
	}

	for _, st := range states {
		if st.Hello.Cluster != "" || st.Formed {
			return nil, n.withdraw(ctx, p, "there is a cluster already")
		}
	}
	return n.sendProposal(ctx, p)
}

// sendProposal asks the other initial members of the proposed cluster to accept p. It returns a nil
// Formation unless all of them do.
func (n *bootstrapper) sendProposal(ctx context.Context, p Proposal) (*Formation, error) {
	errs := n.broadcast(ctx, p, "/v1/form/propose")
	var noAnswerErr error
	for i, err := range errs {
		if err == nil {
			continue
		}
		if isRejection(err) {
			return nil, n.withdraw(ctx, p, fmt.Sprintf("node %s: %v", short(p.Servers[i].ID), err))
		}
		noAnswerErr = fmt.Errorf("node %s at %s: %w", short(p.Servers[i].ID), p.Servers[i].Address, err)
	}
	if noAnswerErr == nil {
		return n.finish(p)
	}

	n.failedSends++
	if n.failedSends >= maxFailedSends {
		n.failedSends = 0
		return nil, n.withdraw(ctx, p, noAnswerErr.Error())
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

// broadcast posts p to the other initial members of the proposed cluster, and returns their errors
// in the order of p.Servers.
func (n *bootstrapper) broadcast(ctx context.Context, p Proposal, path string) []error {
	body, _ := json.Marshal(p) // cannot fail: p contains only strings and numbers
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()

	errs := make([]error, len(p.Servers))
	var wg sync.WaitGroup
	for i, m := range p.Servers[1:] {
		wg.Go(func() {
			q := Request{Node: m.ID, Addr: m.Address, Method: http.MethodPost, Path: path}
			_, errs[i+1] = n.link.Call(ctx, q, body, maxText)
		})
	}
	wg.Wait()
	return errs
}

// withdraw cancels this node's proposal for a new cluster. It first deletes the local copy, so that
// the cluster can never be formed, and then notifies the other founders. A node that misses the
// message finds out on its next poll.
func (n *bootstrapper) withdraw(ctx context.Context, p Proposal, why string) error {
	n.config.Log.Info("withdrawing the proposal to found a cluster", "cluster", p.Cluster, "err", why)
	if err := n.release(p.Cluster, p.proposer().ID, "aborted"); err != nil {
		return err
	}
	n.broadcast(ctx, p, "/v1/form/abort")
	return nil
}

// finish records that the proposed cluster is formed, and returns the result for [Form]. It returns
// nil if the proposal has been withdrawn in the meantime.
func (n *bootstrapper) finish(p Proposal) (*Formation, error) {
	ok, err := n.markFormed(p)
	if !ok || err != nil {
		return nil, err
	}

	log := n.config.Log.Debug
	if p.proposer().ID == n.link.Self().Node {
		log = n.config.Log.Info
	}
	log("a cluster was founded", "cluster", p.Cluster, "nodes", names(p.Servers))
	return formationOf(p), nil
}

// warn logs a warning at most once a minute for each combination of message and first attribute
// value.
func (n *bootstrapper) warn(msg string, args ...any) {
	key := msg
	if len(args) > 1 {
		key += fmt.Sprint(args[1])
	}
	if n.logLimit.allow(key, time.Now()) {
		n.config.Log.Warn(msg, args...)
	}
}

// startGrace is how long nodes that are started together may wait for each other without a warning.
const startGrace = 5 * time.Second

// warnIfLate is like warn, but logs at the debug level during startGrace.
func (n *bootstrapper) warnIfLate(msg string, args ...any) {
	if time.Since(n.started) < startGrace {
		n.config.Log.Debug(msg, args...)
		return
	}
	n.warn(msg, args...)
}
