package rig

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

// Cluster is several mirrors with one log, one upstream and one checksum database.
type Cluster struct {
	T     *testing.T
	Net   *Loopback
	Up    *mirrortest.Upstream
	Sums  *fetchtest.Checksums
	Nodes []*Node

	mu      sync.Mutex // guards all below, and the catalogs of all nodes while something is committed
	Agreed  *fetchtest.MemIndex
	Log     []Entry
	Quorum  bool
	Refuse  error                                     // if set, each commit of a manifest fails with it
	Down    map[int]bool                              // nodes that do not answer others
	Owner   func(mv module.Version, asker int) int    // returns the owner of a version
	Tamper  func(from int, body io.Reader) io.Reader  // changes the bytes that a node sends to its peers
	Spread  func(to int, man artifact.Manifest) error // called before a copy is admitted
	Fetched []string                                  // "2<0": node 2 took a blob from node 0
	Enough  int                                       // acks that a blob needs
	copying atomic.Int64                              // number of spreads that have not ended
	Before  func(from int, p artifact.Publication)    // called before a commit
}

type Entry struct {
	Manifest *artifact.Publication
	Listing  *artifact.Listing
}

// Node is one mirror and its own view of the log.
type Node struct {
	*Rig
	Cluster *Cluster
	ID      int
	Options []func(*Setup)

	Paused         bool // applies no entries; c.mu guards this and the following fields
	applied        int
	AppliedChanges []artifact.Change
	woken          chan struct{}
	Heads          bool // it has the tree heads

	lived atomic.Int64 // nanoseconds by which the garbage collector's clock is ahead

	OnSeqOf func() // called by SeqOf; guarded by c.mu
}

// NewCluster starts n mirrors in front of an upstream that has hello.
func NewCluster(t *testing.T, n int, options ...func(*Setup)) *Cluster {
	sources := NewSources(t)
	c := &Cluster{T: t, Net: sources.Net, Up: sources.Up, Sums: sources.Sums, Agreed: fetchtest.NewMemIndex(),
		Quorum: true, Down: map[int]bool{}, Owner: func(module.Version, int) int { return 0 }, Enough: n / 2}
	t.Cleanup(func() {
		if n := c.copying.Load(); n != 0 {
			t.Errorf("%d spreadings were not ended, or twice", n)
		}
	})

	for id := range n {
		nd := &Node{Cluster: c, ID: id, woken: make(chan struct{}), Heads: true, Options: options}
		nd.Rig = &Rig{T: t, Net: c.Net, Up: c.Up, Sums: c.Sums,
			Index: fetchtest.NewMemIndex(), Dir: memdir.New(t), Logs: new(LockedBuffer)}
		c.Nodes = append(c.Nodes, nd)
		nd.Boot()
	}
	return c
}

// Boot starts the node on its existing data, as after a restart.
func (n *Node) Boot() {
	n.Start(append([]func(*Setup){func(cf *Setup) {
		cf.Index, cf.Proofs, cf.Changes, cf.Peers = ClusterIndex{n.Index, n}, n, n, &FakePeers{n.Cluster, n.ID}
		cf.Garbage = upkeep.CollectorConfig{Names: n, TrashKeep: TrashKeep, Clock: n.clock}
	}}, n.Options...)...)
}

// GoOffline restarts the node without an upstream.
func (n *Node) GoOffline() {
	n.Options = append(slices.Clip(n.Options), func(cf *Setup) { cf.Upstream = nil })
	n.Boot()
}

// ClusterIndex is the catalog of a node.
type ClusterIndex struct {
	*fetchtest.MemIndex
	N *Node
}

func (x ClusterIndex) CommitVersion(ctx context.Context, p artifact.Publication) (artifact.Manifest, error) {
	c := x.N.Cluster
	c.mu.Lock()
	before := c.Before
	c.mu.Unlock()
	if before != nil {
		before(x.N.ID, p)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.Quorum {
		return artifact.Manifest{}, fmt.Errorf("no leader: %w", artifact.ErrNoQuorum)
	}
	if c.Refuse != nil {
		return artifact.Manifest{}, c.Refuse
	}
	have := c.Agreed.State().Manifests[p.Manifest.Module]
	for _, k := range []artifact.Kind{artifact.Mod, artifact.Zip} {
		ref := p.Manifest.Ref(k)
		blob := k.IsBlob(ref.Size)
		if blob && !ref.IsZero() && have.Ref(k).IsZero() && !c.acked(x.N.ID, ref, p.Acks) {
			return artifact.Manifest{}, fmt.Errorf("too few acks for %v: %v: %w", ref, p.Acks, artifact.ErrUnavailable)
		}
	}
	if err := c.Agreed.Merge(p); err != nil {
		return artifact.Manifest{}, err
	}
	p.Manifest = c.Agreed.State().Manifests[p.Manifest.Module]
	c.Commit(x.N, Entry{Manifest: &p})
	return p.Manifest, nil
}

func (c *Cluster) acked(from int, ref artifact.Ref, acks []artifact.Ack) bool {
	seen := map[string]bool{}
	for _, a := range acks {
		if a.Ref == ref && a.Node != Name(from) {
			seen[a.Node] = true
		}
	}
	return len(seen) >= c.Enough
}

func (x ClusterIndex) PublishListing(ctx context.Context, l artifact.Listing) error {
	c := x.N.Cluster
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.Quorum {
		return artifact.ErrNoQuorum
	}
	c.Commit(x.N, Entry{Listing: &l})
	return nil
}

// Commit appends e to the log. All nodes that are not paused apply it, and from does even if it is
// paused.
func (c *Cluster) Commit(from *Node, e Entry) {
	c.Log = append(c.Log, e)
	for _, n := range c.Nodes {
		if !n.Paused || n == from {
			n.apply()
		}
	}
}

// Resume lets a paused node apply the rest of the log.
func (n *Node) Resume() {
	n.Cluster.mu.Lock()
	defer n.Cluster.mu.Unlock()
	n.Paused = false
	n.apply()
}

func (n *Node) apply() {
	for ; n.applied < len(n.Cluster.Log); n.applied++ {
		switch e := n.Cluster.Log[n.applied]; {
		case e.Manifest != nil:
			if err := n.Index.Merge(*e.Manifest); err != nil {
				n.T.Errorf("apply: %v", err)
			}
			n.AppliedChanges = append(n.AppliedChanges, artifact.Change{Seq: int64(len(n.AppliedChanges)), Manifest: e.Manifest.Manifest})
		case e.Listing != nil:
			_ = n.Index.PublishListing(context.Background(), *e.Listing)
			n.Parts.Resolver.ListingChanged(e.Listing.Path)
		}
	}
	close(n.woken)
	n.woken = make(chan struct{})
}

func (n *Node) Wake() <-chan struct{} {
	n.Cluster.mu.Lock()
	defer n.Cluster.mu.Unlock()
	return n.woken
}

func (n *Node) Changes(_ context.Context, from int64) iter.Seq2[artifact.Change, error] {
	n.Cluster.mu.Lock()
	all := n.AppliedChanges[min(int(from), len(n.AppliedChanges)):]
	n.Cluster.mu.Unlock()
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

func (n *Node) SeqOf(_ context.Context, mv module.Version) (int64, error) {
	n.Cluster.mu.Lock()
	defer n.Cluster.mu.Unlock()
	if n.OnSeqOf != nil {
		n.OnSeqOf()
	}

	for _, c := range slices.Backward(n.AppliedChanges) {
		if c.Manifest.Module == mv {
			return c.Seq, nil
		}
	}
	return 0, fs.ErrNotExist
}

// Proven looks the record up in the database, and checks no proof. It accepts the record of an
// uncommitted private version.
func (n *Node) Proven(_ context.Context, man artifact.Manifest) error {
	n.Cluster.mu.Lock()
	defer n.Cluster.mu.Unlock()
	if !n.Heads {
		return fmt.Errorf("the tree head of %d records is not here: %w", man.Record.TreeSize, artifact.ErrUnavailable)
	}
	if _, err := n.Index.Manifest(context.Background(), man.Module); man.Record.IsOwn() && man.Record.TreeSize == 0 && artifact.IsAbsent(err) {
		return nil
	}
	for _, r := range n.Cluster.Sums.Records() {
		if r.ID == man.Record.ID && bytes.Equal(r.Text, man.Record.Text) {
			return nil
		}
	}
	return fmt.Errorf("record %d is not in the tree: %w", man.Record.ID, artifact.ErrVerification)
}

func Name(id int) string { return fmt.Sprintf("node%d", id) }

// Set changes the cluster under its lock.
func (c *Cluster) Set(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func (c *Cluster) isDown(id int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.Down[id]
}

// FakePeers are the other nodes, without a network.
type FakePeers struct {
	Cluster *Cluster
	Self    int
}

// Travel returns err as a peer would receive it.
func Travel(err error) error {
	if err == nil {
		return nil
	}
	header := http.Header{artifact.CodeHeader: {artifact.CodesOf(err)}}
	return artifact.WithCodes(artifact.ClassError(artifact.ErrorClass(err)), header)
}

// turn returns the owner, or the next node that is up. It returns false if that is this node.
func (p *FakePeers) turn(mv module.Version) (*Node, bool) {
	p.Cluster.mu.Lock()
	defer p.Cluster.mu.Unlock()
	first := p.Cluster.Owner(mv, p.Self)
	for i := range p.Cluster.Nodes {
		id := (first + i) % len(p.Cluster.Nodes)
		if id == p.Self {
			return nil, false
		}
		if !p.Cluster.Down[id] {
			return p.Cluster.Nodes[id], true
		}
	}
	return nil, false
}

func (p *FakePeers) Resolve(ctx context.Context, mv module.Version, k artifact.Kind) (artifact.Manifest, bool, error) {
	for {
		n, ok := p.turn(mv)
		if !ok {
			return artifact.Manifest{}, false, nil
		}
		man, err := n.Parts.Fetcher.FetchForPeer(ctx, mv, k)
		if p.Cluster.isDown(n.ID) {
			continue // the node died, so its ack does not count
		}
		return man, true, artifact.FromPeer("node "+Name(n.ID), Travel(err))
	}
}

func (p *FakePeers) Ask(ctx context.Context, op artifact.Op, path, query string) (artifact.Answer, bool, error) {
	n, ok := p.turn(module.Version{Path: path, Version: query})
	if !ok {
		return artifact.Answer{}, false, nil
	}
	told, err := n.Parts.Fetcher.QueryForPeer(ctx, op, path, query)
	return told, true, Travel(err)
}

func (p *FakePeers) Spread(ctx context.Context, man artifact.Manifest, k artifact.Kind, ref artifact.Ref, body io.ReaderAt) artifact.Spreading {
	ctx, cancel := context.WithCancel(ctx)
	p.Cluster.copying.Add(1)
	s := &fakeSpreading{c: p.Cluster, enough: p.Cluster.Enough, cancel: cancel, acks: make(chan artifact.Ack, len(p.Cluster.Nodes)), errs: make(chan error, len(p.Cluster.Nodes))}
	for _, n := range p.Cluster.Nodes {
		if n.ID == p.Self {
			continue
		}
		s.running.Go(func() {
			err := p.copyTo(ctx, n, man, k, ref, body)
			if err != nil {
				s.errs <- fmt.Errorf("%s: %w", Name(n.ID), Travel(err))
				return
			}
			s.acks <- artifact.Ack{Node: Name(n.ID), Starts: 1, Ref: ref, At: time.Now()}
		})
	}
	return s
}

func (p *FakePeers) copyTo(ctx context.Context, n *Node, man artifact.Manifest, k artifact.Kind, ref artifact.Ref, body io.ReaderAt) error {
	if p.Cluster.isDown(n.ID) {
		return artifact.ErrUnavailable
	}
	if p.Cluster.Spread != nil {
		if err := p.Cluster.Spread(n.ID, man); err != nil {
			return err
		}
	}
	return n.Admit(ctx, man, k, ref, io.NewSectionReader(body, 0, ref.Size), Name(p.Self))
}

type fakeSpreading struct {
	c       *Cluster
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

func (p *FakePeers) Fetch(ctx context.Context, w artifact.Want, accept func(io.Reader, int64, string) error) error {
	ref, absent := w.Ref, true
	var errs []error
	for _, n := range p.Cluster.Nodes {
		if n.ID == p.Self {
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

func (p *FakePeers) fetchFrom(ctx context.Context, n *Node, ref artifact.Ref, accept func(io.Reader, int64, string) error) error {
	if p.Cluster.isDown(n.ID) {
		return artifact.ErrUnavailable
	}
	f, err := n.Store.Open(ref)
	if err != nil {
		return err
	}
	defer f.Close()
	p.Cluster.mu.Lock()
	body := io.Reader(f)
	if p.Cluster.Tamper != nil {
		body = p.Cluster.Tamper(n.ID, body)
	}
	p.Cluster.Fetched = append(p.Cluster.Fetched, fmt.Sprintf("%d<%d", p.Self, n.ID))
	p.Cluster.mu.Unlock()
	return accept(body, ref.Size, Name(n.ID))
}

// Lose removes a blob from a node's disk.
func (n *Node) Lose(ref artifact.Ref) {
	n.T.Helper()
	synctest.Wait() // a prefetch may still read the zip

	if err := n.Store.Remove(ref.Digest); err != nil {
		n.T.Fatal(err)
	}
}

// ZipRef returns the zip of hello in the catalog of n.
func (n *Node) ZipRef() artifact.Ref {
	man, _ := n.Index.Manifest(n.T.Context(), HelloV)
	return man.Zip
}

// Rot changes a byte of a blob on a node's disk.
func (n *Node) Rot(ref artifact.Ref) {
	n.T.Helper()
	synctest.Wait() // a prefetch may still read the zip

	name := filepath.Join(n.Dir, "blobs", "sha256", ref.Digest.String()[:2], ref.Digest.String())
	b, err := os.ReadFile(name)
	if err != nil {
		n.T.Fatal(err)
	}
	b[len(b)/2] ^= 1
	if err := os.WriteFile(name, b, 0o600); err != nil {
		n.T.Fatal(err)
	}
}

// Intents returns the number of pending artifacts.
func (n *Node) Intents() int { return n.Parts.Fetcher.Backlog().Files }

// ManifestOf returns the manifest of a module version with its record and no parts, as it is
// spread.
func (c *Cluster) ManifestOf(mv module.Version) artifact.Manifest {
	c.T.Helper()
	r, err := c.Sums.Record(c.T.Context(), mv)
	if err != nil {
		c.T.Fatal(err)
	}
	man, err := artifact.NewManifest(mv, r)
	if err != nil {
		c.T.Fatal(err)
	}
	return man
}

func (c *Cluster) Fetches(to, from int) (n int) {
	c.Set(func() {
		for _, f := range c.Fetched {
			if f == fmt.Sprintf("%d<%d", to, from) {
				n++
			}
		}
	})
	return n
}
