//go:build long

package e2e

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
)

func TestLoginChecksEachNodeOfACluster(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	s.StartNodes(s.Nodes...)
	s.WaitVoters(3)
	a, b, c := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	s.WantStatus(c.Process, zipAt(s.AddPublic("check")), http.StatusOK)
	pasted := strings.TrimSpace(s.MustRun(s.ArgsFor(c, "token", "add", "dev", "--read", "*")...))
	follower := newCopy(s.Site, c.URL).start()

	goEnv := s.Write("go.env", "GOSUMDB="+s.DB.Key()+"\n")
	command := func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), s.Bin, args...)
		cmd.Dir, cmd.Env = s.Dir, append(s.Env(), "GOENV="+goEnv)
		return cmd
	}
	all := "You are logged in to " + a.URL + " and " + b.URL + " and " + c.URL + "."

	out, _ := command("login", "--no-browser", a.URL+"|"+follower.URL).CombinedOutput()
	s.WantContains(string(out), "not the same mirror")

	s.WantContains(s.ApproveLogin(command("login", "--no-browser", a.URL+"|"+b.URL+"|"+c.URL), c.Process, pasted), all)

	a.Kill()
	s.WaitLeader()
	s.WantContains(s.ApproveLogin(command("login", "--no-browser"), c.Process, pasted), all)

	// The dead node might have the follower's login, so the check has no result.
	s.WantContains(s.ApproveLogin(command("login", "--no-browser", b.URL+"|"+follower.URL), c.Process, pasted),
		follower.URL+" is left out")
}

func TestOnlyATokenLearnsTheGitHosts(t *testing.T) {
	t.Parallel()
	const gitHost = "localhost"
	s := harness.NewCompany(t, 0)
	p := s.Start(s.PrivateFlag("{match: team.example.com/*, git: 'https://" + gitHost + ":1/{path}.git'}"))
	token := strings.TrimSpace(s.AddReadToken("dev", harness.CompanyHost))

	s.WantResponse(harness.CompanyLogin(p, token), api.ShowSetup.Path, http.StatusOK, gitHost)
	if setup := s.WantStatus(p, api.ShowSetup.Path, http.StatusOK); strings.Contains(setup, gitHost) {
		t.Errorf("an anonymous client gets %s, want no git host in it", setup)
	}
}

func TestLoginSurvivesTheNearestZone(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	p := s.Start(s.PrivateFlag())
	pasted := strings.TrimSpace(s.AddReadToken("dev", harness.CompanyHost))

	// The go command sends tokens over HTTPS only. All of these servers have the same certificate.
	front := func(p *harness.Process, observe func(*http.Request)) *httptest.Server {
		target, _ := url.Parse(p.URL)
		proxy := quietProxy(func() *url.URL { return target })
		server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			observe(r)
			proxy.ServeHTTP(w, r)
		}))
		t.Cleanup(server.Close)
		return server
	}
	near, far := front(p, func(*http.Request) {}), front(p, func(*http.Request) {})
	stranger := front(harness.NewCompany(t, 0).Start(), func(r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Errorf("another mirror gets a token for %s", r.URL)
		}
	})
	ca := s.Write("ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: near.Certificate().Raw})))

	command := func(name string, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir, cmd.Env = s.Dir, append(s.Env(), "SSL_CERT_FILE="+ca, "GOFLAGS=-modcacherw")
		return cmd
	}
	run := func(name string, args ...string) string {
		s.T.Helper()
		out, err := command(name, args...).CombinedOutput()
		if err != nil {
			s.T.Fatalf("%s %q: %v\n%s", name, args, err, out)
		}
		return string(out)
	}
	logIn := func(args ...string) string {
		return s.ApproveLogin(command(s.Bin, append([]string{"login", "--no-browser"}, args...)...), p, pasted)
	}
	download := func(name string) { run("go", "mod", "download", s.AddPrivate(name).String()) }

	const otherEntry = "machine git.test login me password mine\n"
	netrc := s.Write(".netrc", otherEntry)
	s.WantStatus(harness.CompanyLogin(p, pasted), zipAt(s.AddPrivate("check")), http.StatusOK)
	both := near.URL + "|" + far.URL

	s.Subtest("the helper covers both names, also after a renewal", func(t *testing.T) {
		logIn(both, "--netrc=false")
		near.Close()
		logIn()

		download("plans")
		if got := harness.ReadFile(t, netrc); got != otherEntry {
			t.Errorf("netrc has %q, want %q", got, otherEntry)
		}
	})

	s.Subtest("another mirror is refused", func(t *testing.T) {
		out, _ := command(s.Bin, "login", far.URL+"|"+stranger.URL).CombinedOutput()
		s.WantContains(string(out), "not the same mirror")
	})

	s.Subtest("a renewal moves a login that has not chosen the helper", func(t *testing.T) {
		state := harness.ReadFile(t, filepath.Join(s.Dir, storedLogins))
		s.Write(storedLogins, strings.Replace(state, `"keepsHelper": true`, `"keepsHelper": false`, 1))

		s.WantContains(logIn(), "unset GOAUTH", "Your token is now in "+netrc)
		s.WantContains(run("go", "env", "GOPROXY"), both+"\n")
		download("budget")
		if info, err := os.Stat(netrc); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("netrc: %v, %v, want mode 0600", info, err)
		}
	})

	s.Subtest("a login with NETRC also serves the programs that lack it", func(t *testing.T) {
		file := filepath.Join(s.Dir, "elsewhere")
		logInWithNETRC := func(args ...string) string {
			cmd := command(s.Bin, append([]string{"login", "--no-browser"}, args...)...)
			cmd.Env = append(cmd.Env, "NETRC="+file)
			return s.ApproveLogin(cmd, p, pasted)
		}

		s.WantContains(logInWithNETRC(), "modmirror login --netrc.")
		s.WantContains(harness.ReadFile(t, file), "login modmirror")
		download("editor")

		s.WantContains(logInWithNETRC("--netrc"), "unset GOAUTH")
		if out := logInWithNETRC(); strings.Contains(out, "GOAUTH") {
			t.Errorf("a renewal forgets --netrc:\n%s", out)
		}
	})

	s.Subtest("other commands fail over", func(*testing.T) {
		s.WantContains(run(s.Bin, "whoami"), near.URL, far.URL, harness.CompanyHost)
		run(s.Bin, "waiver", "list", "--server", strings.TrimPrefix(far.URL, "https://"))
	})

	s.Subtest("whoami warns if netrc has lost the token, and its advice works", func(t *testing.T) {
		logIn()
		if out := run(s.Bin, "whoami"); strings.Contains(out, "warning") {
			t.Errorf("whoami warns after a login:\n%s", out)
		}

		s.Write(".netrc", otherEntry)
		s.WantContains(run(s.Bin, "whoami"), "warning: the netrc file "+netrc, "run modmirror login")

		logIn()
		download("again")
	})

	s.Subtest("logout revokes the token", func(t *testing.T) {
		run(s.Bin, "logout", far.URL)

		if got := harness.ReadFile(t, netrc); got != otherEntry {
			t.Errorf("netrc has %q, want %q", got, otherEntry)
		}
		if list := s.MustRun("token", "list", "--kind", "personal", "--data-dir", s.Data); strings.Contains(list, "dev") {
			t.Errorf("a token is left:\n%s", list)
		}
	})

	s.Subtest("the manual's steps for CI fail over", func(t *testing.T) {
		var steps string
		for _, block := range harness.CodeFence.FindAllStringSubmatch(harness.ReadDoc(t, "cluster.md"), -1) {
			if strings.Contains(block[1], "$MIRROR_TOKEN") {
				steps = block[1]
			}
		}
		hosts := strings.NewReplacer("goproxy.dc1.example.com", near.Listener.Addr().String(),
			"goproxy.dc2.example.com", far.Listener.Addr().String())

		run("env", "MIRROR_TOKEN="+pasted, "GOPROXY=off", "GONOPROXY=none", "GONOSUMDB="+harness.CompanyHost,
			"sh", "-ec", hosts.Replace(steps)+"go mod download "+s.AddPrivate("job").String())
	})
}
