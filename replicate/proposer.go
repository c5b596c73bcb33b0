package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/base/report/trace"
	"modmirror/replicate/catalog"
)

// errLeaderChanged means that a proposal did not reach the leader, or that the leader changed while
// handling it. The caller should retry. The command may already have been committed, but every
// command is safe to repeat.
var errLeaderChanged = fmt.Errorf("the leadership moved: %w", artifact.ErrUnavailable)

// maxRedirects is the maximum number of redirects in one attempt to forward a proposal.
const maxRedirects = 3

// Proposer submits commands to the Raft log. On a follower it forwards them to the leader. On the
// leader it checks and queues them.
type Proposer struct {
	core      *raftCore
	catalog   *catalog.DB
	progress  *Progress
	queue     *proposalQueue
	levels    *Levels
	databases *databaseFilter
	acks      ackChecker
	name      string  // the name of this node
	network   Network // may be nil
	monitor   Monitor
	commits   commitWatch

	// lastAccepted maps a peer's id to the time of its last proposal that found no entry stalled.
	lastAccepted sync.Map
	// overdue counts the voters' proposals that have been arriving for longer than symptomInterval.
	overdue atomic.Int32
}

// commit is like [Proposer.propose], for commands that need no acknowledgements of stored blobs and
// have no result.
func (p *Proposer) commit(ctx context.Context, c catalog.Command) error {
	_, err := p.propose(ctx, c)
	return err
}

// propose commits a command and waits until this node has applied it. While the leader is unknown
// or changing, it retries for as long as an election may take.
func (p *Proposer) propose(ctx context.Context, c catalog.Command, acks ...artifact.Ack) (_ catalog.Result, err error) {
	cmd, err := p.encode(ctx, c)
	if err != nil {
		return catalog.Result{}, err
	}

	defer trace.Begin(ctx, trace.Commit).End()
	defer trace.Follow(ctx, p.progress.DiskSteps()).End()
	p.commits.begin()
	defer func() { p.commits.end(err) }()

	begin := time.Now()
	for try := 0; ; try++ {
		leaderChanged := p.core.liveness.leaderChanged.wait()
		r, err := p.proposeOnce(ctx, c, forwardRequest{acks: acks, cmd: cmd})
		if !errors.Is(err, errLeaderChanged) || p.network == nil {
			return r, err
		}

		giveUp := p.shouldStopWaiting(begin) || p.monitor.Health(p.leader().ID).OneWay
		// If ctx is done, continue to the select below, so that the caller gets the context's
		// error.
		if giveUp && ctx.Err() == nil {
			if !errors.Is(err, artifact.ErrNoQuorum) {
				err = fmt.Errorf("%w: %w", err, artifact.ErrNoQuorum)
			}
			return catalog.Result{}, err
		}

		select {
		case <-leaderChanged:
		case <-time.After(min(backoff(try), p.core.timing.lanTimeout)):
		case <-p.core.closing:
			return catalog.Result{}, errClosed
		case <-ctx.Done():
			return catalog.Result{}, fmt.Errorf("%w: %w: %w", ctx.Err(), err, artifact.ErrNoQuorum)
		}
	}
}

// encode returns the encoded form of a command, or an error if the log cannot accept it.
func (p *Proposer) encode(ctx context.Context, c catalog.Command) ([]byte, error) {
	cmd, err := catalog.AppendCommand(nil, c)
	if err != nil {
		return nil, err
	}
	if len(cmd) > maxCommandBytes {
		return nil, fmt.Errorf("a command of %d bytes is too large for the log (%d): %w",
			len(cmd), maxCommandBytes, catalog.ErrInvalid)
	}

	// The leader checks the feature level too. But only this node can wait for it to rise, and a
	// leader of the previous release could only report an unknown command.
	return cmd, p.levels.awaitAllowed(ctx, c)
}

// proposeVia makes one attempt to commit a command through forward; see [Publisher.ProposeManifestVia].
func (p *Proposer) proposeVia(ctx context.Context, c catalog.Command, acks []artifact.Ack,
	forward func(context.Context, []byte) ([]byte, error)) (catalog.Result, error) {
	cmd, err := p.encode(ctx, c)
	if err := cmp.Or(err, p.core.guard.Err(), p.core.refusal.err()); err != nil {
		return catalog.Result{}, err
	}

	data, err := forward(ctx, appendRequest(nil, forwardRequest{acks: acks, cmd: cmd}))
	if err != nil {
		return catalog.Result{}, fmt.Errorf("contact the leader: %v: %w", err, errLeaderChanged)
	}
	fault.Point(fault.LeaderSaid)

	resp, err := parseResponse(data)
	switch {
	case err != nil:
		return catalog.Result{}, fmt.Errorf("response from the leader: %w: %w", err, artifact.ErrMalformed)
	case resp.redirect:
		return catalog.Result{}, errLeaderChanged
	}
	return p.awaitLocalResult(ctx, c, resp.Result)
}

// shouldStopWaiting reports whether a call that began at the given time should stop waiting for a
// leader.
func (p *Proposer) shouldStopWaiting(begin time.Time) bool {
	remaining := p.core.remainingElectionTime(begin)
	if remaining <= 0 {
		return true
	}

	// Give up early if too few voters respond to elect a leader. Some of them may just be starting,
	// so first allow time for one round of voting.
	elapsed := p.core.electionTime() - remaining
	firstRoundOver := elapsed >= 2*p.core.timing.heartbeatTimeout()
	return firstRoundOver && p.inMinority()
}

// inMinority reports whether there is no leader, and too few voters respond to elect one.
func (p *Proposer) inMinority() bool {
	return !p.core.hasLeader() && p.core.voterHealth(p.monitor).quorum().IsLost()
}

// proposeOnce submits the command if this node is the leader, and otherwise forwards it.
func (p *Proposer) proposeOnce(ctx context.Context, c catalog.Command, req forwardRequest) (catalog.Result, error) {
	err := p.core.checkWritable()
	if err == nil {
		return p.submit(ctx, c, req)
	}

	to := p.leader()
	canForward := p.network != nil && to.ID != "" && to.ID != p.core.id
	if !errors.Is(err, errLeaderChanged) || !canForward {
		return catalog.Result{}, err
	}
	return p.forwardTo(ctx, to, c, appendRequest(nil, req))
}

func (p *Proposer) leader() Member {
	addr, id := p.core.leader()
	return Member{
		ID:      string(id),
		Address: cmp.Or(p.core.addresses.lookup(string(id)), string(addr)),
		Voter:   id != "",
	}
}

// proposeViaMembers sends c to each of the other members in turn, until it finds one that is the
// leader or knows who is.
func (p *Proposer) proposeViaMembers(ctx context.Context, c catalog.Command) error {
	if p.network == nil {
		return errLeaderChanged
	}
	cmd, err := catalog.AppendCommand(nil, c)
	if err != nil {
		return err
	}

	for _, s := range p.core.otherServers() {
		addr := cmp.Or(p.core.addresses.lookup(string(s.ID)), string(s.Address))
		to := Member{ID: string(s.ID), Address: addr, Voter: s.Suffrage == raft.Voter}

		// The timeout allows for a few round trips, but not for an election.
		ctx, cancel := context.WithTimeout(ctx, 5*p.core.timing.lanTimeout)
		_, err := p.forwardTo(ctx, to, c, appendRequest(nil, forwardRequest{cmd: cmd}))
		cancel()
		if err == nil || artifact.IsNeverCommitted(err) {
			return err
		}
	}
	return errLeaderChanged
}

// forwardTo sends a proposal to the presumed leader, and follows redirects.
func (p *Proposer) forwardTo(ctx context.Context, to Member, c catalog.Command, body []byte) (catalog.Result, error) {
	for range maxRedirects {
		data, err := p.network.Forward(ctx, to, body)
		if err != nil {
			return catalog.Result{}, fmt.Errorf("contact the leader %s: %w: %w", to.ID, err, errLeaderChanged)
		}
		fault.Point(fault.LeaderSaid)

		resp, err := parseResponse(data)
		if err != nil {
			return catalog.Result{}, fmt.Errorf("response from the leader %s: %w: %w", to.ID, err, artifact.ErrMalformed)
		}

		if !resp.redirect {
			return p.awaitLocalResult(ctx, c, resp.Result)
		}
		if resp.leader.ID == "" || resp.leader.ID == to.ID || resp.leader.ID == p.core.id {
			return catalog.Result{}, fmt.Errorf("node %s does not lead: %w", to.ID, errLeaderChanged)
		}
		to = resp.leader
	}
	return catalog.Result{}, fmt.Errorf("redirected %d times: %w", maxRedirects, errLeaderChanged)
}

// awaitLocalResult waits until this node has applied the entry that the leader reported. For a
// publication, it reads the resulting manifest from the local catalog instead of trusting the
// leader's response.
func (p *Proposer) awaitLocalResult(ctx context.Context, c catalog.Command, r catalog.Result) (catalog.Result, error) {
	if err := p.progress.AwaitApplied(ctx, r.Index); err != nil {
		return catalog.Result{}, err
	}

	pub, ok := catalog.PublicationOf(c)
	hasManifest := ok && (r.Err == nil || errors.Is(r.Err, artifact.ErrConflict))
	if !hasManifest {
		return r, r.Err
	}

	manifest, err := p.catalog.Manifest(ctx, pub.Manifest.Module)
	if err != nil {
		return catalog.Result{}, fmt.Errorf("the leader says that %s is committed at index %d: %v: %w",
			pub.Manifest.Module, r.Index, err, artifact.ErrUnavailable)
	}
	r.Manifest = manifest
	return r, r.Err
}

// Receive calls read, which reads a request that contains the proposal of the peer sender. If a voter's
// takes longer than symptomInterval, the leader tests its links; see [linkWatch].
func (p *Proposer) Receive(sender string, read func() ([]byte, error)) ([]byte, error) {
	if slices.Contains(p.core.voters(), sender) {
		timer := time.AfterFunc(symptomInterval, func() { p.overdue.Add(1) })
		defer func() {
			if !timer.Stop() {
				p.overdue.Add(-1)
			}
		}()
	}
	return read()
}

// Accept handles a proposal that a peer has forwarded, and returns the encoded response. sender is
// that peer's id. An error means that body is malformed.
func (p *Proposer) Accept(ctx context.Context, sender string, body []byte) ([]byte, error) {
	req, c, err := parseRequest(body)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", err, artifact.ErrMalformed)
	}

	arrived, earlier := time.Now(), p.core.raft.LastIndex()
	r, err := p.submit(ctx, c, req)
	r.Err = err

	// An error proves no failure, because a follower that applies the entry first cancels its request.
	if p.core.raft.CommitIndex() >= earlier {
		p.lastAccepted.Store(sender, arrived)
	}

	// If this node cannot write or is shutting down, another node will soon become the leader.
	// Respond with a redirect, so that the peer retries.
	core := p.core
	cannotWrite := err != nil && (errors.Is(err, errFull) || core.guard.Paused() != nil)
	willBeReplaced := cannotWrite && !core.isOnlyVoter()
	if errors.Is(err, errLeaderChanged) || willBeReplaced || core.stopping() {
		return appendResponse(nil, forwardResponse{redirect: true, leader: p.leader()})
	}
	return appendResponse(nil, forwardResponse{Result: r})
}

// proposeAsLeader commits c only if this node is the leader. It never forwards or retries.
func (p *Proposer) proposeAsLeader(ctx context.Context, c catalog.Command) error {
	cmd, err := catalog.AppendCommand(nil, c)
	if err != nil {
		return err
	}
	_, err = p.submit(ctx, c, forwardRequest{cmd: cmd})
	return err
}

// submit runs the leader's checks on a command, queues its encoded form from req, and waits until
// it is applied. After a context error or [artifact.ErrUnavailable], the command may still be
// committed later.
func (p *Proposer) submit(ctx context.Context, c catalog.Command, req forwardRequest) (catalog.Result, error) {
	if err := p.core.checkWritable(); err != nil {
		return catalog.Result{}, err
	}
	if err := p.checkCaughtUp(ctx, func() error { return p.levels.checkAllowed(c) }); err != nil {
		return catalog.Result{}, err
	}
	if err := p.databases.check(c, p.name); err != nil {
		return catalog.Result{}, err
	}
	if c, ok := c.(catalog.RegisterCommand); ok {
		if err := p.checkNotRunning(ctx, c.Peer); err != nil {
			return catalog.Result{}, err
		}
		if err := p.levels.prepareRegistration(ctx, p, c.Peer); err != nil {
			return catalog.Result{}, err
		}
	}

	if err := p.awaitClock(ctx, c); err != nil {
		return catalog.Result{}, err
	}

	queued := &proposal{ctx: ctx, cmd: req.cmd, result: make(chan catalog.Result, 1), members: p.core.servers()}
	if pub, ok := catalog.PublicationOf(c); ok {
		queued.checkAcks = func() error { return p.acks.check(ctx, pub, req.acks) }
		if err := p.checkCaughtUp(ctx, queued.checkAcks); err != nil {
			return catalog.Result{}, err
		}
	}
	return p.queue.submit(queued)
}

// checkCaughtUp runs a check that reads the leader's catalog, and repeats a failed one after catching
// up. A proposal may rely on an entry that its follower has applied before the leader, such as a new
// feature level or the follower's registration; see [raftadapter].
func (p *Proposer) checkCaughtUp(ctx context.Context, check func() error) error {
	err := check()
	if err == nil {
		return nil
	}

	if p.catchUp(ctx) != nil {
		return cmp.Or(p.core.checkWritable(), err) // a new leader will decide again
	}
	return check()
}

// catchUp waits until the leader has applied every entry that a follower may have applied.
func (p *Proposer) catchUp(ctx context.Context) error {
	index, err := p.progress.CommittedIndex(ctx)
	if err != nil {
		return err
	}
	return p.progress.AwaitApplied(ctx, index)
}

// checkNotRunning refuses to register a node if the previously registered process with the same
// node id is still running. The new process must then be using a copy of the data directory, even
// if its start counter, node.Starts, looks up to date.
func (p *Proposer) checkNotRunning(ctx context.Context, node catalog.Peer) error {
	if p.network == nil || node.ID == p.core.id {
		return nil
	}

	var old catalog.Peer
	err := p.catalog.View(func(s catalog.Tx) (err error) {
		old, _, err = s.Peer(node.ID)
		return err
	})
	if err != nil {
		return err
	}
	if old.ID == "" || old.Boot == node.Boot || !p.network.Running(ctx, old) {
		return nil
	}

	return fmt.Errorf("node %s (%s), start %d: %w: start %d still runs at %s",
		node.Name, node.ID, node.Starts, catalog.ErrClone, old.Starts, old.Address)
}
