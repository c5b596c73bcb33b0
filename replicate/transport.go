package replicate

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
	"modmirror/replicate/catalog"
)

// Network connects a node with its peers. It must authenticate both ends of each connection.
type Network interface {
	// The listener accepts Raft connections from peers. Its address is the default for
	// Config.Self.Address.
	net.Listener

	// Dial opens a Raft connection to the given node at addr. It must fail if a different node
	// answers. If the error has a Starting method that returns true, the failure is expected and is
	// not logged as an error.
	Dial(ctx context.Context, id, addr string) (net.Conn, error)

	// Forward passes body to [Proposer.Accept] on the leader, and returns the response.
	Forward(ctx context.Context, leader Member, body []byte) (answer []byte, err error)

	// Running reports whether the process that registered as p is still responding at its address.
	Running(ctx context.Context, p catalog.Peer) bool
}

const (
	rpcTimeout = 10 * time.Second // timeout of each Raft message, whatever its size
	idleConns  = 3                // idle connections that are kept to each peer
)

type address string

func (address) Network() string  { return "tcp" }
func (a address) String() string { return string(a) }

// newTransport returns the Raft transport for this node, given its id and address. If the network
// is nil, it returns an in-memory transport that is connected to nothing.
func newTransport(peers Network, id, addr string, book *addressBook, conns *connTracker, log *slog.Logger) raft.Transport {
	if peers == nil {
		_, t := raft.NewInmemTransport(raft.ServerAddress(id))
		return t
	}

	layer := streamLayer{Network: peers, id: id, addr: address(addr), book: book, conns: conns}
	return newNetTransport(raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:                layer,
		ServerAddressProvider: layer,
		MaxPool:               idleConns,
		MaxRPCsInFlight:       maxPipelined,
		Timeout:               rpcTimeout,
		Logger:                newRaftLogger(log),
	}))
}

// streamLayer adapts a Network to raft. raft passes only an address to Dial, but the Network also
// needs the node id, to verify that the right node answers. So addresses have the form
// "id@address".
type streamLayer struct {
	Network
	id    string
	addr  address
	book  *addressBook
	conns *connTracker
}

func (l streamLayer) Accept() (net.Conn, error) {
	for {
		c, err := l.Network.Accept()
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
	c, err := l.Network.Dial(ctx, id, addr)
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

	addr := l.book.lookup(string(id))
	if addr == "" {
		return "", errors.New("the address of the node is not known")
	}
	return raft.ServerAddress(string(id) + "@" + addr), nil
}

// netTransport wraps raft's transport with two changes: incoming requests go through an [inbox],
// and pipelines cannot block permanently.
//
// A pipeline is a connection on which the leader sends entries in one goroutine and reads the
// responses in another. raft 1.7.3 stops reading if a follower refuses a request or has a newer
// term. Few unread responses are buffered, so the sending goroutine may then block forever. That
// would stop replication to the follower and prevent raft from shutting down. netTransport closes
// the pipeline if a send blocks for too long, and raft treats that as a broken connection.
type netTransport struct {
	*raft.NetworkTransport
	inbox       *inbox
	candidacy   candidacy
	sendTimeout time.Duration

	mu        sync.Mutex
	pipelines map[*pipeline]bool // guarded by mu
	stopped   bool               // guarded by mu
}

// pipelineSendTimeout is how long a send may block before its pipeline is closed. A send normally
// waits only for the previous response, so this is longer than any response can take.
const pipelineSendTimeout = 2 * rpcTimeout

func newNetTransport(t *raft.NetworkTransport) *netTransport {
	return &netTransport{
		NetworkTransport: t,
		inbox:            newInbox(t.Consumer()),
		sendTimeout:      pipelineSendTimeout,
		pipelines:        map[*pipeline]bool{},
	}
}

func (t *netTransport) Consumer() <-chan raft.RPC {
	t.inbox.start()
	return t.inbox.toRaft
}

// SetHeartbeatHandler implements raft.Transport. It ignores the given handler and routes heartbeats
// through the [inbox] instead.
func (t *netTransport) SetHeartbeatHandler(func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(t.inbox.receiveHeartbeat)
}

var errDeposed = errors.New("this node is no longer the leader")

// AppendEntries implements raft.Transport. It returns an error if a follower in a later term
// rejects a heartbeat. Otherwise raft would treat the response as a successful contact, and extend
// the lease of a leader that has been replaced (hashicorp/raft#666).
func (t *netTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress,
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	err := t.NetworkTransport.AppendEntries(id, target, req, resp)
	isHeartbeat := req.PrevLogEntry == 0 && len(req.Entries) == 0
	if err == nil && isHeartbeat && resp.Term > req.Term {
		return fmt.Errorf("heartbeat of term %d: the node is in term %d: %w", req.Term, resp.Term, errDeposed)
	}
	return err
}

func (t *netTransport) Close() error {
	t.inbox.stop()
	return t.NetworkTransport.Close()
}

func (t *netTransport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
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

// stop stops passing incoming requests to raft (see [inbox]) and closes all pipelines, including
// any that are opened later.
func (t *netTransport) stop() {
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
func (t *netTransport) pipelineTo(id raft.ServerID) *pipeline {
	t.mu.Lock()
	defer t.mu.Unlock()

	for p := range t.pipelines {
		if p.follower == id {
			return p
		}
	}
	return nil
}
