package replicate

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/replicate/catalog"
)

// boot identifies one run of a node, from Open to Close, by a start number and a random id.
//
// The number alone cannot expose a copied data directory, because a copy that restarts often
// enough has a higher one. So node.json keeps the ids of the last boots, and each handshake lists
// them. A node is refused if its registered boot is not in the list. The list goes back further
// than the last registration, because the catalog of a peer may be behind.
type boot struct {
	id   string
	self catalog.Peer // the fields of Self's result that never change

	starts atomic.Uint64
	// uncounted is true while a full disk prevents this start from being recorded in node.json.
	uncounted atomic.Bool
	earlier   atomic.Pointer[string] // ids of the previous boots, joined by commas
}

// maxBoots is the number of boot ids kept in node.json. If a node restarts more times than this
// without registering, peers can check only its start count to detect a copied data directory.
const maxBoots = 16

func newBoot(c *Config, id identity) *boot {
	b := &boot{id: rand.Text(), self: c.Self}
	b.starts.Store(id.Starts)
	b.earlier.Store(new(""))

	p := &b.self
	p.ID, p.Boot = id.Node, b.id
	p.Held = false
	p.Level = c.level
	p.Name = cmp.Or(p.Name, p.ID[:min(8, len(p.ID))])
	p.Role = cmp.Or(p.Role, catalog.RoleVoter)
	return b
}

// Self returns the description that this node registers.
func (b *boot) Self() catalog.Peer {
	p := b.self
	p.Starts = b.starts.Load()
	p.EarlierBoots = *b.earlier.Load()
	return p
}

// Counted reports whether this boot has been saved in node.json. If a full disk has prevented that,
// Self still reports the previous boot's start number.
func (b *boot) Counted() bool { return !b.uncounted.Load() }

// count increments the start number and saves it in node.json, together with this boot's id. From
// then on, earlier copies of the directory can be recognized as outdated.
func (b *boot) count(d *dataDir) error {
	id := d.id
	id.Starts++
	// Drop the empty entries left behind by older releases, which did not save boot ids.
	id.Boots = append(slices.DeleteFunc(slices.Clone(id.Boots), func(s string) bool { return s == "" }), b.id)
	id.Boots = id.Boots[max(len(id.Boots)-maxBoots, 0):]
	if err := disk.ReplaceJSON(identityPath(d.path), id); err != nil {
		return err
	}

	b.earlier.Store(new(strings.Join(id.Boots[:len(id.Boots)-1], ",")))
	b.starts.Store(id.Starts)
	b.uncounted.Store(false)
	return nil
}

// Registration records this boot in the node table, and detects when the table rejects it. If two
// processes run on copies of the same data directory, the table accepts only one of them.
type Registration struct {
	*boot
	dir      *dataDir
	core     *raftCore
	proposer *Proposer
	progress *Progress
	log      *slog.Logger
	enabled  bool // false for a node without a network, which does not register
}

// run registers this node with the cluster as soon as there is a leader. It gives up if the node is
// closed, is rejected by the cluster, or has a disk fault.
func (r *Registration) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	watcher.Go(func() {
		select {
		case <-r.core.refusal.done:
		case <-r.core.guard.Done():
		case <-ctx.Done():
		}
		cancel()
	})

	for try := 0; ; try++ {
		err := r.register(ctx)
		if err == nil || ctx.Err() != nil {
			return
		}
		if errors.Is(err, artifact.ErrRefused) {
			r.core.refusal.refuse(err)
			return
		}

		r.log.Debug("register this node", "err", err)
		select {
		case <-r.core.liveness.moved.wait():
		case <-r.progress.catalog.Wake():
		case <-time.After(backoff(try)):
		case <-ctx.Done():
		}
	}
}

func (r *Registration) register(ctx context.Context) error {
	if !r.Counted() {
		count := func() error { return r.count(r.dir) }
		if err := r.core.guard.writeRetrying("count the start", ctx.Done(), count); err != nil {
			return err
		}
	}

	// In a new cluster, the founder may be the only node that knows the cluster id. It must commit
	// the id even if another node leads.
	if err := r.dir.commitClusterID(ctx, r.proposer.commit); err != nil {
		return err
	}

	self := r.Self()
	if err := self.Check(); err != nil {
		return err
	}

	c := catalog.RegisterCommand{Peer: self}
	err := r.proposer.commit(ctx, c)
	// If this node's address has changed, the leader cannot contact it until it has registered. It
	// then never learns who the leader is, so ask each member in turn.
	if errors.Is(err, errMoved) {
		return r.proposer.proposeViaMembers(ctx, c)
	}
	return err
}

// Await waits until this boot is registered. Until then the node's acks do not count.
func (r *Registration) Await(ctx context.Context) error {
	if !r.enabled {
		return nil
	}

	const waiting = "this start of the node is not registered yet"
	return r.progress.awaitCatalog(ctx, waiting, func(s catalog.Tx) (bool, error) {
		p, _, err := s.Peer(r.core.id)
		// Compare start counts rather than boot ids. If a full disk prevented this start from being
		// recorded, the node's acks still carry the previous count, and are valid if that count is
		// registered.
		return p.Starts == r.starts.Load(), err
	})
}

// awaitBriefly is like Await, but waits only as long as an election may take. It ignores errors: if
// this boot is still unregistered, the leader rejects its acks and explains why.
func (r *Registration) awaitBriefly(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, r.core.electionWait(time.Now()))
	defer cancel()
	_ = r.Await(ctx)
}

// Unconfirmed reports whether the catalog contains a Raft configuration, but lists this node
// neither as a member nor as removed.
func (r *Registration) Unconfirmed() (unconfirmed bool, err error) {
	err = r.dir.catalog.View(func(s catalog.Tx) error {
		conf, _ := s.Members()
		member := slices.ContainsFunc(conf.Servers, func(m raft.Server) bool { return string(m.ID) == r.core.id })
		unconfirmed = len(conf.Servers) > 0 && !member && !s.Gone(r.core.id)
		return nil
	})
	return unconfirmed, err
}

// RefuseCopy handles a peer's claim that this data directory is a copy: the node leaves the
// cluster. If this boot is the registered one, the other process is the copy, and nothing happens.
func (r *Registration) RefuseCopy(reason error) {
	registered := false
	err := r.dir.catalog.View(func(s catalog.Tx) error {
		p, ok, err := s.Peer(r.core.id)
		registered = ok && p.Boot == r.boot.id
		return err
	})
	if err == nil && !registered {
		r.core.refusal.refuse(fmt.Errorf("%w: %w", catalog.ErrClone, reason))
	}
}

// check compares this boot with the node table, and marks this node as refused if a copy of it has
// registered. If the node was removed, check instead returns an error for the caller to pass to
// [Registration.leave].
func (r *Registration) check() (removed error) {
	if !r.enabled {
		return nil
	}

	// The order of these calls matters. [boot.count] updates the start number before the flag, so
	// if Counted returns true, Self is sure to return the new number.
	counted := r.Counted()
	self := r.Self()
	var verdict error
	err := r.dir.catalog.View(func(s catalog.Tx) error {
		p, ok, err := s.Peer(self.ID)
		if err != nil {
			return err
		}
		registered := ok && p.Starts >= self.Starts && counted
		if registered || s.Gone(self.ID) {
			verdict, err = s.CheckPeer(self)
		}
		return err
	})
	if err != nil {
		r.log.Error("read the node table", "err", err)
	}

	if verdict == nil || errors.Is(verdict, catalog.ErrRemoved) {
		return verdict
	}
	r.core.refusal.refuse(verdict)
	return nil
}

// leave marks this node as refused after its removal. It first waits until the node is out of
// raft's configuration, or has been without a leader for as long as an election may take. Until
// then its vote may be needed: with two voters, the other one cannot commit the removal alone.
func (r *Registration) leave(reason error) {
	c := r.core
	tick := time.NewTicker(c.timing.heartbeat() / 4)
	defer tick.Stop()

	for begin := time.Now(); c.isMember(c.id) && c.electionWait(begin) > 0; {
		if c.hasLeader() {
			begin = time.Now()
		}
		select {
		case <-tick.C:
		case <-c.closing:
			return
		}
	}

	c.refusal.refuse(reason)
}
