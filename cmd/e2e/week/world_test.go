//go:build slow

package week

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
)

var commonFlags = []string{"--low-disk=0", "--drain-delay=0s"}

// noTiming removes the timing from a week that takes minutes. [harness.NoRetries] does so too.
var noTiming = []string{
	"--list-ttl=1ms", "--not-found-ttl=1ms", // each step happens a while after the last one
	"--no-look-ahead", // prefetch would make the set of stored versions vary
}

// defaultRetries undoes [harness.NoRetries].
const defaultRetries = "MODMIRROR_RETRY_FOR="

// lessCPU saves CPU time in the hundreds of small processes of a week.
var lessCPU = []string{"GOGC=400", "GOMAXPROCS=1"}

const (
	privatePattern = gitHost + "/*/*"
	commandTimeout = 3 * time.Minute
)

// world has the mirrors, sources and projects of one situation. It reads a mirror only as a user
// can, because the mirror may be another release.
type world struct {
	harness.PolicySite
	product   product
	situation *situation
	sources   *sources
	projects  map[string]map[string]string // the files of each project

	sites     map[string]*harness.Node // the places besides the cluster
	notLeader *harness.Node            // the last node that has served as the member
	client    *http.Client
	trust     []string // the environment that makes a program trust the mirrors
	sumDBKey  string   // the clients' GOSUMDB
	tokenFile string   // the clients' token

	lastWaiver string              // the id of the last request for a waiver
	fromGit    map[string]download // the results of GOPROXY=direct since the last event, by query
}

func newWorld(t *testing.T, p product, s *situation) *world {
	w := &world{
		PolicySite: harness.PolicySite{Cluster: harness.NewCluster(t, 3)},
		product:    p,
		situation:  s,
		sites:      map[string]*harness.Node{},
		tokenFile:  "ci.token",
		fromGit:    map[string]download{},
	}
	w.Bin, w.sumDBKey = p.binary, w.DB.Key()
	w.TempDir = t.TempDir() // a node registers there, for commands that look for it
	w.sources = newSources(w.Site)
	w.projects = map[string]map[string]string{"new": w.sources.projectFiles(nil)}

	// The go command sends tokens only over HTTPS.
	ca := harness.NewAuthority(t, w.Dir)
	ca.Issue("mirror", time.Now().AddDate(1, 0, 0))
	roots := x509.NewCertPool()
	roots.AddCert(ca.Cert)
	w.trust = ca.Env()
	w.client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	t.Cleanup(w.client.CloseIdleConnections)

	w.startCluster()
	w.startSites()
	return w
}

func (w *world) file(name string) string { return filepath.Join(w.Dir, name) }

func (w *world) startCluster() {
	w.writePrivateEntry("")
	w.Source = []string{
		"--upstream", w.sources.proxyURL, "--sumdb", w.DB.Key() + " " + w.sources.proxyURL + databasePath,
		"--config", w.file("cluster.yaml"),
		"--raft-profile=wan", // a busy machine causes no election
	}
	if w.situation.privateSumDB {
		w.sumDBKey = strings.TrimSpace(w.MustRun("sumdb", "key", harness.CompanyName, w.file("sumdb.key")))
		w.Source = append(w.Source, "--own-sumdb-key-file", w.file("sumdb.key"))
	}

	for _, n := range w.Nodes {
		n.Env = append(w.sources.git.Env(), lessCPU...)
		n.Extra = slices.Concat(w.Args(n), w.situation.flags[member])
		w.launch(n)
	}
	w.notLeader = w.Nodes[0]
	w.waitReady(w.Nodes...)

	// A follower reports a problem if its source has no tree head yet.
	for _, n := range w.Nodes {
		w.WaitStatus(n.Process, databasePath+"/latest", http.StatusOK)
	}
	w.addToken("ci")
}

// writePrivateEntry writes the cluster's configuration file, with more keys in its private entry.
func (w *world) writePrivateEntry(keys string) {
	entries := fmt.Sprintf("{match: %s, git: 'https://%s/{path}.git', %s}", privatePattern, gitHost, keys)
	if w.situation.moreEntries {
		entries += fmt.Sprintf(", {match: %s/*, git: 'https://%s{path}.git'}", vanityHost, privatePrefix)
		entries += fmt.Sprintf(", {match: %s/*, uploads: true}", uploadHost)
	}
	w.Write("cluster.yaml", "private: ["+entries+"]")
}

// morePatterns returns the patterns of the private entries besides [privatePattern].
func (w *world) morePatterns() []string {
	if !w.situation.moreEntries {
		return nil
	}
	return []string{vanityHost + "/*", uploadHost + "/*"}
}

// addToken writes a token for all private modules to the file NAME.token, and returns its path.
func (w *world) addToken(name string, flags ...string) string {
	read := strings.Join(append(w.morePatterns(), gitHost), ",")
	args := append([]string{"token", "add", name, "--read", read, "--data-dir", w.node(member).Dir}, flags...)
	return w.Write(name+".token", w.MustRun(args...))
}

// startSites starts the edge, the follower and the offline mirror, if the situation has them. The
// first two use another node than the clients of the member do.
func (w *world) startSites() {
	clientsNode := w.node(member)
	primary := w.Nodes[slices.IndexFunc(w.Nodes, func(n *harness.Node) bool { return n != clientsNode })].URL
	config := func(place, keys string) string {
		var entries []string
		for _, pattern := range append(w.morePatterns(), privatePattern) {
			entries = append(entries, fmt.Sprintf("{match: %s, read: anyone, %s}", pattern, keys))
		}
		return w.Write(place+".yaml", "private: ["+strings.Join(entries, ", ")+"]")
	}

	for _, place := range w.situation.places {
		var flags []string
		switch place {
		case member:
			continue
		case edge:
			flags = []string{"--edge", primary, "--edge-token-file", w.addToken("office", "--edge"), "--cache-size=1GB"}
		case follower:
			keys := fmt.Sprintf("upstream: %q, token-file: %q", primary, w.addToken("follower"))
			flags = []string{"--follow", primary, "--config", config(place, keys)}
		case offline:
			flags = []string{"--offline", "--config", config(place, "")}
		default:
			w.T.Fatalf("unknown place %q", place)
		}

		address, err := harness.FreeAddress()
		if err != nil {
			w.T.Fatal(err)
		}
		n := &harness.Node{Name: place, Listen: address, Dir: w.file(place), Env: slices.Concat(w.trust, lessCPU)}
		n.Extra = slices.Concat(flags, []string{"--data-dir", n.Dir, "--sumdb", w.DB.Key()}, w.situation.flags[place])
		w.sites[place] = n
		w.launch(n)
	}

	for _, n := range w.sites {
		w.waitReady(n)
	}
}

// launch starts a node. Its field Extra has all its own flags.
func (w *world) launch(n *harness.Node) {
	listenTLS := []string{"--listen-cert", w.file("mirror.pem"), "--listen-key", w.file("mirror.key")}
	timing := noTiming
	if w.situation.defaults {
		timing, n.Env = nil, append(n.Env, defaultRetries)
	}

	w.LaunchWith(n, slices.Concat(commonFlags, timing, listenTLS, n.Extra)...)
	n.URL, n.Client = "https://"+n.Listen, w.client
}

// waitReady waits until the nodes can store versions, and serve the clients' checksum database.
func (w *world) waitReady(nodes ...*harness.Node) {
	for _, n := range nodes {
		if err := n.WaitReady(2 * time.Minute); err != nil {
			w.T.Fatalf("%s: %v", n.Name, err)
		}
		w.WaitStatus(n.Process, "/readyz?writes", http.StatusOK)
		if w.situation.privateSumDB {
			w.WaitStatus(n.Process, harness.CompanyDB+"/latest", http.StatusOK)
		}
	}
}

// restart stops and starts the nodes of each place, one at a time.
func (w *world) restart(places []string) {
	w.waitInSync()
	for _, place := range places {
		for _, n := range w.nodesOf(place) {
			if isRunning(n) {
				w.MustStop(n.Process)
			}
			w.launch(n)
			w.waitReady(n)
		}
	}
	w.waitReady(w.Nodes...)
}

// switchOff cuts the power of a place.
func (w *world) switchOff(place string) {
	w.waitInSync()
	for _, n := range w.nodesOf(place) {
		n.Kill()
	}
}

// switchOn starts all nodes of a place at once.
func (w *world) switchOn(place string) {
	for _, n := range w.nodesOf(place) {
		w.launch(n)
	}
	w.waitReady(w.nodesOf(place)...)
}

// restore replaces the cluster by a backup, with the steps of the manual.
func (w *world) restore(backup string) (result, output string) {
	w.waitInSync()
	for _, n := range w.Nodes {
		w.MustStop(n.Process)
	}

	first, others := w.Nodes[0], w.Nodes[1:]
	output = w.MustRun("restore", backup, "--replace", "--sumdb", w.DB.Key(), "--data-dir", first.Dir)
	for _, n := range others {
		w.MustRun("cluster", "reset", "--keep-blobs", "--yes", "--data-dir", n.Dir)
	}

	w.switchOn(member)
	w.waitInSync()
	return "exit 0", output
}

func isRunning(n *harness.Node) bool {
	select {
	case <-n.Exited:
		return false
	default:
		return true
	}
}

func (w *world) nodesOf(place string) []*harness.Node {
	if place == member {
		return w.Nodes
	}
	return []*harness.Node{w.node(place)}
}

// node returns the node that the clients of a place use.
func (w *world) node(place string) *harness.Node {
	if place != member {
		if w.sites[place] == nil {
			w.T.Fatalf("the situation has no place %q", place)
		}
		return w.sites[place]
	}

	if w.status(w.notLeader).Node.Role == "leader" {
		w.notLeader = w.Nodes[(slices.Index(w.Nodes, w.notLeader)+1)%len(w.Nodes)]
	}
	return w.notLeader
}

// status has the fields of /status that the week needs.
type status struct {
	Ready, Writes string
	Node          struct {
		Role    string
		Applied uint64
	}
}

func (w *world) status(n *harness.Node) (s status) {
	if err := json.Unmarshal([]byte(w.WantStatus(n.Process, "/status", http.StatusOK)), &s); err != nil {
		w.T.Fatal(err)
	}
	return s
}

// waitInSync waits until each node of the cluster has applied all that any node has.
func (w *world) waitInSync() {
	var committed uint64
	for _, n := range w.Nodes {
		committed = max(committed, w.status(n).Node.Applied)
	}
	for _, n := range w.Nodes {
		poll.WaitFor(w.T, n.Name+" to catch up", func() bool { return w.status(n).Node.Applied >= committed })
	}
}

// clientURL returns a node's URL with the clients' token. The follower and the offline mirror need none.
func (w *world) clientURL(n *harness.Node) string {
	if n.Name == follower || n.Name == offline {
		return n.URL
	}
	return harness.CompanyLogin(n.Process, strings.TrimSpace(harness.ReadFile(w.T, w.file(w.tokenFile)))).URL
}

// get sends a client's request.
func (w *world) get(n *harness.Node, path string) (status int, body string) {
	return w.Get(&harness.Process{URL: w.clientURL(n), Client: w.client}, path)
}

// operate runs a modmirror command: as the operator, or with --token-file as a client. "> FILE" at its
// end saves its standard output.
func (w *world) operate(place string, args []string) (result, output string) {
	args, saveAs := cutWords(args, ">")
	nodes := []*harness.Node{w.node(place)}
	if args[0] == "reload" {
		nodes = w.nodesOf(place)
	}

	env := append(w.sources.git.Env(), "SSL_CERT_FILE="+w.file("ca.pem")) // private check reads the git host
	w.waitInSync()
	defer w.waitInSync()
	for _, n := range nodes {
		code, stdout, stderr := w.run(w.Dir, env, w.Bin, slices.Concat(args, w.targetFlags(n, args))...)
		result, output = fmt.Sprint("exit ", code), stdout+stderr

		if len(saveAs) > 0 {
			w.Write(saveAs[0], stdout)
		}
		if _, key, ok := strings.Cut(output, "--exporter-key "); ok && args[0] == "export" {
			w.Write("exporter.key", strings.Fields(key)[0])
		}
		if request, ok := strings.CutPrefix(stdout, "request "); ok && args[0] == "waiver" {
			w.lastWaiver = strings.Fields(request)[0]
		}
	}
	return result, output
}

// targetFlags returns the flags that direct a modmirror command to a node.
func (w *world) targetFlags(n *harness.Node, args []string) []string {
	switch {
	case args[0] == "restore":
		return []string{"--sumdb", w.DB.Key()} // a drill needs no node
	case slices.Contains(args, "--token-file"):
		return []string{"--server", n.URL}
	}
	return []string{"--data-dir", n.Dir}
}

// run runs a program in dir, with more environment variables.
func (w *world) run(dir string, env []string, program string, args ...string) (code int, stdout, stderr string) {
	ctx, cancel := context.WithTimeout(w.T.Context(), commandTimeout)
	defer cancel()

	var out, errs strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = dir, slices.Concat(w.Env(), lessCPU, env), &out, &errs
	err := cmd.Run()
	if cmd.ProcessState == nil || ctx.Err() != nil {
		w.T.Fatalf("%s %q: %v\n%s%s", program, args, err, &out, &errs)
	}
	return cmd.ProcessState.ExitCode(), out.String(), errs.String()
}

// writeFiles writes files into a directory, which it creates if needed.
func (w *world) writeFiles(dir string, files map[string]string) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		w.T.Fatal(err)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			w.T.Fatal(err)
		}
	}
}
