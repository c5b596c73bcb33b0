package replicate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/replicate/raftadapter"
)

// raftCore bundles the raft instance with the state that the parts of a node need to use it safely.
// [Node] starts it and shuts it down.
type raftCore struct {
	id        string // the id of this node
	guard     *diskGuard
	refusal   *refusal
	timing    *timing
	transport raft.Transport
	peers     *raftadapter.Transport // the same as transport; nil if the node is connected to nothing
	conns     raftadapter.Conns
	addresses addressBook
	liveness  liveness
	futures   raftadapter.Futures

	store *raftadapter.SealedLog // set before raft starts
	raft  *raft.Raft             // set when raft has started
	// started holds the same pointer as the raft field. Goroutines that may run before raft has
	// started must use it instead.
	started atomic.Pointer[raft.Raft]

	// applying is the index of the first entry that the state machine is applying, or 0. Reads see
	// such entries before the caches of the catalog are invalidated.
	applying atomic.Uint64

	// activeLeader is true while this node is the leader and has applied all entries from earlier
	// terms.
	activeLeader atomic.Bool
	// resignedAt is when this node last resigned, or nil; see [linkWatch].
	resignedAt atomic.Pointer[time.Time]

	// maybeDeposedAt is the last time at which another node may have become the leader without this
	// node noticing. It is stored as a time.Time to preserve the monotonic clock reading.
	maybeDeposedAt atomic.Pointer[time.Time]

	transferBlocked task.Signal   // signaled when raft refuses a write because of a leadership transfer
	shutdown        chan struct{} // closed once raft has been told to shut down
	closing         chan struct{} // closed by Node.Close
}

// noTimeout is the timeout argument that makes raft wait indefinitely to enqueue an operation.
const noTimeout = 0

func newRaftCore(c *Config, id string, guard *diskGuard, refusal *refusal) *raftCore {
	core := &raftCore{
		id:              id,
		guard:           guard,
		refusal:         refusal,
		timing:          newTiming(c),
		transferBlocked: task.NewSignal(),
		shutdown:        make(chan struct{}),
		closing:         make(chan struct{}),
	}
	core.addresses.raft = &core.started

	if c.Network == nil {
		_, core.transport = raft.NewInmemTransport(raft.ServerAddress(id))
		return core
	}

	core.peers = raftadapter.NewTransport(raftadapter.TransportConfig{
		Streams:     c.Network,
		ID:          id,
		Address:     c.Self.Address,
		Lookup:      core.addresses.lookup,
		Conns:       &core.conns,
		Log:         c.Log,
		MaxInFlight: maxInFlight,
	})
	core.transport = core.peers
	return core
}

// isolate replaces the transport with one that cannot reach any peer. It must be called before raft
// starts.
func (c *raftCore) isolate() error {
	old := c.transport
	c.peers = nil
	_, c.transport = raft.NewInmemTransport(old.LocalAddr())
	return old.(raft.WithClose).Close()
}

// servers returns the members in the latest Raft configuration, which may not be committed yet.
func (c *raftCore) servers() []raft.Server { return c.raft.GetConfiguration().Configuration().Servers }

func (c *raftCore) otherServers() []raft.Server {
	return slices.DeleteFunc(slices.Clone(c.servers()), func(s raft.Server) bool { return string(s.ID) == c.id })
}

func (c *raftCore) voters() (ids []string) {
	for _, s := range c.servers() {
		if s.Suffrage == raft.Voter {
			ids = append(ids, string(s.ID))
		}
	}
	return ids
}

func (c *raftCore) isMember(id string) bool {
	return slices.ContainsFunc(c.servers(), func(s raft.Server) bool { return string(s.ID) == id })
}

func (c *raftCore) isOnlyVoter() bool { return slices.Equal(c.voters(), []string{c.id}) }

func (c *raftCore) isLeader() bool { return c.raft.State() == raft.Leader }

// leader returns the current leader. While raft is busy, the transport answers heartbeats on its
// behalf and may learn of a new leader before raft does. In that case the new leader is returned.
func (c *raftCore) leader() (raft.ServerAddress, raft.ServerID) {
	if c.peers != nil {
		if addr, id, ok := c.peers.LeaderAfter(c.raft.CurrentTerm(), c.timing.heartbeatTimeout()); ok {
			return addr, id
		}
	}
	return c.raft.LeaderWithID()
}

func (c *raftCore) hasLeader() bool {
	_, id := c.raft.LeaderWithID()
	return id != ""
}

// remainingElectionTime returns how much longer a call should wait for a leader, given the time at
// which the call began. The wait is limited to the duration of one election, counted from the start
// of the call or from the loss of the leader, whichever came first.
func (c *raftCore) remainingElectionTime(begin time.Time) time.Duration {
	if since := c.liveness.noteLeader(c.hasLeader()); !since.IsZero() && since.Before(begin) {
		begin = since
	}
	return c.electionTime() - time.Since(begin)
}

// electionTime returns how long the cluster may need to notice a failed leader and replace it.
func (c *raftCore) electionTime() time.Duration { return 5 * c.timing.heartbeatTimeout() }

// stopping reports whether raft has shut down, or is about to because of Close or a disk fault.
func (c *raftCore) stopping() bool {
	return isClosed(c.shutdown) || isClosed(c.closing) || isClosed(c.guard.Done())
}

// checkWritable returns an error if this node cannot currently append to the log.
func (c *raftCore) checkWritable() error {
	if err := c.guard.Err(); err != nil {
		return err
	}
	return c.checkLeader()
}

// checkLeader returns an error unless this node is the leader. Unlike checkWritable, it succeeds
// even if the disk is full.
func (c *raftCore) checkLeader() error {
	if err := c.guard.Failed(); err != nil {
		return err
	}
	if err := c.refusal.err(); err != nil {
		return err
	}

	if c.isLeader() {
		return nil
	}
	if _, id := c.leader(); id != "" {
		return fmt.Errorf("this node is not the leader, %s is: %w", id, errLeaderChanged)
	}
	return errNoLeader
}

var errNoLeader = artifact.WithText(errors.Join(errLeaderChanged, artifact.ErrNoQuorum),
	"there is no leader: "+artifact.ErrNoQuorum.Error())

// followerCommit returns the commit index on a follower, and 0 on the leader. The log uses the
// index to delay appends while too many committed entries are waiting to be applied. The leader
// needs no such delay, because it has at most maxInFlight entries that it has not applied.
func (c *raftCore) followerCommit() uint64 {
	r := c.started.Load()
	if r == nil || r.State() == raft.Leader {
		return 0
	}
	return r.CommitIndex()
}

// wait calls f and waits for the returned future. It gives up if ctx is done or raft shuts down.
func (c *raftCore) wait(ctx context.Context, f func() raft.Future) error {
	_, answer := raftadapter.Track(&c.futures, f)
	select {
	case err := <-answer:
		c.notifyIfTransferBlocks(err)
		return err
	case <-c.shutdown:
		return raft.ErrRaftShutdown
	case <-ctx.Done():
		return ctx.Err()
	}
}

// barrier appends an empty entry to the log, and waits until this node has applied all entries
// before it. It works only on the leader.
func (c *raftCore) barrier(ctx context.Context) error {
	return c.wait(ctx, func() raft.Future { return c.raft.Barrier(noTimeout) })
}

// notifyIfTransferBlocks wakes [Handover.watch] if err means that raft rejected a write because a
// leadership transfer is in progress.
func (c *raftCore) notifyIfTransferBlocks(err error) {
	if errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		c.transferBlocked.Notify()
	}
}

// announce tells the followers that the entry at index, which this node proposed, is committed.
func (c *raftCore) announce(index uint64) {
	followers := c.otherServers()
	if c.peers == nil || len(followers) == 0 {
		return
	}

	// After an error the followers only learn of the commit later, from raft itself.
	var entry raft.Log
	if c.store.GetLog(index, &entry) == nil {
		c.peers.Announce(c.rpcHeader(), &entry, followers)
	}
}

// rpcHeader returns the header for a Raft request from this node, exactly as raft would build it.
func (c *raftCore) rpcHeader() raft.RPCHeader {
	addr := c.transport.EncodePeer(raft.ServerID(c.id), c.transport.LocalAddr())
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(c.id), Addr: addr}
}
