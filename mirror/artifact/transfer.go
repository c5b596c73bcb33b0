package artifact

import (
	"context"
	"sync"
	"time"

	"golang.org/x/mod/module"
)

// Want is a published blob that this node lacks.
type Want struct {
	Module module.Version
	Kind   Kind
	Ref    Ref

	Relayed    bool        // a peer in the zone asked this node to pull it, so it must not use a relay
	Background *Background // the low priority of the pull; nil if a client or a commit waits for it
	Reach      Reach
}

// Reach selects the peers that a pull asks. A node with a bucket asks ZonePeers first, then the
// bucket, then FarPeers.
type Reach uint8

// The values of Reach.
const (
	AllPeers  Reach = iota
	ZonePeers       // the reachable nodes of this zone
	FarPeers        // all other nodes, also through a relay
)

// Background marks a pull with low priority, which lasts until a client or a commit waits for it.
// A nil Background has full priority.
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

var alwaysClosed = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// Throttle calls wait, which throttles the pull. If the pull gets full priority, Unhurried
// cancels wait and returns nil.
func (b *Background) Throttle(ctx context.Context, wait func(context.Context) error) error {
	select {
	case <-b.Promoted():
		return nil
	default:
	}

	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-b.Promoted():
			cancel()
		case <-waiting.Done():
		}
	}()

	err := wait(waiting)
	if err != nil && ctx.Err() == nil && waiting.Err() != nil {
		return nil
	}
	return err
}

// Ack is a node's statement that the blob Ref was durable on its disk at the time At. It is valid
// for one boot of the node only, so an ack from a wiped or restored disk does not count.
type Ack struct {
	Node   string
	Starts uint64 // how often the node's data directory had been opened
	Ref    Ref
	At     time.Time

	// Drop is the seq of the change that had last dropped the blob at the time At, or 0. Only the
	// publishing node reads it.
	Drop int64
}

// Spreading is a running copy of a blob to peers. Call exactly one of its methods, once.
type Spreading interface {
	// Wait returns enough acks for a commit. If there are too few, it returns those with an
	// ErrUnavailable.
	Wait(ctx context.Context) ([]Ack, error)
	// Cancel ends the copy, because the blob failed its check or is no longer needed.
	Cancel()
}
