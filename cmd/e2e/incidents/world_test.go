//go:build slow

package incidents

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/auth/oidc/oidctest"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/store/bucket/buckettest"
)

const (
	// The names of two tokens that no action concerns.
	admin    = "admin"
	pipeline = "pipeline"

	// These are below the world's directory.
	gitFile  = "policy-in-git.yaml"
	setupDir = "setup"
	staleDir = "stale-setup" // a copy from before the incident

	// An overloaded machine stays well below this.
	stepTimeout = 3 * time.Minute
)

// lessCPU saves CPU time in the hundreds of small processes.
var lessCPU = []string{"GOGC=400", "GOMAXPROCS=1"}

// world is the mirror of one event, with its sources and its operator. It reads the mirror only as a
// user can, because that may be another release.
type world struct {
	harness.PolicySite
	event    event
	binaries binaries
	turns    turns
	host     *host    // nil unless the node is installed
	env      []string // of nodes and commands, in addition to the site's
	bucket   buckettest.Memory
	issuer   string // the URL of the SSO provider

	ca        *harness.Authority
	tlsConfig *tls.Config
	client    *http.Client

	told              strings.Builder // the output of the event's commands
	lastDownload      time.Time
	stolenKey         string
	leakedCertificate *x509.Certificate
	sentGitToken      atomic.Value // the last password that the git host got, as a string
}

// newWorld returns a running mirror that has done its normal work.
func newWorld(t *testing.T, e event, bins binaries, busy turns) *world {
	size := 1
	if e.isCluster {
		size = 3
	}
	site := harness.PolicySite{Cluster: harness.NewCluster(t, size)}
	w := &world{PolicySite: site, event: e, binaries: bins, turns: busy}
	w.Bin = bins.current
	w.Source = nil          // the settings name the sources
	w.TempDir = t.TempDir() // a node registers there, for commands that look for it
	w.must(os.Mkdir(w.file(setupDir), 0o700))

	// A command sends an admin token only over HTTPS.
	w.ca = harness.NewAuthority(t, w.Dir)
	w.leakedCertificate = w.issueCertificate(time.Now().AddDate(1, 0, 0))
	w.tlsConfig = &tls.Config{RootCAs: x509.NewCertPool()}
	w.tlsConfig.RootCAs.AddCert(w.ca.Cert)
	w.client = &http.Client{Transport: &http.Transport{TLSClientConfig: w.tlsConfig}, Timeout: stepTimeout}
	t.Cleanup(w.client.CloseIdleConnections)

	w.env = slices.Concat(lessCPU, w.ca.Env(), buckettest.Serve(t, &w.bucket))
	for _, n := range w.Nodes {
		n.Env = w.env
		if e.beginsWithLastRelease {
			n.Bin = bins.last
		}
	}
	w.writeSettings()

	if e.isInstalled {
		w.installFirst()
	} else {
		w.start(w.Nodes...)
	}
	w.waitWritable()
	if e.isCluster {
		w.WaitVoters(size)
	}
	w.prepare()
	return w
}

func (w *world) file(name string) string { return filepath.Join(w.Dir, name) }

func (w *world) must(err error) {
	w.T.Helper()
	if err != nil {
		w.T.Fatal(err)
	}
}

func (w *world) copyDir(from, to string) {
	if out, err := exec.Command("cp", "-a", from, to).CombinedOutput(); err != nil {
		w.T.Fatalf("cp: %v\n%s", err, out)
	}
}

// issueCertificate puts a new TLS key into the setup directory.
func (w *world) issueCertificate(until time.Time) *x509.Certificate {
	cert, _ := w.ca.Issue(setupDir+"/tls", until)
	return cert
}

// writeSettings starts the sources, and writes the settings that all nodes share.
func (w *world) writeSettings() {
	for _, path := range publicModules {
		w.Add(harness.CompanyArchive(path))
	}
	vault := mirrortest.New()
	w.T.Cleanup(vault.Close)
	vault.Add(harness.CompanyArchive(secret))
	w.issuer = oidctest.New(w.T, oidctest.Behavior{Claims: map[string]any{"email": person, "email_verified": true}}).URL

	files := w.file(setupDir)
	if w.event.isInstalled {
		files = etcDir
	}
	lines := []string{
		fmt.Sprintf("upstream: %q", w.Upstream.URL()),
		fmt.Sprintf("sumdb: [%q]", w.DB.Key()),
		fmt.Sprintf("listen-cert: %q", files+"/tls.pem"),
		fmt.Sprintf("listen-key: %q", files+"/tls.key"),
		fmt.Sprintf("oidc: [{issuer: %q, client-id: %s, own: true, rules: [{read: %s}]}]",
			w.issuer, oidctest.ClientID, secret),
		"low-disk: 0",
		"drain-delay: 0s",
		"malware-recheck: 0s", // a later recheck would hide a lost block
		"private:",
		fmt.Sprintf("  - {match: %s, upstream: %q}", harness.CompanyHost, vault.URL()),
	}
	if w.event.isInstalled {
		lines = append(lines, w.installedSettings()...)
	}
	if w.event.hasBucket {
		lines = append(lines, "bucket: "+liveBucket)
	}
	if w.event.isCluster {
		lines = append(lines, "raft-profile: wan") // a busy machine causes no election
	}
	w.Write(setupDir+"/modmirror.yaml", strings.Join(lines, "\n")+"\n")
}

// The nodes.

func (w *world) launch(n *harness.Node) {
	settings := w.file(setupDir + "/modmirror.yaml")
	args := []string{"--data-dir", n.Dir, "--peer-listen", n.Peer}
	switch {
	case w.event.isCluster:
		args = append(w.Args(n), "--zone", "zone-"+n.Name)
	case w.event.isInstalled:
		settings, args = etcDir+"/modmirror.yaml", append(args, "--cluster-token-file", etcDir+"/cluster-token")
	}

	w.LaunchWith(n, append(args, "--config", settings)...)
	n.URL, n.Client = "https://"+n.Listen, w.client
}

func (w *world) start(nodes ...*harness.Node) {
	for _, n := range nodes {
		w.launch(n)
	}
	for _, n := range nodes {
		if err := n.WaitReady(stepTimeout); err != nil {
			w.T.Fatalf("%s: %v", n.Name, err)
		}
	}
}

func (w *world) stop(nodes ...*harness.Node) {
	for _, n := range nodes {
		w.MustStop(n.Process)
	}
}

func (w *world) waitStatus(p *harness.Process, path string) {
	var status int
	var body string
	isOK := func() bool {
		status, body = w.Get(p, path)
		return status == http.StatusOK
	}
	w.WaitWithin(stepTimeout, "200 for "+path, isOK, func() string { return fmt.Sprint(status, " ", body) })
}

func (w *world) waitWritable() {
	for _, n := range w.Alive() {
		w.waitStatus(n.Process, "/readyz?writes")
	}
}

// waitServing waits until all running nodes serve what no action concerns, and have the same catalog.
// So a node that refuses everything does not count as a success.
func (w *world) waitServing() {
	w.waitWritable()
	for _, n := range w.Alive() {
		w.waitStatus(w.login(n, admin), zipOf(harmless))
		w.waitStatus(w.login(n, admin), zipOf(secret))
	}
	w.waitInSync()
}

// waitInSync waits until each running node has applied all that any of them has.
func (w *world) waitInSync() {
	applied := func(n *harness.Node) uint64 {
		var status struct{ Node struct{ Applied uint64 } }
		w.must(json.Unmarshal([]byte(w.WantStatus(n.Process, "/status", http.StatusOK)), &status))
		return status.Node.Applied
	}

	var committed uint64
	for _, n := range w.Alive() {
		committed = max(committed, applied(n))
	}
	for _, n := range w.Alive() {
		w.WaitWithin(stepTimeout, n.Name+" to catch up", func() bool { return applied(n) >= committed }, n.Output)
	}
}

func (w *world) waitBucket() {
	if w.event.hasBucket {
		w.WaitBucket()
	}
}

// Clients.

// login returns a node with the URL of the client that has the named token.
func (w *world) login(n *harness.Node, token string) *harness.Process {
	return harness.CompanyLogin(n.Process, strings.TrimSpace(harness.ReadFile(w.T, w.file(token+".token"))))
}

func (w *world) get(n *harness.Node, token, path string) (status int, body string) {
	return w.Get(w.login(n, token), path)
}

// bodyOf takes the results of a request.
func (w *world) bodyOf(resp *http.Response, err error) string {
	w.must(err)
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	w.must(err)
	return string(body)
}

// Commands.

// remote returns the flags for a command on another machine, which has the named token.
func (w *world) remote(token string) []string {
	return []string{"--server", w.Alive()[0].URL, "--token-file", w.file(token + ".token")}
}

// operate runs a command that must succeed at the first running node, and returns its standard output.
func (w *world) operate(args ...string) string {
	stdout, stderr, code := w.run(w.Alive()[0], nil, args...)
	if code != 0 {
		w.T.Fatalf("modmirror %q exits with %d:\n%s%s", args, code, stdout, stderr)
	}
	return stdout
}

// restrict is like operate, for a command that exits with 1 if a node is down or slow to confirm the change.
func (w *world) restrict(args ...string) {
	stdout, stderr, code := w.run(w.Alive()[0], nil, args...)
	isUnconfirmed := code == 1 && w.event.isCluster && strings.Contains(stderr, "the change is committed")
	if code != 0 && !isUnconfirmed {
		w.T.Fatalf("modmirror %q exits with %d:\n%s%s", args, code, stdout, stderr)
	}
}

// repair runs a command that must succeed on the data of a stopped node. The operator reads its output.
func (w *world) repair(n *harness.Node, stdin io.Reader, args ...string) {
	stdout, stderr, code := w.run(n, stdin, args...)
	w.told.WriteString(stdout + stderr)
	if code != 0 {
		w.T.Fatalf("modmirror %q exits with %d:\n%s%s", args, code, stdout, stderr)
	}
}

// run runs a command with the binary of a node, and on its machine.
func (w *world) run(n *harness.Node, stdin io.Reader, args ...string) (stdout, stderr string, code int) {
	if !slices.Contains(args, "--server") {
		args = append(slices.Clone(args), "--data-dir", n.Dir)
	}
	ctx, cancel := context.WithTimeout(w.T.Context(), stepTimeout)
	defer cancel()

	var out, errs strings.Builder
	cmd := w.command(ctx, n, args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, &out, &errs
	err := cmd.Run()
	if cmd.ProcessState == nil || ctx.Err() != nil {
		w.T.Fatalf("modmirror %q: %v\n%s%s", args, err, &out, &errs)
	}
	return out.String(), errs.String(), cmd.ProcessState.ExitCode()
}

func (w *world) command(ctx context.Context, n *harness.Node, args ...string) *exec.Cmd {
	binary := cmp.Or(n.Bin, w.Bin)
	cmd := exec.CommandContext(ctx, binary, args...)
	if w.host != nil {
		cmd = w.host.Command(ctx, binary, args...)
	}
	cmd.Dir, cmd.Env = w.Dir, append(w.Env(), w.env...)
	return cmd
}
