//go:build long

package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/cli"
	"modmirror/cmd/internal/cli/doctor"
	"modmirror/cmd/internal/cli/setup"
	"modmirror/cmd/internal/client/login"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/feature/bundle/export"
	"modmirror/cmd/internal/feature/bundle/receive"
	"modmirror/cmd/internal/feature/importer"
	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/exposure"
	downloads "modmirror/mirror/guard/ledger"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/remote/edge"
	"modmirror/mirror/remote/feed"
	"modmirror/mirror/remote/rules"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/mirror/store/upkeep"
	"modmirror/mirror/warm"
	"modmirror/mirror/web/browse/diff"
	"modmirror/mirror/web/browse/index"
	"modmirror/replicate"
	"modmirror/replicate/backup"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/sumdb"
)

// JSON documents are taken from the running product. The Go type of a document adds the keys that
// appear only in other states, such as after a fault.
func TestReleasedJSON(t *testing.T) {
	t.Parallel()
	d := &documents{releaseSite: newReleaseSite(t)}
	d.here, d.trust = "--data-dir="+d.Data, "--sumdb="+d.DB.Key()
	d.server = []string{"--server", d.node.URL, "--token-file", d.Write("admin-token", d.admin)}

	d.addRules()
	d.addOperations()
	d.addRoutes()
	d.addWaivers()
	d.addTokens()
	d.addPublish()
	d.addLogin()
	d.addPages()
	d.addBundles()

	d.MustStop(d.node.Process)
	d.addStopped()
	d.addBucket()
	d.addMembership()
	d.addTypes()

	if *recordRelease {
		d.wantAllCommands()
	}
	keepsRelease(t, "json.txt", d.keys)
}

// documents collects the keys of the JSON documents of a site.
type documents struct {
	*releaseSite
	keys jsonKeys

	here, trust string   // the flags --data-dir and --sumdb
	server      []string // the flags that reach the client port with the admin token
}

// add adds the first document in text. like has its Go type, or is nil.
func (d *documents) add(name string, like any, text []byte) {
	d.T.Helper()
	var value any
	if err := json.NewDecoder(bytes.NewReader(text)).Decode(&value); err != nil {
		d.T.Errorf("%s: %v: %s", name, err, text)
		return
	}
	d.keys.add(name+": ", reflect.TypeOf(like), value)
}

func (d *documents) route(path string, like any) {
	d.T.Helper()
	_, body := d.request(http.MethodGet, path)
	d.add("GET "+path, like, body)
}

// command adds and returns the output of a command with --json.
func (d *documents) command(name string, like any, args ...string) []byte {
	d.T.Helper()
	// A finding exits with 1.
	out, errs, _ := d.TryRun(slices.Concat(strings.Fields(name), args, []string{"--json"})...)
	d.add("modmirror "+name, like, []byte(cmp.Or(out, errs)))
	return []byte(out)
}

// wantAllCommands fails the test for each command with --json that has no document.
func (d *documents) wantAllCommands() {
	for _, cmd := range userCommands(cli.Root(config.Build{Version: "devel"})) {
		path := cmd.CommandPath()
		covers := func(key string) bool { return strings.HasPrefix(key, path+":") }
		if cmd.Flags().Lookup("json") != nil && !slices.ContainsFunc(d.keys, covers) {
			d.T.Errorf("TestReleasedJSON needs the output of %s --json", path)
		}
	}
}

func (d *documents) addRules() {
	policy := d.Write("policy.yaml", "contact: security\nrules: [{deny: example.com/other, reason: suspicion}]")
	d.command("policy check", struct {
		Warnings []string `json:"warnings"`
	}{}, policy)
	d.command("policy test", api.PolicyReport{}, policy, d.here)
	d.command("policy apply", api.Policy{}, policy, d.here)
	d.command("policy show", api.Policy{}, d.here)
	d.command("policy history", []api.Policy{}, d.here)
	d.command("remove", api.Removal{}, "example.com/other@v1.0.0", "--reason=licence", d.here)
	d.command("remove --list", []api.Removal{}, d.here)
	d.command("blocks", api.BlocksReport{}, d.here)
	d.command("private shadowed", api.ShadowedReport{}, d.here)
	d.command("private dismiss", []catalog.Audit{}, d.here)
	d.command("private check", nil, harness.CompanyHost+"/plans", d.PrivateFlag())
	d.command("token list", []api.Token{}, d.here)
	d.command("who", downloads.Answer{}, "example.com/lib", d.here)
	d.command("affected", api.Affected{}, d.here)
}

func (d *documents) addOperations() {
	tree := mirrortest.New()
	defer tree.Close()
	tree.Add(harness.CompanyArchive("example.com/lib"))
	if err := tree.WriteTree(filepath.Join(d.Dir, "tree")); err != nil {
		d.T.Fatal(err)
	}

	d.command("version", nil)
	d.command("status", api.Status{}, d.server...)
	d.command("cluster status", cluster.View{}, d.here)
	d.command("cluster members", []cluster.MemberView{}, d.here)
	d.command("cluster audit", []catalog.Audit{}, d.here)
	d.command("audit", []catalog.Audit{}, d.here)
	d.command("requests", api.RequestList{}, d.here)
	d.command("list", api.ModuleList{}, d.here)
	d.command("cluster finalize", nil, d.here)
	d.command("cluster token", nil, "--new")
	d.command("gc", upkeep.Garbage{}, "--dry-run", d.here)
	d.command("scrub", upkeep.ScrubReport{}, d.here)
	d.command("scrub --stop", nil, d.here)
	d.command("reload", api.Reloaded{}, d.here)
	d.command("debug", nil, "--seconds=0", d.here)
	d.command("prove", sumdb.Verdict{}, "example.com/lib@v1.0.0", d.trust, d.here)
	d.command("warm", warm.Report{}, append(d.server, "example.com/lib@v1.0.0")...)
	d.command("import", struct {
		importer.Report
		Problems []importer.Problem `json:"problems"`
	}{}, "tree", d.here)
	d.command("backup", backup.Report{}, "backup", d.here)
}

func (d *documents) addRoutes() {
	d.route("/status", api.Status{})
	d.route("/index?parts=1", feed.Entry{})
	d.route("/prove/example.com/lib@v1.0.0", sumdb.Proof{})
	d.route("/example.com/lib/@v/v1.0.0.info", nil)
	d.route("/v1/tokens", []api.Token{})
	d.route("/v1/policy", api.Policy{})
	d.route("/v1/policy/history", []api.Policy{})
	d.route("/v1/removals", []api.Removal{})
	d.route("/v1/blocks", api.BlocksReport{})
	d.route("/v1/shadowed", api.ShadowedReport{})
	d.route("/v1/who?q=example.com/lib", downloads.Answer{})
	d.route("/v1/affected", api.Affected{})
	d.route("/v1/modules", api.ModuleList{})
	d.route("/v1/cluster", cluster.View{})
	d.route("/v1/audit", []catalog.Audit{})
	d.route("/v1/requests", api.RequestList{})
	d.route("/v1/scrub", api.ScrubReport{})
	d.route("/v1/setup", api.Setup{})
	d.route("/v1/me", api.Me{})
	d.route("/v1/me/tokens", []api.Token{})
}

func (d *documents) addWaivers() {
	request := func(version string) string {
		d.T.Helper()
		m := d.Add("example.com/other@" + version + "\n-- go.mod --\nmodule example.com/other\n")
		var w api.Waiver
		out := d.command("waiver request", w, append(d.server, m.String(), "--reason=a fix")...)
		if err := json.Unmarshal(out, &w); err != nil {
			d.T.Fatal(err)
		}
		return w.ID
	}

	d.command("waiver approve", api.Waiver{}, request("v1.1.0"), "--until=14d", d.here)
	d.command("waiver decline", api.Waiver{}, request("v1.2.0"), "--reason=no need", d.here)
	d.command("waiver list", []api.Waiver{}, d.here)
	d.route("/v1/waivers", []api.Waiver{})
}

func (d *documents) addTokens() {
	type withSecret struct {
		api.Token
		Secret string `json:"secret"`
	}
	d.command("token add", withSecret{}, "ci", "--read=*", d.here)
	d.command("token edit", api.Token{}, "ci", "--read=example.com", d.here)
	d.command("token rotate", withSecret{}, "ci", d.here)
	d.command("token revoke", api.Token{}, "ci", d.here)
	d.command("token revoke --person", api.PersonRevoked{}, "dev@example.com", d.here)
}

func (d *documents) addPublish() {
	if err := os.Mkdir(filepath.Join(d.Dir, "sdk"), 0o700); err != nil {
		d.T.Fatal(err)
	}
	d.Write("sdk/go.mod", "module sdk.example.com/billing\n")

	d.command("publish", struct{ artifact.Receipt }{}, "v1.0.0", "sdk", "--include=.", "--dry-run")
}

func (d *documents) addLogin() {
	type report struct {
		Changes []login.Change `json:"changes"`
	}
	cmd := exec.CommandContext(d.T.Context(), d.Bin, "login", d.node.URL, "--no-browser", "--netrc", "--json")
	cmd.Env = d.Env()
	d.add("modmirror login", report{}, []byte(d.ApproveLogin(cmd, d.node.Process, d.admin)))
	d.command("whoami", api.Me{})
	d.command("logout", report{})
}

// addPages adds the JSON of pages. Most of their types are not exported, so the modules are chosen
// to show the optional keys.
func (d *documents) addPages() {
	const app = harness.CompanyHost + "/app"
	client := harness.CompanyLogin(d.node.Process, d.admin)
	for i, rest := range []string{"require example.com/lib v1.0.0\n",
		"require example.com/lib v1.1.0\nretract v1.0.0 // a flaw\n"} {
		m := d.Vault.Add(fmt.Sprintf("%s@v1.%d.0\n-- go.mod --\n// Deprecated: old\nmodule %[1]s\n%[3]s"+
			"-- app.go --\n// Package app starts.\npackage app\nfunc Start%[2]d() {}\n", app, i, rest))
		for _, kind := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			d.WantStatus(client, harness.ArtifactPath(m, kind), http.StatusOK)
		}
	}

	// A node indexes modules in the background.
	const search, dependents = "/search?format=json&q=start1", "/dependents/example.com/lib?format=json"
	for path, want := range map[string]string{search: "Start1", dependents: `"earlier"`} {
		answer := func() string { return d.WantStatus(client, path, http.StatusOK) }
		d.WaitFor(want+" in "+path, func() bool { return strings.Contains(answer(), want) }, answer)
	}

	d.route(search, struct {
		Hits []index.Hit `json:"hits"`
	}{})
	d.route(dependents, nil)
	d.route(dependents+"&version=v1.0.0", nil)
	d.route("/diff/"+app+"?format=json", diff.Report{})
	d.route("/modules/"+app+"?format=json", nil)
	d.route("/modules/example.com/lib@v1.0.0?format=json", nil)
	d.route("/modules/example.com/other@v1.0.0?format=json", nil)
}

func (d *documents) addBundles() {
	d.command("signing-key", api.SigningKey{}, d.here)
	d.command("export", export.Report{}, "bundle.tar", "example.com/lib@v1.0.0", d.here)
	d.command("import bundle.tar", struct {
		receive.Report
		Problems []importer.Problem `json:"problems"`
	}{}, d.here)
}

// addStopped adds the commands that need no running node, and those of an offline node.
func (d *documents) addStopped() {
	d.command("init", nil, "setup", "--name=goproxy.example.com", "--nodes=a,b,c")
	d.command("sumdb key", nil, "sum.example.org", "next.key")
	d.command("config check", cli.SettingList{})
	d.command("doctor", doctor.Report{}, "--offline", d.trust, d.here,
		"--listen", d.node.Listen, "--peer-listen", d.node.Peer)
	d.command("restore --list", backup.Listing{}, "backup")
	d.command("restore --check", backup.DrillReport{}, "backup", d.trust, "--force-older-head", "--reason=no bucket")
	d.command("restore", backup.RestoreReport{}, "backup", d.trust, "--data-dir=restored")
	d.addOffline(filepath.Join(d.Dir, "restored"))

	if err := os.Remove(harness.SomeBlob(d.T, d.Data)); err != nil {
		d.T.Fatal(err)
	}
	d.command("fsck", backup.FsckReport{}, d.here)
	d.command("cluster recover --show", replicate.Remains{}, d.here)
}

// addOffline starts an offline node on dir. Its private entry covers a stored public module, and
// its catalog has a fork.
func (d *documents) addOffline(dir string) {
	forked := d.DB.Fork(10)
	forked.Grow(1)
	n, err := replicate.Open(d.T.Context(), replicate.Config{Dir: dir})
	if err != nil {
		d.T.Fatal(err)
	}
	fork := artifact.Fork{Database: d.DB.Name(), A: d.DB.Head(11), B: forked.Head(11)}
	if err := errors.Join(n.SumDBs.CommitFork(d.T.Context(), fork), n.Close()); err != nil {
		d.T.Fatal(err)
	}

	there := "--data-dir=" + dir
	p := d.Start("--offline", there, d.PrivateFlag(fmt.Sprintf("{match: example.com, upstream: %q}", d.Vault.URL())))
	d.command("sumdb retire", nil, harness.CompanyName, "--force", "--yes", there)
	d.command("sumdb ack-fork", nil, d.DB.Name(), there)
	d.command("private adopt", api.ShadowedReport{}, "example.com/lib", there)
	d.command("private disown", api.ShadowedReport{}, "example.com/other", there)

	d.WantStatus(p, "/example.org/missing/@v/v1.0.0.zip", http.StatusNotFound)
	wanted := func() string { return string(d.command("wanted", nil, there)) }
	d.WaitFor("wanted module", func() bool { return strings.Contains(wanted(), "example.org/missing") }, wanted)
	d.MustStop(p)
}

// addBucket adds the commands that need a node with a bucket.
func (d *documents) addBucket() {
	bucket := httptest.NewServer(&buckettest.Handler{Memory: &buckettest.Memory{}})
	defer bucket.Close()

	key, there := d.Write("bucket-key", "test-key"), "--data-dir="+filepath.Join(d.Dir, "with-bucket")
	p := d.Start(there, "--bucket=s3://test", "--bucket-endpoint", bucket.URL,
		"--bucket-access-key-file", key, "--bucket-secret-key-file", key)
	d.MustRun("signing-key", there) // waits until the feature level has risen

	d.command("bucket take-over", api.TakeOver{}, "--yes", there)
	d.command("sumdb unbind", struct {
		Names []api.Unbound `json:"names"`
	}{}, "--yes", there)
	d.MustStop(p)
}

// addMembership adds the commands that change the members of a cluster.
func (d *documents) addMembership() {
	s := harness.PolicySite{Cluster: harness.NewCluster(d.T, 3)}
	for i, n := range s.Nodes {
		n.Name = fmt.Sprint("pod-", i) // as in a StatefulSet
	}
	s.StartNodes()
	s.WaitVoters(3)

	first, second, third := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	awaitLeader := func(n *harness.Node) {
		s.WaitView(first, "leader "+n.Name, func(v cluster.View) bool { return v.NameOf(v.Leader) == n.Name })
	}
	if s.WaitLeader() == first {
		s.MustRun(s.ArgsFor(first, "cluster", "transfer", second.Name)...)
		awaitLeader(second)
	}
	d.command("cluster transfer", nil, s.ArgsFor(first, first.Name)...)
	awaitLeader(first)

	d.command("cluster demote", nil, s.ArgsFor(first, third.Name, "--yes")...)
	d.command("cluster promote", nil, s.ArgsFor(first, third.Name, "--yes")...)
	third.Kill() // its directory keeps all three members, which a recovery needs
	d.command("cluster shrink", nil, s.ArgsFor(first, "pod", "2", "--yes")...)
	d.command("cluster remove", nil, s.ArgsFor(first, second.Name, "--yes")...)

	first.Kill()
	second.Kill()
	d.command("cluster recover", struct {
		Survivor replicate.Remains `json:"survivor"`
	}{}, "--data-dir", third.Dir, "--reason=a drill", "--yes")
	d.command("cluster reset", nil, "--data-dir", second.Dir, "--keep-blobs", "--force", "--yes")
}

// addTypes adds the documents that only their Go types describe.
func (d *documents) addTypes() {
	for name, like := range map[string]any{
		"body of POST /v1/tokens":          api.TokenRequest{},
		"body of POST /v1/tokens/revoke":   api.Revocation{},
		"body of POST /v1/tokens/edit":     api.TokenEdit{},
		"body of POST /v1/tokens/rotate":   api.Rotation{},
		"body of POST /v1/policy":          api.PolicyRequest{},
		"body of POST /v1/removals":        api.Removal{},
		"body of POST /v1/blocks":          api.BlocksRequest{},
		"body of POST /v1/shadowed":        api.Decision{},
		"body of POST /v1/moved-tags":      api.Dismissal{},
		"body of POST /v1/signing-key":     api.SigningKeyRequest{},
		"body of POST /v1/waivers":         api.WaiverRequest{},
		"body of POST /v1/waivers/approve": api.WaiverDecision{},
		"body of POST /v1/waivers/decline": api.WaiverDecision{},
		"body of POST /v1/scrub":           api.ScrubRequest{},
		"body of POST /v1/gc":              api.GCRequest{},
		"body of POST /v1/device":          api.DeviceStart{},
		"body of POST /v1/device/poll":     api.DevicePoll{},
		"body of POST /v1/edge/poll":       edge.Poll{},
		"body of POST /v1/edge/readers":    edge.Credentials{},
		"body of POST /v1/edge/modules":    edge.Modules{},
		"body of POST /v1/edge/feed":       edge.Feed{},
		"body of POST /v1/edge/ledger":     edge.Batch{},

		"POST /v1/scrub":        api.ScrubStarted{},
		"POST /v1/moved-tags":   []catalog.Audit{},
		"POST /v1/device":       api.DeviceStarted{},
		"POST /v1/device/poll":  api.DevicePolled{},
		"POST /v1/edge/poll":    edge.News{},
		"POST /v1/edge/readers": edge.Readers{},
		"POST /v1/edge/sums":    edge.Sums{},
		"POST /v1/edge/modules": edge.Briefings{},

		"PUT /upload":                  artifact.Receipt{},
		"message to --refusals-to":     downloads.Refusal{},
		"event to --refusals-to":       exposure.Event{},
		"rules of an edge or a bundle": rules.Rules{},
		"logins.json":                  login.State{},
		"modmirror install":            setup.Installed{}, // it needs root and systemd
	} {
		d.keys.add(name+": ", reflect.TypeOf(like), nil)
	}
}
