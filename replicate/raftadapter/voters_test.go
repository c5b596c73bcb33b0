package raftadapter

import (
	"context"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/base/task"
	"modmirror/mirror/mirrortest/memnet"
)

const heartbeatTimeout = time.Second

// votersConfig describes a cluster on the fake clock. Each id is a letter, and "a" leads at first.
type votersConfig struct {
	ids   string
	older string        // these voters do not call WatchLeader, like those of older releases
	trip  time.Duration // the round-trip time

	// These delays begin once "a" leads. They may be nil.
	packetDelay, diskDelay func() time.Duration
}

// voters is a cluster of raft nodes that use a [Transport].
type voters struct {
	votersConfig
	t       *testing.T
	network *memnet.Network
	nodes   map[string]*voter
	formed  atomic.Bool
}

type voter struct {
	*raft.Raft
	transport *Transport
}

func newVoters(t *testing.T, config votersConfig) *voters {
	c := &voters{votersConfig: config, t: t, nodes: map[string]*voter{}}
	c.network = memnet.New(memnet.Config{Latency: func(memnet.Link) time.Duration {
		return c.trip/2 + c.delay(c.packetDelay)
	}})
	t.Cleanup(func() {
		c.resetConnections()
		time.Sleep(time.Minute) // lets the last timers fire
	})

	var members raft.Configuration
	for id := range strings.SplitSeq(c.ids, "") {
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
	}
	for id := range strings.SplitSeq(c.ids, "") {
		c.nodes[id] = c.start(id, members)
	}

	if err := ElectNow(c.nodes["a"].Raft); err != nil {
		t.Fatal(err)
	}
	c.waitLeader("a")
	time.Sleep(3 * heartbeatTimeout)
	c.formed.Store(true)
	return c
}

func (c *voters) start(id string, members raft.Configuration) *voter {
	host := c.network.Host(id)
	listener, err := host.Listen(id + ":1")
	if err != nil {
		c.t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	transport := NewTransport(TransportConfig{
		Streams: memStreams{listener, host, c.trip}, ID: id, Address: id, Lookup: func(id string) string { return id },
		Conns: new(Conns), Log: log, MaxInFlight: 24,
	})

	conf := raft.DefaultConfig()
	conf.LocalID, conf.Logger = raft.ServerID(id), NewLogger(log)
	conf.HeartbeatTimeout, conf.ElectionTimeout = heartbeatTimeout, heartbeatTimeout
	conf.LeaderLeaseTimeout, conf.CommitTimeout = heartbeatTimeout, heartbeatTimeout/2

	store := delayedStore{raft.NewInmemStore(), func() { task.Sleep(c.t.Context(), c.delay(c.diskDelay)) }}
	snapshots := raft.NewInmemSnapshotStore()
	if err := raft.BootstrapCluster(conf, store, store, snapshots, transport, members); err != nil {
		c.t.Fatal(err)
	}
	r, err := raft.NewRaft(conf, &raft.MockFSM{}, store, store, snapshots, transport)
	if err != nil {
		c.t.Fatal(err)
	}
	transport.Attach(r)

	var watch sync.WaitGroup
	if !strings.Contains(c.older, id) {
		watch.Go(func() { transport.WatchLeader(c.t.Context(), conf.LocalID) })
	}
	c.t.Cleanup(func() {
		shutdown := r.Shutdown()
		transport.Stop()
		shutdown.Error()
		watch.Wait()
	})
	return &voter{r, transport}
}

func (c *voters) delay(next func() time.Duration) time.Duration {
	if next == nil || !c.formed.Load() {
		return 0
	}
	return next()
}

func (c *voters) resetConnections() { c.network.Reset(func(_, _ string) bool { return true }) }

// cut holds back all packets between a voter and the others.
func (c *voters) cut(id, others string) {
	for other := range strings.SplitSeq(others, "") {
		c.network.SetCut(memnet.Link{From: id, To: other}, true)
		c.network.SetCut(memnet.Link{From: other, To: id}, true)
	}
}

// write has the leader append an entry, and waits until it has reached the followers.
func (c *voters) write() {
	for _, n := range c.nodes {
		if n.State() == raft.Leader {
			n.Apply(nil, time.Millisecond)
		}
	}
	time.Sleep(c.trip/2 + time.Millisecond)
}

// waitLeader returns the first of the given voters to lead, and the time that it waited.
func (c *voters) waitLeader(among string) (string, time.Duration) {
	c.t.Helper()
	ids := strings.Split(among, "")
	for begin := time.Now(); time.Since(begin) < time.Minute; time.Sleep(5 * time.Millisecond) {
		if i := slices.IndexFunc(ids, func(id string) bool { return c.nodes[id].State() == raft.Leader }); i >= 0 {
			return ids[i], time.Since(begin)
		}
	}
	c.t.Fatalf("none of %q leads after a minute", among)
	return "", 0
}

// elections counts the terms after that of the first leader, which is term 2.
func (c *voters) elections() (n uint64) {
	for _, v := range c.nodes {
		n = max(n, v.CurrentTerm()-2)
	}
	return n
}

// memStreams implements [Streams]. As between real nodes, a connection takes three round trips.
type memStreams struct {
	net.Listener
	host *memnet.Host
	trip time.Duration
}

func (s memStreams) Dial(ctx context.Context, _, addr string) (net.Conn, error) {
	task.Sleep(ctx, 2*s.trip)
	return s.host.Dial(ctx, addr+":1")
}

// delayedStore calls fsync before it stores entries, a term or a vote.
type delayedStore struct {
	*raft.InmemStore
	fsync func()
}

func (s delayedStore) StoreLogs(entries []*raft.Log) error {
	s.fsync()
	return s.InmemStore.StoreLogs(entries)
}

func (s delayedStore) SetUint64(key []byte, value uint64) error {
	s.fsync()
	return s.InmemStore.SetUint64(key, value)
}
