package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
	"modmirror/replicate/catalog"
)

// errMoved means that the node that got a proposal is not the leader. The command may have been
// committed, but every command is safe to repeat.
var errMoved = fmt.Errorf("the leadership moved: %w", artifact.ErrUnavailable)

// maxHops is the maximum number of redirects in one attempt to forward a proposal.
const maxHops = 3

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
}

// commit is like [Proposer.propose], for commands that need no acks and have no result.
func (p *Proposer) commit(ctx context.Context, c catalog.Command) error {
	_, err := p.propose(ctx, c)
	return err
}

// propose commits a command and waits until this node has applied it. While the leader is unknown
// or changing, it retries for as long as an election may take.
func (p *Proposer) propose(ctx context.Context, c catalog.Command, acks ...artifact.Ack) (catalog.Result, error) {
	cmd, err := catalog.AppendCommand(nil, c)
	if err != nil {
		return catalog.Result{}, err
	}
	if len(cmd) > maxCommand {
		return catalog.Result{}, fmt.Errorf("a command of %d bytes is too large for the log (%d): %w",
			len(cmd), maxCommand, artifact.ErrRefused)
	}

	// The leader checks the feature level too. But a leader that runs an older release could only
	// report an unknown command, so check here for a clearer error.
	if err := p.levels.awaitAllowed(ctx, c); err != nil {
		return catalog.Result{}, err
	}

	begin := time.Now()
	for try := 0; ; try++ {
		moved := p.core.liveness.moved.wait()
		r, err := p.proposeOnce(ctx, c, request{acks, cmd})
		if !errors.Is(err, errMoved) || p.network == nil {
			return r, err
		}

		hopeless := p.hopeless(begin) || p.monitor.OneWay(p.leader().ID)
		// If ctx is done, continue to the select below, so that the caller gets the context's
		// error.
		if hopeless && ctx.Err() == nil {
			if !errors.Is(err, artifact.ErrNoQuorum) {
				err = fmt.Errorf("%w: %w", err, artifact.ErrNoQuorum)
			}
			return catalog.Result{}, err
		}

		select {
		case <-moved:
		case <-time.After(min(backoff(try), p.core.timing.base)):
		case <-p.core.closing:
			return catalog.Result{}, errClosed
		case <-ctx.Done():
			return catalog.Result{}, fmt.Errorf("%w: %w: %w", ctx.Err(), err, artifact.ErrNoQuorum)
		}
	}
}

// hopeless reports whether a call that began at the given time should stop waiting for a leader.
func (p *Proposer) hopeless(begin time.Time) bool {
	left := p.core.electionWait(begin)
	return left <= 0 || left <= 3*p.core.timing.heartbeat() && p.inMinority()
}

// inMinority reports whether there is no leader, and too few voters respond to elect one. Some of
// them may just be starting, so even then [Proposer.hopeless] waits for one round of voting.
func (p *Proposer) inMinority() bool { return !p.core.hasLeader() && p.majoritySilent() }

func (p *Proposer) majoritySilent() bool {
	voters := p.core.voters()
	alive := 0
	for _, id := range voters {
		if id == p.core.id || !p.monitor.Silent(id) {
			alive++
		}
	}
	return alive <= len(voters)/2
}

func (p *Proposer) proposeOnce(ctx context.Context, c catalog.Command, req request) (catalog.Result, error) {
	err := p.core.checkWritable()
	if err == nil {
		return p.submit(ctx, c, req)
	}

	to := p.leader()
	canForward := p.network != nil && to.ID != "" && to.ID != p.core.id
	if !errors.Is(err, errMoved) || !canForward {
		return catalog.Result{}, err
	}
	return p.forwardTo(ctx, to, c, appendRequest(nil, req))
}

func (p *Proposer) leader() Member {
	addr, id := p.core.leader()
	return Member{ID: string(id), Address: cmp.Or(p.core.addresses.lookup(string(id)), string(addr)), Voter: id != ""}
}

// proposeViaMembers sends c to each of the other members in turn, until it finds one that is the
// leader or knows who is.
func (p *Proposer) proposeViaMembers(ctx context.Context, c catalog.Command) error {
	if p.network == nil {
		return errMoved
	}
	cmd, err := catalog.AppendCommand(nil, c)
	if err != nil {
		return err
	}

	for _, s := range p.core.otherServers() {
		addr := cmp.Or(p.core.addresses.lookup(string(s.ID)), string(s.Address))
		to := Member{string(s.ID), addr, s.Suffrage == raft.Voter}

		// The timeout allows for a few round trips, but not for an election.
		ctx, cancel := context.WithTimeout(ctx, 5*p.core.timing.base)
		_, err := p.forwardTo(ctx, to, c, appendRequest(nil, request{cmd: cmd}))
		cancel()
		if err == nil || errors.Is(err, artifact.ErrRefused) {
			return err
		}
	}
	return errMoved
}

// forwardTo sends a proposal to the presumed leader, and follows redirects.
func (p *Proposer) forwardTo(ctx context.Context, to Member, c catalog.Command, body []byte) (catalog.Result, error) {
	for range maxHops {
		data, err := p.network.Forward(ctx, to, body)
		if err != nil {
			return catalog.Result{}, fmt.Errorf("ask the leader %s: %w: %w", to.ID, err, errMoved)
		}
		fault.Point(fault.LeaderSaid)

		a, err := parseAnswer(data)
		if err != nil {
			return catalog.Result{}, fmt.Errorf("answer of the leader %s: %w: %w", to.ID, err, artifact.ErrMalformed)
		}

		if !a.moved {
			return p.confirm(ctx, c, a.Result)
		}
		if a.leader.ID == "" || a.leader.ID == to.ID || a.leader.ID == p.core.id {
			return catalog.Result{}, fmt.Errorf("node %s does not lead: %w", to.ID, errMoved)
		}
		to = a.leader
	}
	return catalog.Result{}, fmt.Errorf("redirected %d times: %w", maxHops, errMoved)
}

// confirm waits until this node has applied the entry that the leader reported. For a publication,
// it reads the resulting manifest from the local catalog instead of trusting the leader's response.
func (p *Proposer) confirm(ctx context.Context, c catalog.Command, r catalog.Result) (catalog.Result, error) {
	if err := p.progress.AwaitApplied(ctx, r.Index); err != nil {
		return catalog.Result{}, err
	}

	pub, ok := catalog.PublicationOf(c)
	if !ok || r.Err != nil && !errors.Is(r.Err, artifact.ErrConflict) {
		return r, r.Err
	}

	have, err := p.catalog.Manifest(ctx, pub.Manifest.Module)
	if err != nil {
		return catalog.Result{}, fmt.Errorf("the leader says that %s is committed at index %d: %v: %w",
			pub.Manifest.Module, r.Index, err, artifact.ErrUnavailable)
	}
	r.Manifest = have
	return r, r.Err
}

// Accept handles a proposal that a peer has forwarded, and returns the encoded answer. An error
// means that body is malformed.
func (p *Proposer) Accept(ctx context.Context, body []byte) ([]byte, error) {
	req, c, err := parseRequest(body)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", err, artifact.ErrMalformed)
	}

	r, err := p.submit(ctx, c, req)
	r.Err = err

	// If this node cannot write or is shutting down, another node will soon become the leader.
	// Respond with a redirect, so that the peer retries.
	core := p.core
	cannotWrite := err != nil && (errors.Is(err, errFull) || core.guard.Paused() != nil) && !core.onlyVoter()
	if errors.Is(err, errMoved) || cannotWrite || core.stopping() {
		return appendAnswer(nil, answer{moved: true, leader: p.leader()})
	}
	return appendAnswer(nil, answer{Result: r})
}

// proposeAsLeader commits c only if this node leads. It never forwards or retries.
func (p *Proposer) proposeAsLeader(ctx context.Context, c catalog.Command) error {
	cmd, err := catalog.AppendCommand(nil, c)
	if err == nil {
		_, err = p.submit(ctx, c, request{cmd: cmd})
	}
	return err
}

// submit runs the leader's checks on a command, queues its encoded form from req, and waits until
// it is applied. After a context error or [artifact.ErrUnavailable], the command may still be
// committed later.
func (p *Proposer) submit(ctx context.Context, c catalog.Command, req request) (catalog.Result, error) {
	if err := p.core.checkWritable(); err != nil {
		return catalog.Result{}, err
	}
	if err := p.levels.allowed(c); err != nil {
		return catalog.Result{}, err
	}
	if err := p.databases.check(c, p.name); err != nil {
		return catalog.Result{}, err
	}
	if c, ok := c.(catalog.RegisterCommand); ok {
		if err := p.checkNotRunning(ctx, c.Peer); err != nil {
			return catalog.Result{}, err
		}
	}

	queued := &proposal{ctx: ctx, cmd: req.cmd, result: make(chan catalog.Result, 1), members: p.core.servers()}
	if pub, ok := catalog.PublicationOf(c); ok {
		queued.recount = func() error { return p.acks.check(ctx, pub, req.acks) }
		if err := queued.recount(); err != nil {
			return catalog.Result{}, err
		}
	}
	return p.queue.submit(queued)
}

// checkNotRunning refuses to register a node if the previously registered process with the same
// node id is still running. The new process must then be using a copy of the data directory,
// regardless of its start number.
func (p *Proposer) checkNotRunning(ctx context.Context, node catalog.Peer) error {
	if p.network == nil || node.ID == p.core.id {
		return nil
	}

	var old catalog.Peer
	if err := p.catalog.View(func(s catalog.Tx) (err error) { old, _, err = s.Peer(node.ID); return err }); err != nil {
		return err
	}
	if old.ID == "" || old.Boot == node.Boot || !p.network.Running(ctx, old) {
		return nil
	}

	return fmt.Errorf("node %s (%s), start %d: %w: start %d still runs at %s",
		node.Name, node.ID, node.Starts, catalog.ErrClone, old.Starts, old.Address)
}

// Audit commits a row to the cluster's audit log. The error matches [artifact.ErrRefused] if a
// field is empty, too long or unprintable, and [artifact.ErrUnavailable] if the Raft log cannot
// accept entries at the moment.
func (p *Proposer) Audit(ctx context.Context, a catalog.Audit) error {
	a.Number = 0
	a.Time = a.Time.UTC().Round(0)
	if err := a.Check(); err != nil {
		return err
	}
	return p.commit(ctx, catalog.AuditCommand{Audit: a})
}
