package setup

import (
	"context"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/sumdb/own"
)

const (
	production = threeNodes + withPrivate + "--own-sumdb sum.example.com"
	keyName    = "sumdb/sum.example.com.key"
)

// fakeMachine has the package, and a service that only notes its start.
type fakeMachine struct {
	Machine
	t       *testing.T
	host    string
	running bool
	cluster Cluster // as its node reports it

	opts    Options      // for the next installations; Node is always host
	reloads []string     // the settings file at each reload
	answer  api.Reloaded // to a reload
}

// newMachine returns host.example.com, which reaches the running ones of peers.
func newMachine(t *testing.T, host string, peers ...*fakeMachine) *fakeMachine {
	m := &fakeMachine{t: t, host: host + ".example.com"}
	m.Machine = Machine{Etc: t.TempDir(), Units: t.TempDir(), DataDir: t.TempDir(),
		Account:  &config.Account{User: runfile.User{UID: os.Geteuid(), GID: os.Getegid()}},
		Template: "listen: :3000\n", Actor: "operator",
		IsRunning:    func(context.Context) bool { return m.running },
		Start:        func(context.Context) error { m.running = true; return nil },
		Stop:         func(context.Context) error { m.running = false; return nil },
		CheckStart:   func(context.Context) error { return nil },
		QueryCluster: func(context.Context) (Cluster, error) { return m.cluster, nil },
		StartTimers:  func(context.Context, []string) error { return nil },
		Reload: func(context.Context) (api.Reloaded, error) {
			m.reloads = append(m.reloads, tree(t, m.Etc)[settingsName])
			return m.answer, nil
		},
		IsPortOpen: func(_ context.Context, address string) (ok bool) {
			for _, p := range peers {
				ok = ok || p.running && address == p.host+":3001"
			}
			return ok
		},
	}
	write(t, filepath.Join(m.Etc, settingsName), m.Template)
	return m
}

func (m *fakeMachine) install(dir string) *Installed {
	m.t.Helper()
	m.opts.Node = m.host
	done, err := m.Install(m.t.Context(), dir, m.opts)
	if err != nil || !m.running {
		m.t.Fatalf("install on %s: %v; running: %v", m.host, err, m.running)
	}
	return done
}

// refuses checks that an installation fails, and changes nothing. It returns the error's text.
func (m *fakeMachine) refuses(dir, want string) string {
	m.t.Helper()
	etc, data, setup, running := tree(m.t, m.Etc), tree(m.t, m.DataDir), tree(m.t, dir), m.running
	m.opts.Node = m.host
	_, err := m.Install(m.t.Context(), dir, m.opts)
	if err == nil || !strings.Contains(err.Error(), want) {
		m.t.Fatalf("install on %s: %v, want an error with %q", m.host, err, want)
	}
	if !maps.Equal(etc, tree(m.t, m.Etc)) || !maps.Equal(data, tree(m.t, m.DataDir)) ||
		!maps.Equal(setup, tree(m.t, dir)) || m.running != running {
		m.t.Errorf("the refusal %q has changed %s", want, m.host)
	}
	return err.Error()
}

// open runs f on the node alone.
func (m *fakeMachine) open(f func(*replicate.Node)) {
	n := must(replicate.Open(m.t.Context(), replicate.Config{Dir: m.DataDir}))
	defer n.Close()
	f(n)
}

func copyOf(t *testing.T, dir string) string {
	to := t.TempDir()
	if err := os.CopyFS(to, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return to
}

func TestInstallThreeMachines(t *testing.T) {
	t.Parallel()
	dir := newSetup(t, answers(t, production))
	a := newMachine(t, "a")
	b, d := newMachine(t, "b", a), newMachine(t, "d", a)
	b.refuses(dir, "on a.example.com first")

	first := a.install(dir)
	a.open(func(n *replicate.Node) {
		p := must(n.Policies.Policy(t.Context(), 0))
		if n.Cluster() != first.Cluster || !first.Policy || p.Text != tree(t, dir)[policyName] || p.By != "operator" {
			t.Errorf("cluster %s has the policy %+v after %+v", n.Cluster(), p, first)
		}
	})
	write(t, filepath.Join(b.Etc, "git-token"), "s3cret\n") // the same content, but only for root
	for _, m := range []*fakeMachine{b, d, a} {
		if done := m.install(copyOf(t, dir)); done.First || done.Policy || done.GOSUMDB[0] != first.GOSUMDB[0] {
			t.Errorf("%s: %+v after %+v", m.host, done, first)
		}
		if key := must(own.ReadKey(filepath.Join(m.Etc, keyName))); key.Cluster != first.Cluster {
			t.Errorf("the key of %s belongs to the cluster %q, want %s", m.host, key.Cluster, first.Cluster)
		}
		files := tree(t, m.Etc)
		c := must(parseSettings(settingsName, files[settingsName])).Cluster
		if c.NodeName != m.host[:1] || c.Advertise != m.host+":3001" || len(files) != 7 {
			t.Errorf("%s has %d files, and the settings %+v", m.host, len(files), c)
		}
		for name, want := range map[string]fs.FileMode{settingsName: 0o640, "tls.crt": 0o640, "tls.key": 0o640,
			"git-token": 0o640, "cluster-token": 0o600, recordName: 0o600, keyDir: 0o700, keyName: 0o600} {
			if got := must(os.Stat(filepath.Join(m.Etc, name))).Mode().Perm(); got != want {
				t.Errorf("%s of %s has the mode %v, want %v", name, m.host, got, want)
			}
		}
	}
	if files := tree(t, b.DataDir); len(files) > 0 {
		t.Errorf("a machine that joins has %d files of a cluster", len(files))
	}
}

// No copy of the setup directory gives a second cluster the key.
func TestKeyStaysWithItsCluster(t *testing.T) {
	t.Parallel()
	dir := newSetup(t, answers(t, production))
	early := copyOf(t, dir)
	a := newMachine(t, "a")
	first := a.install(dir)
	b := newMachine(t, "b", a)
	b.install(dir)

	// The first machine has lost its disk.
	newMachine(t, "a", b).refuses(early, "a node runs at b.example.com:3001")
	replacement := newMachine(t, "a", b)
	if done := replacement.install(dir); done.First || len(tree(t, replacement.DataDir)) > 0 {
		t.Errorf("the replacement has founded a cluster: %+v", done)
	}

	// All machines are lost.
	newMachine(t, "a").refuses(dir, "restore a backup")
	second := newMachine(t, "a")
	if done := second.install(early); done.Cluster == first.Cluster || done.GOSUMDB[0] == first.GOSUMDB[0] {
		t.Errorf("a second cluster has the id or the key of the first: %+v", done)
	}
	second.running, second.Etc = false, t.TempDir()
	second.refuses(dir, "has the data of cluster")
	withoutID := copyOf(t, dir)
	if err := os.Remove(filepath.Join(withoutID, clusterIDName)); err != nil {
		t.Fatal(err)
	}
	if _, err := second.Install(t.Context(), withoutID, Options{Node: second.host}); err == nil || len(tree(t, second.Etc)) > 0 {
		t.Errorf("a second cluster has got the key of the first: %v", err)
	}

	// A restored cluster gets the key unchanged. Package own decides whether it may sign.
	a.running, a.Etc = false, t.TempDir()
	if _, _, err := catalog.Refound(catalog.Path(a.DataDir), "NODE", "RESTORED", nil); err != nil {
		t.Fatal(err)
	}
	if done := a.install(dir); done.Policy || tree(t, a.Etc)[keyName] != tree(t, b.Etc)[keyName] {
		t.Errorf("after a restore, the key or the policy has changed: %+v", done)
	}
}

func TestInstallKeepsWhatExists(t *testing.T) {
	t.Parallel()
	dir := newSetup(t, answers(t, production))
	a := newMachine(t, "a")
	for _, name := range []string{"tls.key", settingsName} {
		write(t, filepath.Join(a.Etc, name), "# mine\n")
		a.refuses(dir, name+" exists and differs")
		if err := os.Remove(filepath.Join(a.Etc, name)); err != nil {
			t.Fatal(err)
		}
	}
	a.running = true
	a.refuses(dir, "systemctl stop")

	a.running = false
	var cluster string
	a.open(func(n *replicate.Node) {
		cluster = n.Cluster()
		if err := n.Policies.Apply(t.Context(), catalog.PolicyCommand{Version: 1, By: "me", Text: "rules: []"}); err != nil {
			t.Fatal(err)
		}
	})
	if done := a.install(dir); done.Cluster != cluster || done.Policy {
		t.Errorf("%+v, want the cluster %s with its own policy", done, cluster)
	}
	a.open(func(n *replicate.Node) {
		if p := must(n.Policies.Policy(t.Context(), 0)); p.Version != 1 || p.By != "me" {
			t.Errorf("the policy is replaced: %+v", p)
		}
	})
}

func TestInstallAfterInterruption(t *testing.T) {
	t.Parallel()
	dir := newSetup(t, answers(t, production))
	a := newMachine(t, "a")
	etc := a.Etc
	a.Etc = filepath.Join(etc, "unwritable")
	if _, err := a.Install(t.Context(), dir, Options{Node: a.host}); err == nil || a.running {
		t.Fatalf("without a place for the files: %v", err)
	}
	// The process may also end between the key and the id.
	before := tree(t, dir)
	if err := os.Remove(filepath.Join(dir, clusterIDName)); err != nil {
		t.Fatal(err)
	}
	a.Etc = etc
	a.install(dir)
	if !maps.Equal(before, tree(t, dir)) || tree(t, etc)[keyName] != before[keyName] {
		t.Error("the second run has another cluster or key")
	}
}

func TestFailedFirstStartNamesTheNextSteps(t *testing.T) {
	t.Parallel()
	dir, a := newSetup(t, answers(t, production)), newMachine(t, "a")
	start := a.Start
	a.Start = func(context.Context) error { return os.ErrDeadlineExceeded }
	if _, err := a.Install(t.Context(), dir, Options{Node: a.host}); err == nil || !strings.Contains(err.Error(), "now belongs to it") {
		t.Errorf("Install = %v, want an error that says to keep the directory", err)
	}
	a.Start = start
	a.install(dir)
}

func TestInstallChecksEdits(t *testing.T) {
	t.Parallel()
	original := newSetup(t, answers(t, production))
	for _, c := range []struct{ file, added, want string }{
		{settingsName, "listne: x", `unknown setting "listne"`},
		{settingsName, "bootstrap-expect: 3", "remove bootstrap-expect"},
		{settingsName, "webhook-secret-file: /etc/modmirror/hook", "hook is missing"},
		{settingsName, "webhook-secret-file: /etc/modmirror/../shadow", "move the file"},
		{settingsName, "webhook-secret-file: hook", "write /etc/modmirror/hook"},
		{settingsName, "webhook-secret-file: /missing/hook", "write /etc/modmirror/hook"},
		{settingsName, "webhook-secret-file: ~/hook", "home directory"},
		{settingsName, "data-dir: /srv/mirror", "mount it at"},
		{policyName, "  - denny: example.com/m", "policy.yaml"},
		{"cluster-token", "x", "cluster-token"},
		{clusterIDName, "ID", "sum.example.com.key is missing"},
	} {
		dir := copyOf(t, original)
		write(t, filepath.Join(dir, c.file), tree(t, dir)[c.file]+c.added+"\n")
		newMachine(t, "a").refuses(dir, c.want)
	}
	newMachine(t, "a").refuses(t.TempDir(), "not a directory from modmirror init")
}

func TestNodeName(t *testing.T) {
	t.Parallel()
	for self, want := range map[string]string{
		"a.example.com:1": "a", "go.eu.example.com:1": "go.eu.example.com", "10.0.0.1:1": "10.0.0.1",
	} {
		if got := nodeName(self, []string{"go.us.example.com:1", "ab:1"}); got != want {
			t.Errorf("nodeName(%s) = %s, want %s", self, got, want)
		}
	}
}
