package server

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/cmd/internal/server/listener"
	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// membership founds or joins the cluster of this node, and notices if the cluster refuses it.
type membership struct {
	config     config.Node
	log        *slog.Logger
	members    *cluster.Members
	port       *listener.Port                   // tells clients what this node waits for
	alarm      func(format string, args ...any) // tells operators
	closers    *closers
	clientAddr net.Addr // nil: the node has no client port

	identity      atomic.Pointer[replicate.Identity] // set before link
	counted       atomic.Pointer[catalog.Peer]       // this node's row, once its boot is counted
	replica       atomic.Pointer[replicate.Node]     // nil while it is being opened
	mirror        atomic.Pointer[mirror.Mirror]      // nil while it is being opened
	boot          string                             // random id of this boot
	link          *peer.Link                         // set by open
	identityProof peer.Credentials                   // for the internal port
	joinVia       []peer.Member                      // nodes to ask for membership; nil: already a member

	mu      sync.Mutex
	refused error // guarded by mu; why the cluster refuses this node
}

// open opens the internal port. A node without a cluster then finds or founds one. The result is
// the configuration with which the catalog must be opened.
func (m *membership) open(ctx context.Context, network peer.Network, metrics prometheus.Registerer) (founding replicate.Config, err error) {
	c, listen := m.config.Cluster, m.config.PeerAddress()
	id, err := replicate.Identify(m.config.DataDir)
	if err != nil {
		return founding, dataDirError(m.config.DataDir, err)
	}
	m.identity.Store(&id)
	m.boot = rand.Text()
	cred, err := m.credentials(id.Node)
	if err != nil {
		return founding, err
	}
	m.identityProof = cred
	addr := c.Advertise
	if addr == "" {
		if addr, err = peer.AddressOf(ctx, listen, c.Join); err != nil {
			return founding, fmt.Errorf("--peer-listen %s: %w; set --advertise host:port", listen, err)
		}
	}
	at := peer.Config{
		Listen: listen, Advertise: addr, Credentials: cred,
		Self: m.hello, Check: m.checkPeer, RecoveredFrom: m.recoveredFrom, Leader: m.members.Leader,
		Refused: func(r *peer.Refusal) { m.port.SetLastError(r) },
		Network: network, Log: m.log, Metrics: metrics, Starting: m.port.Starting,
	}
	m.link, err = peer.Listen(at)
	if errors.Is(err, syscall.EADDRINUSE) && !c.Clustered() { // another mirror has the port; announce publishes the new one
		at.Listen, at.Advertise = "localhost:0", ""
		m.link, err = peer.Listen(at)
	}
	if err != nil {
		return founding, fmt.Errorf("--peer-listen %s: %w", listen, err)
	}
	*m.closers = append(*m.closers, m.link.Close)
	m.announce()
	if !id.Fresh || c.Expect <= 1 && len(c.Join) == 0 {
		return founding, nil
	}
	return m.formCluster(ctx, id)
}

// formCluster finds or founds a cluster. It blocks until there is one, or ctx ends.
func (m *membership) formCluster(ctx context.Context, id replicate.Identity) (founding replicate.Config, err error) {
	c := m.config.Cluster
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
			founding.Found.Servers = append(founding.Found.Servers, replicate.Member{ID: s.ID, Address: s.Address, Voter: true})
		}
		return founding, nil
	}
	founding.Join = true
	m.joinVia = f.Ask
	return founding, nil
}

// findCluster agrees with other nodes on a new cluster, or finds an existing one. It records the
// cluster's id for all later hellos.
func (m *membership) findCluster(ctx context.Context, expect int) (peer.Formation, error) {
	c := m.config
	f, err := peer.Form(ctx, peer.FormConfig{Expect: expect, Join: c.Cluster.Join, File: filepath.Join(c.DataDir, "formed.json"), Link: m.link, Log: m.log})
	if err != nil {
		return f, fmt.Errorf("find the other nodes: %w", err)
	}
	id := *m.identity.Load()
	id.Cluster = f.Cluster
	m.identity.Store(&id)
	return f, nil
}

// resume continues a join that an earlier process left unfinished: the Raft log exists, but is
// still empty. Without this, the node would have no cluster id. The cluster would then refuse the
// node, although the quorum may need its vote.
func (m *membership) resume(ctx context.Context) error {
	known := cmp.Or(m.identity.Load().Cluster, m.replica.Load().Cluster())
	if known != "" || len(m.config.Cluster.Join) == 0 {
		return nil
	}
	m.port.Waiting("it is looking for the cluster that it was about to join when it was stopped")
	f, err := m.findCluster(ctx, 0) // a node with a log must not found a cluster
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
	// No warning about another user's file: in a container, the node may need that permission.
	if info, err := os.Stat(file); err == nil && info.Mode().Perm()&0o004 != 0 && runfile.IsOwn(info) {
		m.log.Warn("every user of this machine can read the cluster token; chmod 600 it", "file", file)
	}
	return peer.FromToken(token, node), nil
}

func (m *membership) hello() peer.Hello {
	c, id := m.config.Cluster, m.identity.Load()
	h := peer.Hello{Cluster: id.Cluster, Node: id.Node, Name: cmp.Or(c.NodeName, cluster.ShortID(id.Node)), Boot: m.boot,
		Zone: c.Zone, Role: c.Role, Version: m.config.Build.Version, Level: catalog.NewestLevel}
	if self := m.counted.Load(); self != nil { // Raft connects before replicate.Open returns
		h.Boot, h.Starts, h.Earlier = self.Boot, self.Starts, self.EarlierBoots
	}
	if r := m.replica.Load(); r != nil {
		self := r.Registration.Self()
		h.Boot, h.Starts, h.Earlier = self.Boot, announcedStarts(self.Starts, r.Registration.Counted()), self.EarlierBoots
		h.Cluster = cmp.Or(r.Cluster(), id.Cluster)
	}
	return h
}

// announcedStarts returns the number of boots to tell other nodes. It is 0 if a full disk has kept
// this boot from being counted. With the old number, the cluster would mistake the node for a copy
// of its previous boot, and tell the operator to discard its data.
func announcedStarts(starts uint64, counted bool) uint64 {
	if !counted {
		return 0
	}
	return starts
}

// checkPeer returns an error if the catalog refuses a node that connects to this one.
func (m *membership) checkPeer(h peer.Hello) error {
	r := m.replica.Load()
	if r == nil || h.Role == "" { // the catalog is not open yet, or h is a command
		return nil
	}
	p := catalog.Peer{ID: h.Node, Name: h.Name, Address: h.Address, Zone: h.Zone, Role: h.Role, Version: h.Version, Boot: h.Boot, Starts: max(h.Starts, 1), EarlierBoots: h.Earlier, Level: h.Level}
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
	if r := m.replica.Load(); r != nil {
		return r.Catalog.RecoveredFrom(cluster)
	}
	return at, false
}

type raftNetwork struct {
	net.Listener
	*membership
}

func (s raftNetwork) Dial(ctx context.Context, id, addr string) (net.Conn, error) {
	return s.link.DialRaft(ctx, id, addr)
}

// configureCatalog connects the catalog to the other nodes.
func (m *membership) configureCatalog(c *replicate.Config) {
	cl := m.config.Cluster
	c.Voters, c.Profile = cl.Voters, cl.Profile
	c.OnRefused = m.onRefused
	c.OnCounted = func(self catalog.Peer) { m.counted.Store(&self) }
	c.Network, c.Monitor = raftNetwork{m.link.Raft(), m}, m.members
	c.Self = catalog.Peer{Name: cl.NodeName, Address: m.link.Self().Address, Zone: cl.Zone, Role: cl.Role, Version: m.config.Build.Version}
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
	if err := m.link.Join(ctx, m.identity.Load().Cluster, m.joinVia); err != nil {
		return fmt.Errorf("join the cluster: %w", err)
	}
	return m.catchUp(ctx, raft)
}

// confirmMembership asks for membership again if an earlier process ended before its join was
// committed. A leader sends its log to a new node at once, and the next leader may discard the
// entry that added the node. No leader would then contact the node again.
func (m *membership) confirmMembership(ctx context.Context) {
	r := m.replica.Load()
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
		asking, cancel := context.WithTimeout(ctx, 10*time.Second) // the leader may change meanwhile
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
	if _, need := m.members.SpreadTargets(); need == 0 { // this is the only node
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if err := m.replica.Load().Handover.Transfer(ctx, ""); err != nil {
		m.log.Warn("the leadership is not handed over; the others elect a new leader", "err", err)
	}
}

// enter starts to accept joins, and blocks until this node is a member.
func (m *membership) enter(ctx context.Context, raft *cluster.RaftLog) error {
	m.link.HandleJoin(m)
	if err := m.resume(ctx); err != nil {
		return err
	}
	if seeds, err := peer.ParseSeeds(m.config.Cluster.Join); err == nil && len(m.config.Cluster.Join) > 0 {
		m.closers.background(ctx, func(ctx context.Context) { raft.FindMoved(ctx, seeds, m.log) })
	}
	return m.join(ctx, raft)
}

// checkSeeds warns of nodes in --join that belong to another cluster. A member ignores --join.
// Without the warning, an operator who tries to move it to another cluster would not notice.
func (m *membership) checkSeeds(ctx context.Context) {
	seeds, err := peer.ParseSeeds(m.config.Cluster.Join)
	if err != nil {
		return // Validate has checked them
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
		m.log.Warn("a node in --join does not belong to this node's cluster; a node that has a cluster stays in it: to join another one, move its data directory away", "address", addr, "err", err)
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
	err := m.replica.Load().Membership.Join(ctx, replicate.Member{ID: h.Node, Address: h.Address})
	if err != nil {
		for _, o := range m.members.Others() {
			if o.Address == h.Address && o.ID != h.Node {
				return peer.RefuseAddress(h, o)
			}
		}
	}
	return err
}

// checkLeader returns a *peer.NotLeader if this node does not lead.
func (m *membership) checkLeader() error {
	lead, ok := m.members.Leader()
	if ok && lead.ID == m.replica.Load().ID() {
		return nil
	}
	return &peer.NotLeader{Leader: lead}
}

// announce writes the run files through which commands find this node; see package runfile.
func (m *membership) announce() {
	if m.clientAddr == nil {
		return
	}
	r, err := m.runfileEntry()
	if err == nil {
		var withdraw func()
		withdraw, err = runfile.Announce(r, m.identity.Load().Node)
		m.closers.add(withdraw)
	}
	if err != nil {
		m.log.Debug("commands on this machine may need flags to find this node", "err", err)
	}
}

func (m *membership) runfileEntry() (r runfile.Node, err error) {
	c := m.config.Cluster
	r.Server, r.Peer = m.config.Scheme()+"://"+runfile.FromHere(m.clientAddr.String()), runfile.FromHere(m.link.Addr().String())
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
