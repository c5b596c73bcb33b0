package artifact

import (
	"context"
	"sync"
	"time"

	"golang.org/x/mod/module"
)

// Want describes a published blob that this node lacks and needs to pull, that is, to copy from a
// peer.
type Want struct {
	Module module.Version
	Kind   Kind
	Ref    Ref

	// Relayed is true if this node pulls the blob on behalf of a peer in the same zone. Such a
	// request must not be relayed again.
	Relayed bool
	// Background gives the pull low priority. It is nil if a client or a commit is waiting for the
	// blob.
	Background *Background
	Reach      Reach

	// Offset returns how many bytes of the blob this node has now, so that a request can omit them.
	// It may be nil.
	Offset func() int64
	// From, if set, selects peers by their source name. They are asked directly, without a relay.
	From func(source string) bool
}

// Reach selects which peers are asked for a missing blob. A node with a bucket asks ZonePeers
// first, then the bucket, then FarPeers.
type Reach uint8

// The values of Reach.
const (
	AllPeers  Reach = iota
	ZonePeers       // the reachable nodes in the same zone as this node
	FarPeers        // all other nodes, directly or through a relay
)

// Background marks a pull as low-priority. The pull is promoted to full priority once a client or a
// commit starts waiting for the blob. A nil Background means full priority from the start.
type Background struct {
	once     sync.Once
	promoted chan struct{} // closed when the pull gets full priority
}

// NewBackground returns a Background with low priority.
func NewBackground() *Background { return &Background{promoted: make(chan struct{})} }

// Promote gives the pull full priority from now on.
func (b *Background) Promote() {
	if b != nil {
		b.once.Do(func() { close(b.promoted) })
	}
}

// Promoted returns a channel that is closed once the pull has full priority.
func (b *Background) Promoted() <-chan struct{} {
	if b == nil {
		return alwaysClosed
	}
	return b.promoted
}

// IsPromoted reports whether the pull has full priority.
func (b *Background) IsPromoted() bool {
	select {
	case <-b.Promoted():
		return true
	default:
		return false
	}
}

var alwaysClosed = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// Throttle slows down a low-priority pull by calling wait. If the pull is promoted to full
// priority, Throttle cancels the call and returns nil.
func (b *Background) Throttle(ctx context.Context, wait func(context.Context) error) error {
	if b.IsPromoted() {
		return nil
	}

	waitCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-b.Promoted():
			cancel()
		case <-waitCtx.Done():
		}
	}()

	err := wait(waitCtx)
	if err != nil && ctx.Err() == nil && waitCtx.Err() != nil {
		return nil
	}
	return err
}

// Ack is a node's statement that a blob was durable on its disk at a given time. It is valid only
// until the node restarts, so an ack from a wiped or restored disk does not count.
type Ack struct {
	Node string
	// Starts identifies the run of the node that sent the ack. It is a counter that increases each
	// time the node opens its data directory.
	Starts uint64
	Ref    Ref
	At     time.Time

	// Drop is the sequence number of the catalog change that last evicted or removed the blob
	// before this ack, or 0 if there was none. Only the node that publishes the blob reads this
	// field. It discards acks from before the latest such change, because those copies may have
	// been deleted since.
	Drop int64
}

// Spreading is an in-progress transfer of a blob to peers. Call exactly one of its methods, once.
type Spreading interface {
	// Wait blocks until enough nodes have acknowledged the blob for a commit. If too few do, it
	// returns their acks and an error that matches ErrUnavailable.
	Wait(ctx context.Context) ([]Ack, error)
	// Cancel aborts the transfer of a blob that failed verification or is no longer needed.
	Cancel()
}
