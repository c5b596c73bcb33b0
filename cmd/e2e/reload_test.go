//go:build long

package e2e

import (
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/upstream/git/gittest"
	"modmirror/sumdb/witness/witnesstest"
)

// reloading is a single mirror whose configuration file a test changes.
type reloading struct {
	*harness.Company
	p    *harness.Process
	file string
}

func startReloading(t *testing.T) *reloading {
	s := &reloading{Company: harness.NewCompany(t, 0)}
	s.file = s.Write("modmirror.yaml", "{}\n")
	s.p = s.Start("--config", s.file)
	return s
}

// reload writes the file, and requires the exit code and parts of the output of modmirror reload.
func (s *reloading) reload(text string, code int, parts ...string) {
	s.T.Helper()
	s.Write("modmirror.yaml", text+"\n")
	out, got := s.Site.RunWithExitCode("reload", "--data-dir", s.Data)
	if got != code {
		s.T.Fatalf("reload exits with %d, want %d:\n%s", got, code, out)
	}
	s.WantContains(out, parts...)
}

func (s *reloading) vault(more string) string {
	return fmt.Sprintf("private: [{match: %s, upstream: %q%s}]\n", harness.CompanyHost, s.Vault.URL(), more)
}

func TestReloadOfPrivateEntries(t *testing.T) {
	t.Parallel()
	s := startReloading(t)
	zip := harness.ArtifactPath(s.AddPrivate("app"), artifact.Zip)
	list := "/" + harness.CompanyHost + "/app/@v/list"
	s.WantStatus(s.p, list, 404)
	asked := s.UpstreamRequests(harness.CompanyHost)

	s.reload(s.vault(", read: anyone"), 0, "applied: private")
	s.WantResponse(s.p, list, 200, "v1.0.0")
	s.WantStatus(s.p, zip, 200)
	s.WantStatus(s.p, zip, 200) // from memory
	waitSearchFinds(s.Site, s.p, "app", harness.CompanyHost+"/app")
	reader := harness.CompanyLogin(s.p, s.AddReadToken("ci", harness.CompanyHost))

	// A download that waits for the old source finishes.
	slow := s.AddPrivate("slow")
	s.Vault.Stall(slow, artifact.Zip, 1)
	done := make(chan string)
	go func() {
		resp, body, err := harness.CompanyGet(t.Context(), reader, harness.ArtifactPath(slow, artifact.Zip))
		if err == nil && resp.StatusCode != 200 {
			err = fmt.Errorf("%s: %s", resp.Status, body)
		}
		done <- fmt.Sprint(err)
	}()
	if err := s.Vault.Await(t.Context(), harness.ArtifactPath(slow, artifact.Zip), 1); err != nil {
		t.Fatal(err)
	}
	s.reload(s.vault(", token-file: "+s.Write("token", "t\n")), 0, "applied: private")
	s.Vault.Release()
	if err := <-done; err != "<nil>" {
		t.Errorf("the download during the reload: %s", err)
	}
	s.WantStatus(s.p, zip, 401)
	s.WantStatus(reader, zip, 200)
	if page := s.WantStatus(s.p, "/search?q=app", 200); strings.Contains(page, harness.CompanyHost+"/app") {
		t.Error("the search shows the module to a client without a login")
	}

	// A mistake anywhere keeps all earlier settings.
	open := s.vault(", read: anyone")
	s.reload(open+"log-levle: debug", 2, s.file+":2", "log-level")
	s.reload(open+"log-level: loud", 2, s.file+":2")
	s.reload(open+"own-sumdb-key-file: [missing.key]", 2, s.file+":2", "missing.key")
	s.reload("log-level: debug\n"+s.vault(", read: anyone, token-file: missing"), 2, "line 2")
	s.reload("", 2, "no settings")
	s.WantStatus(s.p, zip, 401)
	s.WantResponse(s.p, "/status", 200, "the last reload failed")

	s.reload(open+"list-ttl: 5s\nupstream: https://overridden.example", 0, "restart the node to apply: list-ttl\n")
	s.WantResponse(s.p, "/status", 200, "restart this node to apply its changed settings: list-ttl")
	waitLogContains(t, s.p, "settings=list-ttl")

	// Without its entry, a private module stays hidden. SIGHUP reloads too.
	s.Write("modmirror.yaml", "{}\n")
	if err := s.p.Cmd.Process.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	s.WaitStatus(s.p, zip, 404)
	s.reload("{}", 0, "no setting has changed")
	if status := s.WantStatus(s.p, "/status", 200); strings.Contains(status, "restart") || strings.Contains(status, "reload") {
		t.Errorf("the status still has a problem: %s", status)
	}
	if n := s.UpstreamRequests(harness.CompanyHost); n != asked {
		t.Errorf("the public upstream has learnt of a private module in %d requests", n-asked)
	}
	if log := s.p.Output(); strings.Contains(log, harness.CompanyHost+"/slow") {
		t.Errorf("the log names a private module:\n%s", log)
	}
}

func TestReloadOfKeysAndIssuers(t *testing.T) {
	t.Parallel()
	s := startReloading(t)
	zip := harness.ArtifactPath(s.AddPrivate("app"), artifact.Zip)
	issuer, token := newJobIssuer(t)
	job := harness.CompanyLogin(s.p, token)
	oidc := func(read string) string {
		return fmt.Sprintf("oidc: [{issuer: %q, audience: m, own: true, rules: [{claims: {sub: job}, read: %s}]}]\n", issuer, read)
	}
	key := "own-sumdb-key-file: [" + s.Key.File + "]\n"

	s.reload(s.vault("")+oidc(harness.CompanyHost)+key, 0, "applied: private, oidc, own-sumdb-key-file\n")
	reader := harness.CompanyLogin(s.p, s.AddReadToken("ci", harness.CompanyHost))
	s.WantStatus(job, zip, 200)
	s.WaitSigned(s.p, 1)

	w := witnesstest.New("w.example.org")
	w.Trust(s.Key.Verifier)
	server := httptest.NewServer(w)
	defer server.Close()
	s.reload(s.vault("")+oidc("other.example")+key+fmt.Sprintf("own-sumdb-witness: [%q]\nlog-level: debug", w.Key()+" "+server.URL),
		0, "applied: oidc, own-sumdb-witness, log-level\n")
	s.WantStatus(job, zip, 403)
	s.WantStatus(reader, zip, 200)
	poll.WaitFor(t, "a cosigned head", func() bool { return w.Tree(harness.CompanyName).N == 1 })
	poll.WaitFor(t, "a line of the level debug", func() bool {
		return strings.Contains(s.p.Output(), "level=DEBUG")
	})

	// A reload after which the key could not sign changes nothing.
	witness := fmt.Sprintf("own-sumdb-witness: [%q]", w.Key()+" "+server.URL)
	s.reload(key, 2, "must keep most of the witnesses")
	second := filepath.Join(s.Dir, "second.key")
	s.MustRun("sumdb", "key", harness.CompanyName, second)
	if err := os.Rename(second, s.Key.File); err != nil {
		t.Fatal(err)
	}
	s.reload(key+witness, 2, s.file+":1", "put the previous file back", s.Key.Verifier, "the node keeps its settings")
	s.WantStatus(reader, harness.ArtifactPath(s.AddPrivate("later"), artifact.Zip), 200)
	s.WaitSigned(s.p, 2)
}

// newJobIssuer starts an OIDC issuer, and returns its URL and a JWT of the subject "job".
func newJobIssuer(t *testing.T) (url, token string) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		self := "http://" + r.Host
		_ = json.NewEncoder(w).Encode(map[string]any{"issuer": self, "jwks_uri": self, "keys": []jose.JSONWebKey{{Key: key.Public()}}})
	}))
	t.Cleanup(server.Close)
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: key}, nil)
	if err == nil {
		claims := map[string]any{"iss": server.URL, "aud": "m", "sub": "job", "exp": time.Now().Add(time.Hour).Unix()}
		token, err = jwt.Signed(signer).Claims(claims).Serialize()
	}
	if err != nil {
		t.Fatal(err)
	}
	return server.URL, token
}

// The first git entry needs no restart, and many reloads leave no goroutine or connection behind.
func TestManyReloads(t *testing.T) {
	t.Parallel()
	s := startReloading(t)
	path := harness.CompanyHost + "/team/app"
	h := gittest.New(t)
	h.Create("team/app", gittest.Commit{Files: map[string]string{"go.mod": "module " + path + " // from git\n"},
		Tags: []string{"v1.0.0", "v1.1.0"}})
	s.AddPrivate("team/app")
	use := func(round int) {
		name := fmt.Sprint("w", round, ".example.org")
		s.Write("modmirror.yaml", fmt.Sprintf("private: [{match: %s/*/*, git: 'file://%s/{path}', read: anyone, old-proxy: {url: %q, token-file: %s}}, %s]\n"+
			"own-sumdb-witness: ['%s https://%[5]s']", harness.CompanyHost, h.Dir, s.Vault.URL(), s.Write(name, "t"), name, witnesstest.New(name).Key()))
		if err := s.p.Cmd.Process.Signal(syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		poll.WaitFor(t, "the reload", func() bool { return strings.Count(s.p.Output(), "changed=private,own-sumdb-witness") > round })
		s.WantResponse(s.p, "/"+path+"/@v/list", 200, "v1.0.0\nv1.1.0\n")
	}
	inUse := func() float64 {
		metrics := s.WantStatus(s.p, "/metrics", 200)
		return harness.MetricIn(metrics, "go_goroutines") + harness.MetricIn(metrics, "process_open_fds")
	}
	use(0)
	s.WantResponse(s.p, "/"+path+"/@v/v1.1.0.mod", 200, "from git")
	if mod := s.WantStatus(s.p, "/"+path+"/@v/v1.0.0.mod", 200); strings.Contains(mod, "from git") {
		t.Error("a version of the old proxy came from git")
	}
	const rounds = 20
	before := inUse()
	for round := range rounds {
		use(round + 1)
	}
	poll.WaitFor(t, "the end of the old goroutines and connections", func() bool {
		return inUse() < before+rounds/2
	})
}

func TestNodesCompareSettingsAfterReload(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	s.Source = append(s.Source, "--config", s.Write("modmirror.yaml", "{}\n"))
	s.StartNodes(s.Nodes...)
	s.WaitVoters(3)
	s.PrivateFlag()
	for i, n := range s.Nodes {
		out, code := s.Site.RunWithExitCode("reload", "--data-dir", n.Dir)
		if differs := strings.Contains(out, `"private" must be equal`); code != 0 || differs != (i < 2) {
			t.Errorf("the reload of node %d exits with %d:\n%s", i, code, out)
		}
	}
}

// Commands use the file, the flags, the variables and the directory that the node was started with.
func TestCommandsUseTheNodesSettings(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	s.AddPrivate("app")
	s.Write("token", "t\n")
	s.Write("modmirror.yaml", fmt.Sprintf("private: [{match: %s, upstream: %q, token-file: token}]\n", harness.CompanyHost, s.Vault.URL()))
	env := append(s.Env(), harness.RunningPlaceVariable+"="+filepath.Join(s.Dir, "running"))
	nodeEnv := append(env[:len(env):len(env)], "MODMIRROR_ZONE=from-variable", "AWS_SECRET_ACCESS_KEY=hunter2",
		"HTTP_PROXY=http://u:hunter2@127.0.0.1:1")
	p, err := harness.StartProcess(s.Bin, s.Dir, filepath.Join(s.Dir, "mirror.log"), nodeEnv, append(s.Flags(), "--config", "modmirror.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	defer p.Kill()
	run := func(args string, parts ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), s.Bin, strings.Fields(args)...)
		cmd.Env, cmd.Dir = env, t.TempDir()
		out, _ := cmd.CombinedOutput() // other checks of doctor depend on the machine
		s.WantContains(string(out), parts...)
	}
	whose := "settings: those of the node at " + p.URL
	run("private check "+harness.CompanyHost+"/app", whose, "clients can get the module")
	run("config check --changed --list-ttl 7s", whose, "MODMIRROR_ZONE of the node", "from-variable", "flag of the node", "7s", "credential in HTTP_PROXY")
	if t.Failed() { // doctor would test the default hosts
		return
	}
	run("doctor --module example.com/hello --timeout 1m", whose, "valid tree head", "credential token")
	other := s.Write("other.yaml", "{}\n")
	run("private check "+harness.CompanyHost+"/app --config "+other, "settings: those of "+other, "the module is public")
	if b, err := os.ReadFile(filepath.Join(s.Data, "running.json")); err != nil || strings.Contains(string(b), "hunter2") {
		t.Errorf("the run file has a credential, or is missing: %s, %v", b, err)
	}
}

func TestChangeFromGitToUploadsWarnsOfUnfetchedTags(t *testing.T) {
	t.Parallel()
	s := startReloading(t)
	path := harness.CompanyHost + "/team/app"
	h := gittest.New(t)
	h.Create("team/app", gittest.Commit{Files: map[string]string{"go.mod": "module " + path + "\n"},
		Tags: []string{"v1.0.0", "v1.1.0"}})
	entry := "private: [{match: " + harness.CompanyHost + "/*/*, read: anyone, %s}]"

	s.reload(fmt.Sprintf(entry, "git: 'file://"+h.Dir+"/{path}'"), 0)
	s.WantStatus(s.p, "/"+path+"/@v/v1.0.0.zip", 200)
	s.reload(fmt.Sprintf(entry, "uploads: true"), 0, "never fetched", "including "+path+"@v1.1.0;")

	s.MustStop(s.p)
	p := s.Start("--config", s.file, "--log-level", "info")
	waitLogContains(t, p, "to see their names, start with --log-level debug")

	s.MustStop(p)
	waitLogContains(t, s.Start("--config", s.file, "--log-level", "debug"), "tags="+path+"@v1.1.0")
}
