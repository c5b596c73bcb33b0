package server

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/artifact"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// A node enters its cluster in four steps. First, openMembership opens the internal port. Second,
// on a fresh data directory, formCluster contacts the nodes of --join and decides whether to found
// a cluster or join one. Third, the caller opens the catalog. Finally, enter asks the leader for
// membership if necessary, and waits for the catalog to catch up. When two nodes connect, they
// exchange a [peer.Hello]. It includes a random id for the current process (a "boot") and the
// number of starts so far, which lets the cluster detect a copied data directory.

// membership founds or joins the cluster of this node, and notices if the cluster refuses it.
type membership struct {
	*baseLayer

	boot          string // random id of this process
	link          *peer.Link
	identityProof peer.Credentials // authenticates this node on the internal port
	// joinVia lists the nodes to send a join request to. It is nil if this node does not need to
	// join.
	joinVia []peer.Member
	// counted is this node's catalog entry. It is set once the current start has been added to the
	// node's persistent start counter.
	counted atomic.Pointer[catalog.Peer]

	mu sync.Mutex
	// refused is the error with which the cluster rejected this node, if any. It is guarded by mu.
	refused error
}

// openMembership opens the internal port.
func openMembership(ctx context.Context, base *baseLayer) (*membership, error) {
	m := &membership{baseLayer: base, boot: rand.Text()}
	c, listen := m.config.Cluster, m.config.PeerAddress()

	id, err := replicate.Identify(m.config.DataDir)
	if err != nil {
		return nil, dataDirError(m.config.DataDir, err)
	}
	m.later.identity.Store(&id)

	cred, err := m.credentials(id.Node)
	if err != nil {
		return nil, err
	}
	m.identityProof = cred

	addr := c.Advertise
	if addr == "" {
		if addr, err = peer.AddressOf(ctx, listen, c.Join); err != nil {
			return nil, fmt.Errorf("--peer-listen %s: %w; set --advertise host:port", listen, err)
		}
	}

	at := peer.Config{
		Listen: listen, Advertise: addr, Credentials: cred,
		Self: m.hello, Check: m.checkPeer, RecoveredFrom: m.recoveredFrom, Leader: m.members.Leader,
		Refused: func(r *peer.Refusal) { m.port.SetLastError(r) },
		Network: m.env.network, Log: m.log, Metrics: m.metrics, Starting: m.port.Starting,
	}
	m.link, err = peer.Listen(at)
	if errors.Is(err, syscall.EADDRINUSE) && !c.Clustered() {
		// Another mirror is using the port, so pick a free one. CLI commands discover it through
		// the run files.
		at.Listen, at.Advertise = "localhost:0", ""
		m.link, err = peer.Listen(at)
	}
	if err != nil {
		return nil, fmt.Errorf("--peer-listen %s: %w", listen, err)
	}
	m.parts.add(part{close: m.link.Close})

	m.announce()
	return m, nil
}

// formCluster finds or founds a cluster, if this node has none. It blocks until there is one, or ctx
// ends. The result is the configuration with which the catalog must be opened.
func (m *membership) formCluster(ctx context.Context) (founding replicate.Config, err error) {
	c, id := m.config.Cluster, m.later.identity.Load()
	if !id.Fresh || c.Expect <= 1 && len(c.Join) == 0 {
		return founding, nil
	}

	if c.Expect > 1 {
		m.port.Waiting("it is looking for the %d new nodes of --bootstrap-expect, or for an existing cluster", c.Expect)
	} else {
		m.port.Waiting("it is looking for a node of the cluster in --join")
	}
	f, err := m.findCluster(ctx, c.Expect)
	if err != nil {
		return founding, err
	}

	if c.Profile == replicate.ProfileAuto {
		founding.FirstTrip = m.link.LongestTrip(ctx, slices.Concat(f.Servers, f.Ask))
	}

	if f.Servers != nil && f.Servers[0].ID == id.Node {
		founding.Found = &replicate.Founding{Cluster: f.Cluster}
		for _, s := range f.Servers {
			founding.Found.Servers = append(founding.Found.Servers,
				replicate.Member{ID: s.ID, Address: s.Address, Voter: true})
		}
		return founding, nil
	}

	founding.Join = true
	m.joinVia = f.Ask
	return founding, nil
}

// findCluster agrees with other nodes on a new cluster, or finds an existing one. It remembers the
// cluster id, which the node presents in later handshakes.
func (m *membership) findCluster(ctx context.Context, expect int) (peer.Formation, error) {
	c := m.config
	f, err := peer.Form(ctx, peer.FormConfig{Expect: expect, Join: c.Cluster.Join, File: filepath.Join(c.DataDir, "formed.json"), Link: m.link, Log: m.log})
	if err != nil {
		return f, fmt.Errorf("find the other nodes: %w", err)
	}

	id := *m.later.identity.Load()
	id.Cluster = f.Cluster
	m.later.identity.Store(&id)
	return f, nil
}

// resume continues a join that an earlier process left unfinished: the Raft log exists, but is
// still empty. Without this, the node would have no cluster id. The cluster would then refuse the
// node, although the quorum may need its vote.
func (m *membership) resume(ctx context.Context) error {
	known := cmp.Or(m.later.identity.Load().Cluster, m.later.replica.Load().Cluster())
	if known != "" || len(m.config.Cluster.Join) == 0 {
		return nil
	}

	m.port.Waiting("it is looking for the cluster that it was about to join when it was stopped")
	// Pass 0 to allow only joining, because a node that already has a Raft log must not create a
	// new cluster.
	f, err := m.findCluster(ctx, 0)
	m.joinVia = f.Ask
	return err
}

func (m *membership) credentials(node string) (peer.Credentials, error) {
	c := m.config.Cluster
	if !c.TLS.IsZero() {
		cred, err := peer.FromFiles(c.TLS.CA, c.TLS.Cert, c.TLS.Key, m.log)
		if err != nil {
			return nil, fmt.Errorf("--peer-ca, --peer-cert, --peer-key: %w; %s", err, config.NotForHTTPS)
		}
		return cred, nil
	}

	file := c.TokenFile
	if file == "" {
		file = filepath.Join(m.config.DataDir, config.TokenName)
		if err := config.EnsureToken(file); err != nil {
			return nil, err
		}
	}
	token, err := peer.ReadToken(file)
	if err != nil {
		return nil, fmt.Errorf("--cluster-token-file: %w", err)
	}

	// Warn only if this user owns the file. A file that is mounted into a container may have to be
	// world-readable for the node to read it.
	if info, err := os.Stat(file); err == nil && info.Mode().Perm()&0o004 != 0 && runfile.IsOwn(info) {
		m.log.Warn("every user of this machine can read the cluster token; chmod 600 it", "file", file)
	}
	return peer.FromToken(token, node), nil
}

func (m *membership) hello() peer.Hello {
	c, id := m.config.Cluster, m.later.identity.Load()
	h := peer.Hello{Cluster: id.Cluster, Node: id.Node, Name: cmp.Or(c.NodeName, cluster.ShortID(id.Node)),
		Boot: m.boot, Zone: c.Zone, Role: c.Role, Version: m.config.Build.Version, Level: catalog.NewestLevel}

	// Raft makes its first connections before replicate.Open returns, when m.later.replica is still
	// nil.
	if self := m.counted.Load(); self != nil {
		h.Boot, h.Starts, h.Earlier = self.Boot, self.Starts, self.EarlierBoots
	}
	if r := m.later.replica.Load(); r != nil {
		self := r.Registration.Self()
		h.Boot, h.Earlier = self.Boot, self.EarlierBoots
		h.Starts = announcedStarts(self.Starts, r.Registration.Counted())
		h.Cluster = cmp.Or(r.Cluster(), id.Cluster)
	}
	return h
}

// announcedStarts returns the number of times this node has started, for reporting to other nodes.
// It returns 0 if a full disk prevented the counter from being updated. A stale count would make
// the cluster mistake the node for a clone, and tell the operator to discard its data.
func announcedStarts(starts uint64, counted bool) uint64 {
	if !counted {
		return 0
	}
	return starts
}

// checkPeer returns an error if the catalog refuses a node that connects to this one.
func (m *membership) checkPeer(h peer.Hello) error {
	r := m.later.replica.Load()
	// There is nothing to check before the catalog is open, or if the caller is a CLI command,
	// which has no role.
	if r == nil || h.Role == "" {
		return nil
	}

	p := catalog.Peer{ID: h.Node, Name: h.Name, Address: h.Address, Zone: h.Zone, Role: h.Role,
		Version: h.Version, Boot: h.Boot, Starts: max(h.Starts, 1), EarlierBoots: h.Earlier, Level: h.Level}
	err := r.Catalog.Check(p)
	switch {
	case errors.Is(err, catalog.ErrRemoved):
		return peer.RefuseRemoved(h)
	case errors.Is(err, catalog.ErrTooOld):
		return peer.Refuse(peer.TooOld, "%v", err)
	case errors.Is(err, catalog.ErrClone) && h.Starts == 0:
		return peer.RefuseStarting(h)
	case errors.Is(err, catalog.ErrClone):
		return peer.RefuseClone(h, m.members.Find(func(o catalog.Peer) bool { return o.ID == h.Node }))
	case errors.Is(err, catalog.ErrNameTaken):
		return peer.RefuseName(h, m.members.Find(func(o catalog.Peer) bool { return o.Name == h.Name }))
	}
	return err
}

func (m *membership) recoveredFrom(cluster string) (at time.Time, ok bool) {
	if r := m.later.replica.Load(); r != nil {
		return r.Catalog.RecoveredFrom(cluster)
	}
	return at, false
}

// raftNetwork connects the Raft node to the other nodes through the internal port.
type raftNetwork struct {
	net.Listener
	*membership
}

func (m raftNetwork) Dial(ctx context.Context, id, addr string) (net.Conn, error) {
	return m.link.DialRaft(ctx, id, addr)
}

// configureCatalog connects the catalog to the other nodes.
func (m *membership) configureCatalog(c *replicate.Config) {
	cl := m.config.Cluster
	c.Voters, c.Profile = cl.Voters, cl.Profile
	c.Complete, c.Priority = m.completeSeq, m.priority
	c.OnRefused = m.onRefused
	c.OnCounted = func(self catalog.Peer) { m.counted.Store(&self) }
	c.Network, c.Monitor = raftNetwork{m.link.Raft(), m}, &m.members
	c.Self = catalog.Peer{Name: cl.NodeName, Address: m.link.Self().Address, Zone: cl.Zone, Role: cl.Role,
		Version: m.config.Build.Version}
}

// completeSeq returns the catalog sequence number up to which a node stores all blobs and tiles,
// and whether the node is alive. The leader checks this before it promotes or removes a member. A
// node that is still copying has a lower number but counts as alive. Tiles that no source could
// deliver are ignored, or they would block all membership changes.
func (m *membership) completeSeq(id string) (int64, bool) {
	if id == m.later.identity.Load().Node {
		mirror := m.later.mirror.Load()
		if mirror == nil {
			return 0, false
		}
		return min(mirror.Fetcher().Syncer.Progress().Watermark, m.later.store.Load().provenSeq(context.Background())), true
	}

	s, entry, ok := m.members.LastStatus(id)
	return s.Holds(), ok && entry.Healthy
}

// priority returns the --leader-priority of a node. ok is false if it does not answer.
func (m *membership) priority(id string) (priority int, ok bool) {
	if id == m.later.identity.Load().Node {
		return m.config.Cluster.Priority, true
	}
	s, entry, ok := m.members.LastStatus(id)
	return s.Priority, ok && entry.Healthy
}

// Forward sends a proposal to the leader.
func (m raftNetwork) Forward(ctx context.Context, leader replicate.Member, body []byte) ([]byte, error) {
	ctx, cancel := m.members.WhileLeader(ctx, leader.ID)
	defer cancel()

	resp, err := m.link.Do(ctx, peer.Request{Node: leader.ID, Addr: leader.Address, Method: http.MethodPost, Path: "/v1/propose", Body: bytes.NewReader(body)})
	if err != nil {
		m.noteRefusal(err)
		return nil, err
	}

	b, _, err := cluster.ReadAnswer(resp)
	return b, err
}

// join asks for membership, and blocks until this node is a member with a current catalog.
func (m *membership) join(ctx context.Context, raft *cluster.RaftLog) error {
	if m.joinVia == nil {
		return nil
	}

	m.port.Waiting("it has found its cluster and asks to become a member")
	if err := m.link.Join(ctx, m.later.identity.Load().Cluster, m.joinVia); err != nil {
		return fmt.Errorf("join the cluster: %w", err)
	}
	return m.catchUp(ctx, raft)
}

// confirmMembership asks for membership again if an earlier process ended before its join was
// committed. A leader sends its log to a new node at once, and the next leader may discard the
// entry that added the node. No leader would then contact the node again.
func (m *membership) confirmMembership(ctx context.Context) {
	r := m.later.replica.Load()
	unconfirmed, err := r.Registration.Unconfirmed()
	if unconfirmed {
		var ask []peer.Member
		for _, other := range r.Table.Members() {
			if other.ID != r.ID() {
				ask = append(ask, peer.Member{ID: other.ID, Address: other.Address})
			}
		}
		err = m.link.Join(ctx, m.hello().Cluster, ask)
	}

	if err != nil && ctx.Err() == nil {
		m.log.Error("cannot confirm that this node is a member; see modmirror cluster status", "err", err)
	}
}

// catchUp waits until a new node has the catalog as of its join. Until then, it would give clients
// worse answers than any other node.
func (m *membership) catchUp(ctx context.Context, raft *cluster.RaftLog) error {
	m.port.Waiting("it has joined the cluster and is receiving the catalog")
	for try := 0; ; try++ {
		// Limit each attempt, because the leader may change while this node is waiting.
		asking, cancel := context.WithTimeout(ctx, 10*time.Second)
		err := raft.Sync(asking)
		cancel()
		if err == nil {
			return nil
		}

		if try%10 == 0 {
			m.log.Info("receiving the catalog", "err", err)
		}
		if !artifact.Sleep(ctx, 500*time.Millisecond) {
			return ctx.Err()
		}
	}
}

// handOver transfers the leadership before this node stops, so that the cluster needs no election.
func (m *membership) handOver(ctx context.Context) {
	if m.checkLeader() != nil {
		return
	}
	// A single node has no peer to transfer the leadership to.
	if _, need := m.members.SpreadTargets(); need == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if err := m.later.replica.Load().Handover.Transfer(ctx, ""); err != nil {
		m.log.Warn("the leadership is not handed over; the others elect a new leader", "err", err)
	}
}

// enter starts handling join requests from other nodes, and blocks until this node is itself a
// member of the cluster.
func (m *membership) enter(ctx context.Context, c *cluster.Cluster) error {
	m.parts.onRun(m.confirmMembership, m.checkSeeds, func(ctx context.Context) { m.watchRefusals(ctx, c.Table) })

	m.link.HandleJoin(m)
	if err := m.resume(ctx); err != nil {
		return err
	}
	if seeds, err := peer.ParseSeeds(m.config.Cluster.Join); err == nil && len(m.config.Cluster.Join) > 0 {
		m.parts.start(ctx, func(ctx context.Context) { c.Raft.FindMoved(ctx, seeds, m.log) })
	}
	return m.join(ctx, c.Raft)
}

// checkSeeds warns of nodes in --join that belong to another cluster. A member ignores --join.
// Without the warning, an operator who tries to move it to another cluster would not notice.
func (m *membership) checkSeeds(ctx context.Context) {
	seeds, err := peer.ParseSeeds(m.config.Cluster.Join)
	if err != nil {
		return // unreachable: --join was validated at startup
	}

	addrs, _ := seeds.Resolve(ctx, net.DefaultResolver)
	for _, addr := range addrs {
		probing, cancel := context.WithTimeout(ctx, 5*time.Second)
		_, err := m.link.Probe(probing, addr)
		cancel()
		switch peer.ClassOf(err) {
		case "", peer.Busy, peer.Fresh:
			continue
		}
		m.log.Warn("a node in --join does not belong to this node's cluster; a node that has a cluster stays in it: to join another one, move its data directory away",
			"address", addr, "err", err)
	}
}

// Join implements [peer.Joiner].
func (m *membership) Join(ctx context.Context, h peer.Hello) error {
	if err := m.checkLeader(); err != nil {
		return err
	}
	if err := m.checkPeer(h); err != nil {
		return err
	}

	m.log.Info("a node joins", "node", h.Node, "name", h.Name, "address", h.Address)
	err := m.later.replica.Load().Membership.Join(ctx, replicate.Member{ID: h.Node, Address: h.Address})
	if err != nil {
		for _, o := range m.members.Others() {
			if o.Address == h.Address && o.ID != h.Node {
				return peer.RefuseAddress(h, o)
			}
		}
	}
	return err
}

// checkLeader returns a *peer.NotLeader error if this node is not the leader.
func (m *membership) checkLeader() error {
	lead, ok := m.members.Leader()
	if ok && lead.ID == m.later.replica.Load().ID() {
		return nil
	}
	return &peer.NotLeader{Leader: lead}
}

// announce writes the run files through which commands find this node; see package runfile.
func (m *membership) announce() {
	if m.port.addr == nil {
		return
	}

	r, err := m.runfileEntry()
	if err == nil {
		var withdraw func()
		withdraw, err = runfile.Announce(r, m.later.identity.Load().Node)
		m.parts.onClose(withdraw)
	}
	if err != nil {
		m.log.Debug("commands on this machine may need flags to find this node", "err", err)
	}
}

func (m *membership) runfileEntry() (r runfile.Node, err error) {
	c := m.config.Cluster
	r.Server = m.config.Scheme() + "://" + runfile.FromHere(m.port.addr.String())
	r.Peer = runfile.FromHere(m.link.Addr().String())
	r.DataDir, r.TLS, r.Started = m.config.DataDir, c.TLS, m.config.Origin.Started()

	if c.TLS.IsZero() {
		r.TokenFile = c.TokenFile
		if r.TokenFile == "" {
			r.TokenFile = filepath.Join(m.config.DataDir, config.TokenName)
		}
	}

	for _, path := range []*string{&r.DataDir, &r.TokenFile, &r.TLS.CA, &r.TLS.Cert, &r.TLS.Key} {
		if *path == "" {
			continue
		}
		if *path, err = filepath.Abs(*path); err != nil {
			return r, err
		}
	}
	return r, nil
}
