package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing/synctest"
	"time"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/mirrortest/memnet"
	"modmirror/replicate"
	"modmirror/replicate/peer"
)

// sim is one simulation: a cluster of whole nodes, as `modmirror serve` builds them, on a simulated
// network, with simulated disks for their blobs, in front of a simulated upstream. It runs in a
// bubble of synctest.
type sim struct {
	seed   uint64
	rng    *rand.Rand // for the faults; used by one goroutine
	dir    string
	trace  *simTrace
	net    *simNet
	source *simSource
	check  *simChecker
	bucket *simBucket // nil: there is none
	rules  simRules
	worked simWorked
	office atomic.Pointer[simOffice] // nil: there is no leader
	token  string                    // file
	loss   string                    // --on-quorum-loss
	short  bool                      // nodes keep a short log

	prefixes sync.Map // address → *simBucket, if there is more than one

	retryFor      time.Duration // --retry-for
	defaultLimits bool          // nodes have their default timeouts, and not shorter ones

	witnesses []int // of the own checksum database, as indexes of source.witnesses
	copied    bool  // data directories are restored or copied, so the simulated disks do not know which blobs are durable

	voters int
	nodes  []*simNode
	gone   []string // ids of nodes that are lost and not removed yet
	rotten *simNode // the node whose blobs get flipped bits

	clients sync.WaitGroup
	lives   sync.WaitGroup

	background []func() // each stops a goroutine of inBackground, and waits for it
}

// simNode is a machine. Its disk is replaced by a wipe.
type simNode struct {
	refusals chan error // if set, it gets the error with which a start is refused

	sim     *sim
	name    string // of the machine
	number  int
	ip      string
	zone    string
	role    string
	flags   []string                // if set, all flags
	extra   []string                // further flags
	edit    func(*replicate.Config) // of the catalog; nil: nothing
	private config.Private          // of its configuration

	wipes int
	crash int // number of boots so far
	disk  *simDisk
	data  string       // data directory of the current or next boot
	host  *memnet.Host // of the current or last boot
	back  func()       // called when the machine is back; may be nil

	life   atomic.Pointer[simLife] // nil: the machine is down
	lastID atomic.Pointer[string]  // of the node on the present disk; nil: not known

	nodeName   atomic.Pointer[string]    // label, for other goroutines
	downSince  atomic.Pointer[time.Time] // nil: the machine is running, or has never run
	rotted     atomic.Bool               // bits of its blobs were flipped
	clockError atomic.Int64              // how far its wall clock is ahead
}

// simLife is one boot: a process on a machine.
type simLife struct {
	node   *simNode
	name   string
	n      *Node
	host   *memnet.Host
	mount  *simMount
	ctx    context.Context
	cancel context.CancelFunc
	dead   atomic.Bool   // the process's actions no longer have an effect
	opened chan struct{} // closed when the node serves, or has failed to open
	done   chan struct{} // closed when all its goroutines have ended

	servingSince atomic.Pointer[time.Time] // nil: the node does not serve yet
}

func newSim(seed uint64, dir string, trace *simTrace) (*sim, error) {
	s := &sim{seed: seed, rng: rand.New(rand.NewPCG(seed, 0)), dir: dir, trace: trace, net: newSimNet(seed), token: filepath.Join(dir, "token")}
	s.check, s.worked.since = newSimChecker(s), map[[2]string]time.Time{}
	s.rules.sim, s.rules.rng = s, rand.New(rand.NewPCG(seed, 97))
	s.source = newSimSource(s.net, seed)
	if err := s.source.serve(); err != nil {
		return nil, err
	}
	s.voters = []int{3, 3, 5}[s.rng.IntN(3)]
	s.short = s.rng.IntN(2) == 0
	s.loss = []string{config.LossPassThrough, config.LossFail}[s.rng.IntN(2)]
	replicas := 2
	for i := range s.voters + replicas {
		n := &simNode{sim: s, name: fmt.Sprintf("n%d", i+1), number: i, zone: []string{"eu1", "eu2", "us1"}[i%3], role: config.RoleVoter}
		n.ip = fmt.Sprintf("10.0.%d.%d", i%3, i+1)
		if i >= s.voters {
			n.role = config.RoleReplica
		}
		n.wipe()
		s.nodes = append(s.nodes, n)
	}
	return s, os.WriteFile(s.token, []byte(peer.NewToken().String()+"\n"), 0o600)
}

// shortLog makes nodes keep a short log in half of the seeds, so that a returning node needs a
// snapshot.
func (s *sim) shortLog(c *replicate.Config) {
	if s.short {
		c.TrailingLogs, c.SnapshotThreshold, c.SnapshotInterval = 16, 24, 10*time.Second
	}
}

// wipe replaces the disk. The machine must be down.
func (n *simNode) wipe() {
	if id := n.id(); id != "" {
		n.sim.check.lost(id, n.disk)
	}
	n.lastID.Store(nil)
	n.wipes++
	n.nodeName.Store(new(n.label()))
	n.disk = newSimDisk(n.sim.seed+uint64(n.number*1000+n.wipes)<<20, func(d artifact.Digest) { n.sim.check.removed(n, d) })
	n.data = filepath.Join(n.sim.dir, fmt.Sprintf("%s.%d", n.name, n.wipes))
}

// label is the node's name. A new disk makes a new node.
func (n *simNode) label() string { return fmt.Sprintf("%s.%d", n.name, n.wipes) }

func (n *simNode) args() []string {
	if n.flags != nil {
		return n.flags
	}

	var join []string
	for _, o := range n.sim.nodes {
		join = append(join, o.ip+":3001")
	}
	args := []string{"--data-dir", n.data, "--node-id", n.label(), "--listen", n.ip + ":3000", "--peer-listen", n.ip + ":3001", "--advertise", n.ip + ":3001",
		"--cluster-token-file", n.sim.token, "--upstream", "http://" + simUpstream, "--sumdb", n.sim.source.main.Key(),
		"--zone", n.zone, "--role", n.role, "--voters", fmt.Sprint(n.sim.voters), "--on-quorum-loss", n.sim.loss,
		"--retry-for", n.sim.retryFor.String()}
	if !n.sim.defaultLimits {
		args = append(args, "--client-wait", "40s", "--fetch-timeout", "40s", "--zip-timeout", "40s", "--lookup-timeout", "20s")
	}
	if len(join) > 1 {
		args = append(args, "--join", strings.Join(join, ","))
	}
	if len(join) > 1 && n.role == config.RoleVoter {
		args = append(args, "--bootstrap-expect", fmt.Sprint(n.sim.voters))
	}
	return slices.Concat(args, n.ownArgs(), n.extra)
}

// start starts a process on a machine that is down.
func (n *simNode) start() {
	if l := n.life.Load(); l != nil {
		select {
		case <-l.done: // the process has exited by itself
			n.life.Store(nil)
			n.back = l.host.Die(true)
		default:
			return
		}
	}
	if n.back != nil {
		n.back()
		n.back = nil
	}
	n.crash++
	l := &simLife{node: n, name: fmt.Sprintf("%s.%d", n.label(), n.crash), opened: make(chan struct{}), done: make(chan struct{})}
	n.sim.trace.add(n.name, "starts as %s", l.name)
	var c config.Node
	fs := pflag.NewFlagSet(n.name, pflag.ContinueOnError)
	c.Flags(fs)
	if err := errors.Join(fs.Parse(n.args()), c.Validate()); err != nil {
		panic(err)
	}
	l.host = n.sim.net.host(n.ip, n.zone)
	n.host = l.host
	l.ctx, l.cancel = context.WithCancel(context.Background())
	c.Private = n.private
	l.n = newNode(c, n.sim.trace.logger(l.name))
	l.mount = &simMount{d: n.disk}
	l.n.env = environment{network: l.host, upstream: simTransport(l.host), catalog: l.catalog, disk: l.mount.open}
	l.n.members.Clock.Wall = func() time.Time { return time.Now().Add(time.Duration(n.clockError.Load())) }
	l.n.env.bucket = n.sim.bucketAt
	n.downSince.Store(nil)
	n.life.Store(l)
	n.sim.lives.Go(l.run)
}

// catalog changes how the node's catalog is opened.
func (l *simLife) catalog(c *replicate.Config) {
	c.BeforeWrite = l.mount.beforeWrite
	l.node.sim.shortLog(c)
	if l.node.edit != nil {
		l.node.edit(c)
	}
}

// run is Serve without a listener.
func (l *simLife) run() {
	defer close(l.done)
	defer l.cancel()
	err := l.n.open(l.ctx)
	close(l.opened)
	if err == nil {
		l.node.sim.trace.add(l.node.name, "%s serves as node %s", l.name, l.n.replica.ID())
		l.servingSince.Store(new(time.Now()))
		var watch sync.WaitGroup
		watch.Go(func() { l.node.sim.check.watch(l) })
		err = l.n.parts.run(l.ctx)
		watch.Wait()
	}
	if err != nil && l.node.refusals != nil {
		l.node.refusals <- err
	} else if err != nil && l.ctx.Err() == nil {
		l.node.sim.trace.add(l.node.name, "%s ends by itself: %v", l.name, err)
		if !errors.Is(err, syscall.EIO) { // EIO is an injected fault
			l.node.sim.check.violated("%s ends by itself: %v", l.name, err)
		}
	}
	if err := l.n.Close(); err != nil {
		l.node.sim.trace.add(l.node.name, "%s closes: %v", l.name, err)
	}
	l.n.env.upstream.(*http.Transport).CloseIdleConnections()
}

// serving returns the current process if it serves.
func (n *simNode) serving() *simLife {
	l := n.life.Load()
	if l == nil || l.dead.Load() || !l.n.port.IsOpen() {
		return nil
	}
	return l
}

// fail crashes the process at a moment when all goroutines wait. A power loss also drops data that
// was not fsynced.
func (n *simNode) fail(power bool) {
	l := n.life.Load()
	if l == nil {
		return
	}
	synctest.Wait() // no other goroutine runs until fail returns
	next := filepath.Join(n.sim.dir, fmt.Sprintf("%s.%d", n.label(), n.crash+1))
	if err := n.disk.image(n.data, next, power); err != nil {
		panic(err)
	}
	n.bury(l, !power)
	n.data = next
}

// bury cuts a process off from network and disk, and cleans up after it.
func (n *simNode) bury(l *simLife, reset bool) {
	l.dead.Store(true)
	n.life.Store(nil)
	n.downSince.Store(new(time.Now()))
	l.mount.die()
	n.back = l.host.Die(reset)
	l.cancel()
	old := n.data
	n.sim.lives.Go(func() {
		<-l.done
		os.RemoveAll(old)
	})
}

// stop shuts the process down gracefully, as SIGTERM does.
func (n *simNode) stop() {
	l := n.life.Load()
	if l == nil {
		return
	}
	select {
	case <-l.opened:
	default:
		n.fail(false)
		return
	}
	if l.n.website != nil {
		if err := drain(l.ctx, l.n.config, l.n, &http.Server{}, nil, l.n.log); err != nil {
			n.sim.trace.add(n.name, "drains: %v", err)
		}
	}
	l.dead.Store(true)
	l.cancel()
	<-l.done
	n.life.Store(nil)
	n.downSince.Store(new(time.Now()))
	n.back = l.host.Die(true)
}

// lead returns the process that considers itself the leader.
func (s *sim) lead() *simLife {
	for _, n := range s.nodes {
		if l := n.serving(); l != nil && l.n.membership.CheckLeader() == nil {
			return l
		}
	}
	return nil
}

// answer is the response that a client got.
type answer struct {
	status  int
	header  http.Header
	body    []byte
	aborted bool
}

// reason returns the text of an error, or "" for a success.
func (a answer) reason() string {
	if a.status == http.StatusOK {
		return ""
	}
	return string(bytes.TrimSpace(a.body))
}

// ask asks a node for a path, as a client does, with a token if the path needs one.
// ok is false if the process died before the answer was whole.
func (l *simLife) ask(path string, header ...string) (a answer, ok bool) {
	ctx, cancel := context.WithTimeout(l.ctx, 2*time.Minute)
	defer cancel()
	const client = "198.51.100.7"
	ctx = fairshare.For(ctx, client) // as the port does for a connection
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+l.node.ip+path, nil)
	if err != nil {
		panic(err)
	}
	r.RemoteAddr = client + ":4000"
	r.RequestURI = path
	if token := l.node.sim.rules.reader.Load(); token != nil && strings.Contains(path, simSecret) {
		r.Header.Set("Authorization", "Bearer "+*token)
	}
	for i := 0; i+1 < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	w := &answerWriter{header: http.Header{}}
	func() {
		defer func() {
			if v := recover(); v != nil {
				if v != http.ErrAbortHandler {
					panic(v)
				}
				w.aborted = true
			}
		}()
		l.n.port.ServeHTTP(w, r)
	}()
	if length := w.sent.Get("Content-Length"); length != "" && length != fmt.Sprint(w.body.Len()) {
		w.aborted = true // a real client sees a broken transfer
	}
	return answer{w.status, w.sent, w.body.Bytes(), w.aborted}, !l.dead.Load()
}

// answerWriter keeps an answer.
type answerWriter struct {
	header, sent http.Header
	status       int
	body         bytes.Buffer
	aborted      bool
}

func (w *answerWriter) Header() http.Header { return w.header }

func (w *answerWriter) WriteHeader(status int) {
	if w.status != 0 {
		return
	}
	w.status, w.sent = status, http.Header{}
	for k, values := range w.header { // a client sees only canonical header names
		for _, v := range values {
			w.sent.Add(k, v)
		}
	}
}

func (w *answerWriter) Write(b []byte) (int, error) {
	w.WriteHeader(http.StatusOK)
	return w.body.Write(b)
}
