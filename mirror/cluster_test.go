package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/memdir"
	"modmirror/mirror/store/upkeep"
)

// cluster is several mirrors with one log, one upstream and one checksum database.
type cluster struct {
	t     *testing.T
	net   *loopback
	up    *mirrortest.Upstream
	sums  *fetchtest.Checksums
	nodes []*node

	mu      sync.Mutex // guards all below, and the catalogs of all nodes while something is committed
	agreed  *fetchtest.MemIndex
	log     []entry
	quorum  bool
	refuse  error                                     // if set, each commit of a manifest fails with it
	down    map[int]bool                              // nodes that do not answer others
	owner   func(mv module.Version, asker int) int    // returns the owner of a version
	tamper  func(from int, body io.Reader) io.Reader  // changes the bytes that a node sends to its peers
	spread  func(to int, man artifact.Manifest) error // called before a copy is admitted
	fetched []string                                  // "2<0": node 2 took a blob from node 0
	enough  int                                       // acks that a blob needs
	copying atomic.Int64                              // number of spreads that have not ended
	before  func(from int, p artifact.Publication)    // called before a commit
}

type entry struct {
	manifest *artifact.Publication
	listing  *artifact.Listing
}

// node is one mirror and its own view of the log.
type node struct {
	*rig
	c       *cluster
	id      int
	options []func(*setup)

	paused  bool // applies no entries; c.mu guards this and the following fields
	applied int
	changes []artifact.Change
	woken   chan struct{}
	heads   bool // it has the tree heads

	lived atomic.Int64 // nanoseconds by which the garbage collector's clock is ahead

	onSeqOf func() // called by SeqOf; guarded by c.mu
}

// newCluster starts n mirrors in front of an upstream that has hello.
func newCluster(t *testing.T, n int, options ...func(*setup)) *cluster {
	sources := newSources(t)
	c := &cluster{t: t, net: sources.net, up: sources.up, sums: sources.sums, agreed: fetchtest.NewMemIndex(),
		quorum: true, down: map[int]bool{}, owner: func(module.Version, int) int { return 0 }, enough: n / 2}
	t.Cleanup(func() {
		if n := c.copying.Load(); n != 0 {
			t.Errorf("%d spreadings were not ended, or twice", n)
		}
	})

	for id := range n {
		nd := &node{c: c, id: id, woken: make(chan struct{}), heads: true, options: options}
		nd.rig = &rig{t: t, net: c.net, up: c.up, sums: c.sums,
			index: fetchtest.NewMemIndex(), dir: memdir.New(t), logs: new(lockedBuffer)}
		c.nodes = append(c.nodes, nd)
		nd.boot()
	}
	return c
}

// boot starts the node on its existing data, as after a restart.
func (n *node) boot() {
	n.start(append([]func(*setup){func(cf *setup) {
		cf.Index, cf.Proofs, cf.Changes, cf.Peers = clusterIndex{n.index, n}, n, n, &fakePeers{n.c, n.id}
		cf.Garbage = upkeep.CollectorConfig{Names: n, TrashKeep: trashKeep, Clock: n.clock}
	}}, n.options...)...)
}

// goOffline restarts the node without an upstream.
func (n *node) goOffline() {
	n.options = append(slices.Clip(n.options), func(cf *setup) { cf.Upstream = nil })
	n.boot()
}

// clusterIndex is the catalog of a node.
type clusterIndex struct {
	*fetchtest.MemIndex
	n *node
}

func (x clusterIndex) Publish(ctx context.Context, p artifact.Publication) (artifact.Manifest, error) {
	c := x.n.c
	c.mu.Lock()
	before := c.before
	c.mu.Unlock()
	if before != nil {
		before(x.n.id, p)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.quorum {
		return artifact.Manifest{}, fmt.Errorf("no leader: %w", artifact.ErrNoQuorum)
	}
	if c.refuse != nil {
		return artifact.Manifest{}, c.refuse
	}
	have := c.agreed.State().Manifests[p.Manifest.Module]
	for _, k := range []artifact.Kind{artifact.Mod, artifact.Zip} {
		ref := p.Manifest.Ref(k)
		blob := k.IsBlob(ref.Size)
		if blob && !ref.IsZero() && have.Ref(k).IsZero() && !c.acked(x.n.id, ref, p.Acks) {
			return artifact.Manifest{}, fmt.Errorf("too few acks for %v: %v: %w", ref, p.Acks, artifact.ErrUnavailable)
		}
	}
	if err := c.agreed.Merge(p); err != nil {
		return artifact.Manifest{}, err
	}
	p.Manifest = c.agreed.State().Manifests[p.Manifest.Module]
	c.commit(x.n, entry{manifest: &p})
	return p.Manifest, nil
}

func (c *cluster) acked(from int, ref artifact.Ref, acks []artifact.Ack) bool {
	seen := map[string]bool{}
	for _, a := range acks {
		if a.Ref == ref && a.Node != name(from) {
			seen[a.Node] = true
		}
	}
	return len(seen) >= c.enough
}

func (x clusterIndex) PublishListing(ctx context.Context, l artifact.Listing) error {
	c := x.n.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.quorum {
		return artifact.ErrNoQuorum
	}
	c.commit(x.n, entry{listing: &l})
	return nil
}

// commit appends e to the log. All nodes that are not paused apply it, and from does even if it is
// paused.
func (c *cluster) commit(from *node, e entry) {
	c.log = append(c.log, e)
	for _, n := range c.nodes {
		if !n.paused || n == from {
			n.apply()
		}
	}
}

// resume lets a paused node apply the rest of the log.
func (n *node) resume() {
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	n.paused = false
	n.apply()
}

func (n *node) apply() {
	for ; n.applied < len(n.c.log); n.applied++ {
		switch e := n.c.log[n.applied]; {
		case e.manifest != nil:
			if err := n.index.Merge(*e.manifest); err != nil {
				n.t.Errorf("apply: %v", err)
			}
			n.changes = append(n.changes, artifact.Change{Seq: int64(len(n.changes)), Manifest: e.manifest.Manifest})
		case e.listing != nil:
			_ = n.index.PublishListing(context.Background(), *e.listing)
			n.resolver.ListingChanged(e.listing.Path)
		}
	}
	close(n.woken)
	n.woken = make(chan struct{})
}

func (n *node) Wake() <-chan struct{} {
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	return n.woken
}

func (n *node) Changes(_ context.Context, from int64) iter.Seq2[artifact.Change, error] {
	n.c.mu.Lock()
	all := n.changes[min(int(from), len(n.changes)):]
	n.c.mu.Unlock()
	return func(yield func(artifact.Change, error) bool) {
		for i, c := range all {
			if later := func(o artifact.Change) bool { return o.Manifest.Module == c.Manifest.Module }; slices.ContainsFunc(all[i+1:], later) {
				continue
			}
			if !yield(c, nil) {
				return
			}
		}
	}
}

func (n *node) SeqOf(_ context.Context, mv module.Version) (int64, error) {
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	if n.onSeqOf != nil {
		n.onSeqOf()
	}

	for _, c := range slices.Backward(n.changes) {
		if c.Manifest.Module == mv {
			return c.Seq, nil
		}
	}
	return 0, fs.ErrNotExist
}

// Proven looks the record up in the database, and checks no proof. It accepts the record of an
// uncommitted private version.
func (n *node) Proven(_ context.Context, man artifact.Manifest) error {
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	if !n.heads {
		return fmt.Errorf("the tree head of %d records is not here: %w", man.Record.TreeSize, artifact.ErrUnavailable)
	}
	if _, err := n.index.Manifest(context.Background(), man.Module); man.Record.IsOwn() && man.Record.TreeSize == 0 && artifact.IsAbsent(err) {
		return nil
	}
	for _, r := range n.c.sums.Records() {
		if r.ID == man.Record.ID && bytes.Equal(r.Text, man.Record.Text) {
			return nil
		}
	}
	return fmt.Errorf("record %d is not in the tree: %w", man.Record.ID, artifact.ErrVerification)
}

func name(id int) string { return fmt.Sprintf("node%d", id) }

// set changes the cluster under its lock.
func (c *cluster) set(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func (c *cluster) isDown(id int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.down[id]
}

// fakePeers are the other nodes, without a network.
type fakePeers struct {
	c    *cluster
	self int
}

// travel returns err as a peer would receive it.
func travel(err error) error {
	if err == nil {
		return nil
	}
	header := http.Header{artifact.CodeHeader: {artifact.CodesOf(err)}}
	return artifact.WithCodes(artifact.ClassError(artifact.ErrorClass(err)), header)
}

// turn returns the owner, or the next node that is up. It returns false if that is this node.
func (p *fakePeers) turn(mv module.Version) (*node, bool) {
	p.c.mu.Lock()
	defer p.c.mu.Unlock()
	first := p.c.owner(mv, p.self)
	for i := range p.c.nodes {
		id := (first + i) % len(p.c.nodes)
		if id == p.self {
			return nil, false
		}
		if !p.c.down[id] {
			return p.c.nodes[id], true
		}
	}
	return nil, false
}

func (p *fakePeers) Resolve(ctx context.Context, mv module.Version, k artifact.Kind) (artifact.Manifest, bool, error) {
	for {
		n, ok := p.turn(mv)
		if !ok {
			return artifact.Manifest{}, false, nil
		}
		man, err := n.fetcher.FetchForPeer(ctx, mv, k)
		if p.c.isDown(n.id) {
			continue // the node died, so its ack does not count
		}
		return man, true, artifact.FromPeer("node "+name(n.id), travel(err))
	}
}

func (p *fakePeers) Ask(ctx context.Context, op artifact.Op, path, query string) (artifact.Answer, bool, error) {
	n, ok := p.turn(module.Version{Path: path, Version: query})
	if !ok {
		return artifact.Answer{}, false, nil
	}
	told, err := n.fetcher.QueryForPeer(ctx, op, path, query)
	return told, true, travel(err)
}

func (p *fakePeers) Spread(ctx context.Context, man artifact.Manifest, k artifact.Kind, ref artifact.Ref, body io.ReaderAt) artifact.Spreading {
	ctx, cancel := context.WithCancel(ctx)
	p.c.copying.Add(1)
	s := &fakeSpreading{c: p.c, enough: p.c.enough, cancel: cancel, acks: make(chan artifact.Ack, len(p.c.nodes)), errs: make(chan error, len(p.c.nodes))}
	for _, n := range p.c.nodes {
		if n.id == p.self {
			continue
		}
		s.running.Go(func() {
			err := p.copyTo(ctx, n, man, k, ref, body)
			if err != nil {
				s.errs <- fmt.Errorf("%s: %w", name(n.id), travel(err))
				return
			}
			s.acks <- artifact.Ack{Node: name(n.id), Starts: 1, Ref: ref, At: time.Now()}
		})
	}
	return s
}

func (p *fakePeers) copyTo(ctx context.Context, n *node, man artifact.Manifest, k artifact.Kind, ref artifact.Ref, body io.ReaderAt) error {
	if p.c.isDown(n.id) {
		return artifact.ErrUnavailable
	}
	if p.c.spread != nil {
		if err := p.c.spread(n.id, man); err != nil {
			return err
		}
	}
	return n.Admit(ctx, man, k, ref, io.NewSectionReader(body, 0, ref.Size), name(p.self))
}

type fakeSpreading struct {
	c       *cluster
	enough  int
	cancel  func()
	acks    chan artifact.Ack
	errs    chan error
	running sync.WaitGroup
}

func (s *fakeSpreading) Wait(ctx context.Context) ([]artifact.Ack, error) {
	defer s.Cancel()
	done := make(chan struct{})
	go func() {
		s.running.Wait()
		close(done)
	}()
	var acks []artifact.Ack
	for len(acks) < s.enough {
		select {
		case a := <-s.acks:
			acks = append(acks, a)
		case <-done:
			if len(s.acks) > 0 {
				continue
			}
			close(s.errs)
			var all []error
			for err := range s.errs {
				all = append(all, err)
			}
			return acks, errors.Join(append(all, artifact.ErrUnavailable)...)
		case <-ctx.Done():
			return acks, fmt.Errorf("%d of %d acks: %w: %w", len(acks), s.enough, context.Cause(ctx), artifact.ErrUnavailable)
		}
	}
	return acks, nil
}

func (s *fakeSpreading) Cancel() {
	s.c.copying.Add(-1)
	s.cancel()
	s.running.Wait()
}

func (p *fakePeers) Fetch(ctx context.Context, w artifact.Want, accept func(io.Reader, int64, string) error) error {
	ref, absent := w.Ref, true
	var errs []error
	for _, n := range p.c.nodes {
		if n.id == p.self {
			continue
		}
		err := p.fetchFrom(ctx, n, ref, accept)
		if err == nil {
			return nil
		}
		absent = absent && errors.Is(err, fs.ErrNotExist)
		errs = append(errs, err)
		if ctx.Err() != nil {
			break
		}
	}
	if absent {
		return fmt.Errorf("no peer has %v: %w", ref, fs.ErrNotExist)
	}
	return fmt.Errorf("%w: %w", artifact.ErrUnavailable, errors.Join(errs...))
}

func (p *fakePeers) fetchFrom(ctx context.Context, n *node, ref artifact.Ref, accept func(io.Reader, int64, string) error) error {
	if p.c.isDown(n.id) {
		return artifact.ErrUnavailable
	}
	f, err := n.store.Open(ref)
	if err != nil {
		return err
	}
	defer f.Close()
	p.c.mu.Lock()
	body := io.Reader(f)
	if p.c.tamper != nil {
		body = p.c.tamper(n.id, body)
	}
	p.c.fetched = append(p.c.fetched, fmt.Sprintf("%d<%d", p.self, n.id))
	p.c.mu.Unlock()
	return accept(body, ref.Size, name(n.id))
}

// lose removes a blob from a node's disk.
func (n *node) lose(ref artifact.Ref) {
	n.t.Helper()
	synctest.Wait() // a prefetch may still read the zip

	if err := n.store.Remove(ref.Digest); err != nil {
		n.t.Fatal(err)
	}
}

// zipRef returns the zip of hello in the catalog of n.
func (n *node) zipRef() artifact.Ref {
	man, _ := n.index.Manifest(n.t.Context(), helloV)
	return man.Zip
}

// rot changes a byte of a blob on a node's disk.
func (n *node) rot(ref artifact.Ref) {
	n.t.Helper()
	synctest.Wait() // a prefetch may still read the zip

	name := filepath.Join(n.dir, "blobs", "sha256", ref.Digest.String()[:2], ref.Digest.String())
	b, err := os.ReadFile(name)
	if err != nil {
		n.t.Fatal(err)
	}
	b[len(b)/2] ^= 1
	if err := os.WriteFile(name, b, 0o600); err != nil {
		n.t.Fatal(err)
	}
}
