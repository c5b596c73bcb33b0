package server

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/memdir"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate"
	"modmirror/replicate/backup"
	"modmirror/replicate/catalog"
)

// forkSite is several simulated clusters (sim_test.go) with one network, one upstream and the same
// witnesses.
type forkSite struct {
	t         *testing.T
	dir       string
	witnessed bool // new clusters have the witnesses 0, 1 and 2
	base      *sim // has no running nodes
	clusters  []*forkCluster
	names     []*simName
	versions  int // published so far
}

// forkCluster is one cluster of a forkSite.
type forkCluster struct {
	*sim
	site *forkSite
	held []module.Version // the versions that its log must have
}

// forkScenario runs a scenario without and with witnesses. The clock goes back to the year 2000
// before each part.
func forkScenario(t *testing.T, parts ...func(f *forkSite)) {
	t.Run("no witnesses", func(t *testing.T) { runForkSite(t, false, parts...) })
	t.Run("witnesses", func(t *testing.T) { runForkSite(t, true, parts...) })
}

func runForkSite(t *testing.T, witnessed bool, parts ...func(f *forkSite)) {
	f := &forkSite{dir: memdir.New(t), witnessed: witnessed}
	for _, part := range parts {
		simBubble(t, f.dir, func(t *testing.T, trace *simTrace) {
			f.t, f.clusters = t, nil
			s, err := newSim(1, f.dir, trace)
			f.must(err)
			if old := f.base; old != nil {
				s.source.main, s.source.witnesses = old.source.main, old.source.witnesses
			}
			f.base = s
			defer f.end()
			part(f)
		})
	}
}

func (f *forkSite) end() {
	for _, k := range f.names {
		k.finish()
	}
	if f.t.Failed() {
		file, err := f.base.trace.save(0)
		f.t.Logf("last of the trace:\n%s\nall of it: %s (error: %v)", f.base.trace.tail(15), file, err)
	}
	for _, c := range f.clusters {
		c.stop()
		c.lives.Wait()
		for _, text := range c.check.broken {
			f.t.Error(text)
		}
	}
	f.base.end()
}

func (f *forkSite) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// await waits, in simulated time, until lacks returns "".
func (f *forkSite) await(lacks func() string) {
	f.t.Helper()
	var why string
	poll.WaitUntil(2*time.Minute, func() bool {
		why = lacks()
		return why == "" || f.t.Failed()
	})

	if why != "" {
		f.t.Fatal(why)
	}
}

// newKey creates a key with a new name. cluster may be empty.
func (f *forkSite) newKey(cluster string) *simName {
	cosigners := 0
	if f.witnessed {
		cosigners = 2
	}
	k := f.base.newName(fmt.Sprintf("sum%d.corp.example", len(f.names)+1), cluster, cosigners, func(format string, args ...any) { f.t.Errorf("auditor: "+format, args...) })
	f.names = append(f.names, k)
	return k
}

// newVersions publishes a private and a public version.
func (f *forkSite) newVersions() []module.Version {
	f.versions++
	public := module.Version{Path: "example.com/m", Version: fmt.Sprintf("v1.%d.0", f.versions)}
	f.base.source.publish(public, nil, 10, false)
	return []module.Version{f.base.source.tagPrivate(f.versions, 0), public}
}

// machines returns a cluster whose nodes are not started yet.
func (f *forkSite) machines(count int) *forkCluster {
	b := f.base
	s := &sim{dir: b.dir, trace: b.trace, net: b.net, source: b.source, token: b.token, loss: config.LossPassThrough, voters: count, copied: true}
	s.check = newSimChecker(s)
	if f.witnessed {
		s.witnesses = []int{0, 1, 2}
	}
	for i := range count {
		n := &simNode{sim: s, name: fmt.Sprintf("%c%d", 'a'+len(f.clusters), i+1), number: i, zone: "eu1", role: config.RoleVoter,
			ip: fmt.Sprintf("10.1.%d.%d", len(f.clusters), i+1), extra: []string{"--no-look-ahead"}}
		servePrivate(n)
		n.wipe()
		s.nodes = append(s.nodes, n)
	}
	c := &forkCluster{sim: s, site: f}
	f.clusters = append(f.clusters, c)
	return c
}

// signing returns a running cluster that has signed some records with a new key.
func (f *forkSite) signing(nodes int) (*forkCluster, *simName) {
	f.t.Helper()
	c, k := f.machines(nodes), f.newKey("")
	c.startWith(k, k.pristine)
	c.signs(k)
	return c, k
}

func (c *forkCluster) stop() {
	for _, n := range c.nodes {
		n.stop()
	}
}

// restart stops the nodes that run, and starts all.
func (c *forkCluster) restart() {
	c.site.t.Helper()
	c.stop()
	for _, n := range c.nodes {
		n.start()
	}
	c.site.await(c.lacks)
}

// startWith restarts all nodes with a further key file.
func (c *forkCluster) startWith(k *simName, file []byte) {
	c.site.t.Helper()
	c.stop()
	for _, n := range c.nodes {
		n.installKey(k, file)
	}
	c.restart()
}

// usedKey returns the key file as the cluster has left it.
func (c *forkCluster) usedKey(k *simName) []byte {
	file, err := os.ReadFile(c.nodes[0].keyFile(k))
	c.site.must(err)
	return file
}

// isolate cuts a node off, and returns the other nodes.
func (c *forkCluster) isolate(n *simNode) (others []*simNode) {
	for _, o := range c.nodes {
		if o != n {
			c.net.setCut(n.ip, o.ip, true)
			c.net.setCut(o.ip, n.ip, true)
			others = append(others, o)
		}
	}
	return others
}

// forkCopy is a backup, or copies of all data directories.
type forkCopy struct {
	dirs []string
	held []module.Version
}

// copyData copies the data directories of a running cluster, as snapshots of its disks do.
func (c *forkCluster) copyData() forkCopy {
	saved := forkCopy{held: slices.Clone(c.held)}
	synctest.Wait()
	for _, n := range c.nodes {
		dir, err := os.MkdirTemp(c.dir, "copy")
		c.site.must(err)
		c.site.must(os.CopyFS(dir, os.DirFS(n.data)))
		saved.dirs = append(saved.dirs, dir)
	}
	return saved
}

// useData stops the cluster, and gives it copied data directories.
func (c *forkCluster) useData(saved forkCopy) {
	c.stop()
	for i, n := range c.nodes {
		n.data = saved.dirs[i]
	}
	c.held = saved.held
}

// backUp does what modmirror backup does.
func (c *forkCluster) backUp() forkCopy {
	f, saved := c.site, c.copyData()
	cat, err := replicate.OpenCatalog(saved.dirs[0])
	f.must(err)
	defer cat.Close()
	from, err := backup.FromStopped(f.t.Context(), saved.dirs[0], cat)
	f.must(err)
	saved.dirs = []string{saved.dirs[0] + ".backup"}
	_, err = backup.Make(f.t.Context(), from, backup.Options{To: saved.dirs[0], Log: io.Discard})
	f.must(errors.Join(err, from.Close()))
	return saved
}

func forkAudit(action, reason string) catalog.Audit {
	return catalog.Audit{Time: time.Now().UTC(), Actor: "operator", Action: action, Reason: reason}
}

// restore does what modmirror restore does, on a new machine.
func (f *forkSite) restore(from forkCopy) *forkCluster {
	c := f.machines(1)
	c.held, c.nodes[0].data = slices.Clone(from.held), filepath.Join(f.dir, c.nodes[0].name+".restored")
	databases, err := config.ParseDatabases([]string{c.source.main.Key()})
	f.must(err)
	_, err = backup.Restore(f.t.Context(), backup.RestoreOptions{From: from.dirs[0], Dir: c.nodes[0].data, Databases: databases, Log: io.Discard, Audit: forkAudit})
	f.must(err)
	return c
}

// recoverFrom does what modmirror cluster recover does, and starts the node. It keeps its address
// and key files.
func (c *forkCluster) recoverFrom(n *simNode, held []module.Version) *forkCluster {
	f := c.site
	n.stop()
	survivor, err := replicate.OpenSurvivor(n.data)
	f.must(err)
	_, err = survivor.Recover(forkAudit("recover", "the other nodes seem lost"))
	f.must(errors.Join(err, survivor.Close()))
	next := f.machines(1)
	moved := next.nodes[0]
	moved.name, moved.ip, moved.data, next.held = n.name, n.ip, n.data, slices.Clone(held)
	next.restart()
	return next
}

// signs checks that the nodes, by default all, prove new versions and all earlier ones.
func (c *forkCluster) signs(k *simName, nodes ...*simNode) {
	c.site.t.Helper()
	if nodes == nil {
		nodes = c.nodes
	}
	c.held = append(c.held, c.site.newVersions()...)
	c.site.await(func() string { return k.lacksOn(nodes, c.held) })
}

// serves checks that a node proves these versions at the first try.
func (c *forkCluster) serves(k *simName, n *simNode, versions []module.Version) {
	c.site.t.Helper()
	for _, m := range versions {
		if status, body := k.lookup(n.serving().audited(), m.String()); status != http.StatusOK {
			c.site.t.Fatalf("%s no longer proves %v under %s: %d %s", n.name, m, k.name, status, body)
		}
	}
}

// diverge has the cluster append a record that no other cluster has. It returns the answer to its
// lookup.
func (c *forkCluster) diverge(k *simName) (status int, body string) {
	c.site.t.Helper()
	m, l := c.site.newVersions()[0], c.nodes[0].serving()
	c.site.await(func() string {
		if a, _ := l.ask(harness.ArtifactPath(m, artifact.Zip)); a.status != http.StatusOK {
			return fmt.Sprintf("%s does not store %v: %d %s", l.name, m, a.status, a.body)
		}
		return ""
	})
	return k.lookup(l.audited(), m.String())
}

// forkRefusal is how a cluster explains that it does not sign.
type forkRefusal struct {
	state    string // of the name
	status   int
	client   string // part of the answer
	operator string // part of the problem in the status, which comes with an alarm; "": none is needed
}

// refuses checks that the cluster signs no new record under a name, says why, and still proves the
// versions that it has signed.
func (c *forkCluster) refuses(k *simName, want forkRefusal) {
	t := c.site.t
	t.Helper()
	if status, body := c.diverge(k); status != want.status || !strings.Contains(body, want.client) {
		t.Fatalf("lookup of a new version = %d %s, want %d %q", status, body, want.status, want.client)
	}
	for _, n := range c.nodes {
		l := n.serving()
		c.site.await(func() string {
			_, name := k.statusOn(l)
			alarms, _ := l.n.activity.Events()
			told := strings.Contains(name.Problem, want.operator) && strings.Contains(name.Problem, "modmirror sumdb key") &&
				strings.Contains(fmt.Sprint(alarms), k.name+" is not signed")
			if name.State != want.state || want.operator != "" && !told {
				return fmt.Sprintf("%s has the status %+v and the events %v, want %+v", n.name, name, alarms, want)
			}
			return ""
		})
		if want.state != "new" {
			k.poll(l.audited())
			c.serves(k, n, c.held)
		}
	}
}

// rename follows the advice to create a key with a new name. Clients of the old name must learn the
// new one, and keep their old versions.
func (c *forkCluster) rename(old *simName) {
	f := c.site
	f.t.Helper()
	k, before := f.newKey(c.nodes[0].serving().n.replica.Cluster()), c.held
	c.startWith(k, k.pristine)
	c.signs(k)
	l := c.nodes[0].serving()
	st, name := old.statusOn(l)
	if st.GOSUMDB != k.gosumdb {
		f.t.Fatalf("status has GOSUMDB=%s, want %s", st.GOSUMDB, k.gosumdb)
	}
	switch name.State {
	case "new": // this cluster has never had the name
		return
	case "active":
		c.retire(old)
	}
	if status, body := c.diverge(old); status != http.StatusForbidden || !strings.Contains(body, "go env -w GOSUMDB="+k.gosumdb) {
		f.t.Fatalf("lookup of a new version under the old name = %d %s, want 403 with the new GOSUMDB", status, body)
	}
	c.serves(old, l.node, before)
}

func (c *forkCluster) retire(k *simName) {
	l := c.nodes[0].serving()
	c.site.must(l.n.replica.Own.Retire(l.ctx, k.name, "operator"))
}

// forkStalled is the refusal for a name that has not ended, but for which no new head is signed.
func forkStalled(state, operator string) forkRefusal {
	return forkRefusal{state, http.StatusServiceUnavailable, "modmirror status", operator}
}
