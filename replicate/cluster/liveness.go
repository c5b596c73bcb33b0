package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

const watchInterval = 250 * time.Millisecond

// cancelWhen calls reason periodically and after a failover. It returns a context that is cancelled
// as soon as reason returns an error, with that error as the cause. It is used to stop waiting for a
// frozen peer whose connections stay open.
func (m *Members) cancelWhen(ctx context.Context, reason func() error) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	failover := m.nextFailover()

	go func() {
		for {
			select {
			case <-time.After(watchInterval):
			case <-failover:
				failover = m.nextFailover()
			case <-ctx.Done():
				return
			}

			if err := reason(); err != nil {
				cancel(err)
				return
			}
		}
	}()
	return ctx, func() { cancel(nil) }
}

// WhileAlive returns a context that is cancelled when the member stops answering status requests.
func (m *Members) WhileAlive(ctx context.Context, o peer.Member) (context.Context, context.CancelFunc) {
	return m.cancelWhen(ctx, func() error { return m.checkAlive(o) })
}

func (m *Members) checkAlive(o peer.Member) error {
	if s, ok := m.Seen(o.ID); ok && !s.Healthy && !s.At.IsZero() {
		return fmt.Errorf("node %s does not respond any more: %w", o.Name, artifact.ErrUnavailable)
	}
	return nil
}

// WhileLeader returns a context that is cancelled when a node other than id becomes the leader.
func (m *Members) WhileLeader(ctx context.Context, id string) (context.Context, context.CancelFunc) {
	return m.cancelWhen(ctx, func() error {
		if lead, ok := m.Leader(); ok && lead.ID != id {
			return fmt.Errorf("another node leads now: %w", artifact.ErrUnavailable)
		}
		return nil
	})
}

// LeaderFailed marks a leader that Raft has replaced as unhealthy, until it responds to a poll.
// Requests that wait for it end at once.
func (m *Members) LeaderFailed(id string) {
	if table := m.table.Load(); table != nil {
		(*table).Missed(id, errors.New("it stopped sending heartbeats, and another leader was elected"))
	}
	if waiters := m.failover.Swap(new(make(chan struct{}))); waiters != nil {
		close(*waiters)
	}
}

// nextFailover returns a channel that the next call of [Members.LeaderFailed] closes.
func (m *Members) nextFailover() <-chan struct{} {
	m.failover.CompareAndSwap(nil, new(make(chan struct{})))
	return *m.failover.Load()
}

// searchAfter is how long FindMoved waits for a leader before each search. It is longer than a
// normal election.
const searchAfter = 5 * time.Second

// FindMoved probes the seed addresses whenever there is no leader, looking for members whose
// address has changed. This is needed if all nodes move at once, since none of the registered
// addresses works then. It runs until ctx is done.
func (l *RaftLog) FindMoved(ctx context.Context, seeds *peer.Seeds, log *slog.Logger) {
	for {
		leader, _, leaderChanged := l.Replica.Leader()
		var search <-chan time.Time // stays nil while there is a leader
		if leader == "" {
			search = time.After(searchAfter)
		}

		select {
		case <-ctx.Done():
			return
		case <-leaderChanged:
			continue
		case <-search:
		}

		addrs, _ := seeds.Resolve(ctx, net.DefaultResolver) // on an error, use the partial result
		for _, addr := range addrs {
			l.probe(ctx, addr, log)
		}
	}
}

// probe contacts addr. If it finds a member whose address has changed, it passes the new address to
// the node table.
func (l *RaftLog) probe(ctx context.Context, addr string, log *slog.Logger) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()

	hello, err := l.Link.Probe(ctx, addr)
	if err != nil || hello.Cluster != l.Link.Self().Cluster || hello.Address == "" {
		return
	}

	for _, m := range l.Members.Others() {
		if m.ID == hello.Node && m.Address != hello.Address {
			log.Info("a member of the cluster has a new address",
				"node", hello.Name, "was", m.Address, "is", hello.Address)
			l.Replica.Table.Found(m.ID, hello.Address)
		}
	}
}
