package raftadapter

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/base/task"
)

// Streams carries raft's connections between nodes.
type Streams interface {
	// The listener accepts Raft connections from peers.
	net.Listener

	// Dial opens a Raft connection to the given node at addr. It must fail if a different node
	// answers. If the error has a Starting method that returns true, the failure is expected and is
	// not logged as an error.
	Dial(ctx context.Context, id, addr string) (net.Conn, error)
}

// TransportConfig configures a [Transport]. All fields are required.
type TransportConfig struct {
	Streams Streams
	ID      string                 // the id of this node
	Address string                 // the address at which peers reach this node
	Lookup  func(id string) string // returns the address of a node, or "" if it is unknown
	Conns   *Conns                 // tracks the transport's connections
	Log     *slog.Logger

	MaxInFlight int // the most entries that the leader has uncommitted at a time
}

// RPCTimeout is the timeout of each Raft message, whatever its size.
const RPCTimeout = 10 * time.Second

const idleConns = 3 // idle connections that are kept to each peer

type address string

func (address) Network() string  { return "tcp" }
func (a address) String() string { return string(a) }

// NewTransport returns the Raft transport of a node. Call [Transport.Attach] once raft has started.
func NewTransport(c TransportConfig) *Transport {
	layer := streamLayer{Streams: c.Streams, id: c.ID, addr: address(c.Address), lookup: c.Lookup, conns: c.Conns}
	return wrapTransport(raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:                layer,
		ServerAddressProvider: layer,
		MaxPool:               idleConns,
		Timeout:               RPCTimeout,
		Logger:                NewLogger(c.Log),

		// Allow for each entry in flight and its announcement, and for raft's own periodic request.
		MaxRPCsInFlight: 2*c.MaxInFlight + 2,
	}))
}

// streamLayer adapts Streams to raft. raft passes only an address to Dial, but Streams also needs
// the node id, to verify that the right node answers. So addresses have the form "id@address".
type streamLayer struct {
	Streams
	id     string
	addr   address
	lookup func(id string) string
	conns  *Conns
}

func (l streamLayer) Accept() (net.Conn, error) {
	for {
		c, err := l.Streams.Accept()
		if err != nil {
			return nil, err
		}
		c, err = l.conns.add(c)
		if !errors.Is(err, errPaused) {
			return c, err
		}
	}
}

// Addr returns the address at which peers reach this node.
func (l streamLayer) Addr() net.Addr { return l.addr }

func (l streamLayer) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	id, addr, ok := strings.Cut(string(to), "@")
	if !ok {
		return nil, fmt.Errorf("the id of the node at %s is not known yet", to)
	}

	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	c, err := l.Streams.Dial(ctx, id, addr)
	if err != nil {
		return nil, err
	}
	return l.conns.add(c)
}

// ServerAddr implements raft.ServerAddressProvider. raft also calls it to look up this node's own
// address.
func (l streamLayer) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	if string(id) == l.id {
		return raft.ServerAddress(l.addr), nil
	}

	addr := l.lookup(string(id))
	if addr == "" {
		return "", errors.New("the address of the node is not known")
	}
	return raft.ServerAddress(string(id) + "@" + addr), nil
}

// Transport wraps raft's transport with two changes: incoming requests go through an [inbox],
// and pipelines cannot block permanently.
//
// A pipeline is a connection on which the leader sends entries in one goroutine and reads the
// responses in another. raft 1.7.3 stops reading if a follower refuses a request or has a newer
// term. Few unread responses are buffered, so the sending goroutine may then block forever. That
// would stop replication to the follower and prevent raft from shutting down. Transport closes
// the pipeline if a send blocks for too long, and raft treats that as a broken connection.
type Transport struct {
	*raft.NetworkTransport
	inbox       *inbox
	candidacy   candidacy
	announcer   announcer
	reliance    reliance
	sendTimeout time.Duration

	mu        sync.Mutex
	pipelines map[*pipeline]bool // guarded by mu
	stopped   bool               // guarded by mu
}

// pipelineSendTimeout is how long a send may block before its pipeline is closed. A send normally
// waits only for the previous response, so this is longer than any response can take.
const pipelineSendTimeout = 2 * RPCTimeout

func wrapTransport(t *raft.NetworkTransport) *Transport {
	return &Transport{
		NetworkTransport: t,
		inbox:            newInbox(t.Consumer()),
		announcer:        announcer{sending: map[raft.ServerID]bool{}},
		sendTimeout:      pipelineSendTimeout,
		pipelines:        map[*pipeline]bool{},
	}
}

// Attach gives the transport the raft instance that uses it. The workarounds that read raft's state
// begin then.
func (t *Transport) Attach(r *raft.Raft) { t.inbox.raft.Store(r) }

// LeaderAfter returns a leader of a term after the given one, if the transport has answered its
// heartbeat within maxAge. raft does not know that leader yet if it is busy; see [inbox].
func (t *Transport) LeaderAfter(term uint64, maxAge time.Duration) (_ raft.ServerAddress, _ raft.ServerID, ok bool) {
	beat := t.inbox.lastAnswered.Load()
	if beat == nil || beat.Term <= term || time.Since(beat.at) >= maxAge {
		return "", "", false
	}
	return t.DecodePeer(beat.Addr), raft.ServerID(beat.ID), true
}

// Consumer implements raft.Transport.
func (t *Transport) Consumer() <-chan raft.RPC {
	t.inbox.start()
	return t.inbox.toRaft
}

// SetHeartbeatHandler implements raft.Transport. It ignores the given handler and routes heartbeats
// through the [inbox] instead.
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(t.receiveHeartbeat)
}

var errDeposed = errors.New("this node is no longer the leader")

// AppendEntries implements raft.Transport. It returns an error if a follower in a later term
// rejects a heartbeat. Otherwise raft would treat the response as a successful contact, and extend
// the lease of a leader that has been replaced (hashicorp/raft#666).
func (t *Transport) AppendEntries(id raft.ServerID, target raft.ServerAddress,
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	err := t.NetworkTransport.AppendEntries(id, target, req, resp)
	isHeartbeat := req.PrevLogEntry == 0 && len(req.Entries) == 0
	if err == nil && isHeartbeat && resp.Term > req.Term {
		return fmt.Errorf("heartbeat of term %d: the node is in term %d: %w", req.Term, resp.Term, errDeposed)
	}
	if err == nil && isHeartbeat {
		t.reliance.followers.Store(id, resp.NoRetryBackoff)
	}
	return err
}

// Close implements raft.WithClose.
func (t *Transport) Close() error {
	t.inbox.stop()
	return t.NetworkTransport.Close()
}

// AppendEntriesPipeline implements raft.Transport.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	inner, err := t.NetworkTransport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}

	p := &pipeline{AppendPipeline: inner, transport: t, follower: id, lock: make(task.Semaphore, 1)}
	t.mu.Lock()
	ended := t.stopped
	t.pipelines[p] = true
	t.mu.Unlock()

	if ended {
		_ = p.Close()
		return nil, raft.ErrTransportShutdown
	}
	return p, nil
}

// Stop stops passing incoming requests to raft (see [inbox]) and closes all pipelines, including
// any that are opened later.
func (t *Transport) Stop() {
	t.inbox.stop()
	t.mu.Lock()
	t.stopped = true
	open := slices.Collect(maps.Keys(t.pipelines))
	t.mu.Unlock()

	for _, p := range open {
		_ = p.Close()
	}
}

// pipelineTo returns an open pipeline to a follower, or nil if there is none.
func (t *Transport) pipelineTo(id raft.ServerID) *pipeline {
	t.mu.Lock()
	defer t.mu.Unlock()

	for p := range t.pipelines {
		if p.follower == id {
			return p
		}
	}
	return nil
}
