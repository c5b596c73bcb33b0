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

	// Forward passes body to [Proposer.Accept] of the leader, and returns its answer.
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
func newTransport(s Network, id, addr string, book *addressBook, conns *openConns, log *slog.Logger) raft.Transport {
	if s == nil {
		_, t := raft.NewInmemTransport(raft.ServerAddress(id))
		return t
	}

	layer := streamLayer{s, id, address(addr), book, conns}
	return newNetTransport(raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: layer, ServerAddressProvider: layer, MaxPool: idleConns, Timeout: rpcTimeout,
		Logger: newRaftLogger(log),
	}))
}

// streamLayer adapts a Network to raft. raft passes only an address to Dial, but the Network also
// needs the node id to verify it. So addresses have the form "id@address".
type streamLayer struct {
	Network
	id    string
	addr  address
	book  *addressBook
	conns *openConns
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

// ServerAddr implements raft.ServerAddressProvider. raft also uses it for its own address.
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
// A pipeline of raft 1.7.3 has no spare buffer. If a follower refuses a request or has a newer
// term, raft stops reading responses. The sending goroutine may then block permanently, which
// stops replication to that follower and also the shutdown. So a send that blocks for too long
// closes the pipeline, and raft treats that as a broken connection.
type netTransport struct {
	*raft.NetworkTransport
	inbox *inbox
	stall time.Duration

	mu    sync.Mutex
	open  map[*pipeline]bool // guarded by mu
	ended bool               // guarded by mu
}

// pipelineStall is how long a send may block before its pipeline is closed. A send normally waits
// only for the previous response, so this is longer than any response can take.
const pipelineStall = 2 * rpcTimeout

func newNetTransport(t *raft.NetworkTransport) *netTransport {
	return &netTransport{
		NetworkTransport: t, inbox: newInbox(t.Consumer()), stall: pipelineStall, open: map[*pipeline]bool{},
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

var errDeposed = errors.New("this node leads no more")

// AppendEntries implements raft.Transport. A heartbeat that the follower refuses is an error: raft
// would count the refusal towards the leader's lease (hashicorp/raft#666).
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

	p := &pipeline{inner, t}
	t.mu.Lock()
	ended := t.ended
	t.open[p] = true
	t.mu.Unlock()

	if ended {
		_ = p.Close()
		return nil, raft.ErrTransportShutdown
	}
	return p, nil
}

// end stops the inbox and closes all pipelines, including any that are opened later.
func (t *netTransport) end() {
	t.inbox.stop()
	t.mu.Lock()
	t.ended = true
	open := slices.Collect(maps.Keys(t.open))
	t.mu.Unlock()

	for _, p := range open {
		_ = p.Close()
	}
}

type pipeline struct {
	raft.AppendPipeline
	t *netTransport
}

func (p *pipeline) AppendEntries(
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	stalled := time.AfterFunc(p.t.stall, func() { _ = p.Close() })
	defer stalled.Stop()
	return p.AppendPipeline.AppendEntries(req, resp)
}

// Close implements raft.AppendPipeline. It is idempotent and safe for concurrent use.
func (p *pipeline) Close() error {
	p.t.mu.Lock()
	delete(p.t.open, p)
	p.t.mu.Unlock()
	return p.AppendPipeline.Close()
}

// openConns tracks raft's connections, so that the node can close them without raft's help. This is
// the only way to stop a leader's heartbeats while its main goroutine is stuck in disk I/O.
type openConns struct {
	mu    sync.Mutex
	conns map[*openConn]bool // guarded by mu
	ended bool               // guarded by mu; new connections are refused permanently
	hangs int                // number of pause calls not yet matched by resume; guarded by mu
}

var errPaused = fmt.Errorf("the disk of this node hangs: %w", net.ErrClosed)

type openConn struct {
	net.Conn
	in *openConns
}

func (o *openConns) add(c net.Conn) (net.Conn, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.ended || o.hangs > 0 {
		_ = c.Close() // nothing was sent yet, so the error does not matter
		if o.ended {
			return nil, net.ErrClosed
		}
		return nil, errPaused
	}

	if o.conns == nil {
		o.conns = make(map[*openConn]bool)
	}
	out := &openConn{c, o}
	o.conns[out] = true
	return out, nil
}

func (c *openConn) Close() error {
	c.in.mu.Lock()
	delete(c.in.conns, c)
	c.in.mu.Unlock()
	return c.Conn.Close()
}

// end closes all connections and refuses new ones.
func (o *openConns) end() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.ended = true
	o.closeAll()
}

// pause closes all connections and refuses new ones, until a matching call of resume.
func (o *openConns) pause() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.hangs++
	o.closeAll()
}

func (o *openConns) resume() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.hangs--
}

func (o *openConns) paused() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.hangs > 0
}

// closeAll closes all connections. The caller holds mu.
func (o *openConns) closeAll() {
	for c := range o.conns {
		_ = c.Conn.Close()
	}
	o.conns = nil
}
