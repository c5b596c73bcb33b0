//go:build clients && linux

package clients

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
)

const (
	privateGuide  = "private-modules.md"
	payroll       = "team/payroll"
	webhookSecret = "0123456789abcdef0123456789abcdef"
	privateCheck  = "modmirror private check " + privateLib + " --config "
)

// giteaSite is a mirror that reads privateLib from Gitea, and a CI runner.
type giteaSite struct {
	*gitea
	runner     *machine
	membership string
	releases   int
	tip        string // the version at the tip of main
}

func newGiteaSite(c *company) *giteaSite {
	s := &giteaSite{gitea: startGitea(c)}
	s.membership = s.addOrganisation("team")
	s.create("orgs/team/repos", `{"name": "payroll", "private": true}`)

	for name, text := range libraryFiles(privateLib) {
		s.author.write(name, text)
	}
	s.author.mustRun("git init -q -b main")
	s.release(payroll)
	return s
}

func (s *giteaSite) release(repository string) {
	s.tip = fmt.Sprintf("v1.%d.0", s.releases)
	s.releases++
	s.push(repository, s.tip)
}

// followGuide sets up the mirror and the runner as the manual says, and builds a project.
func (s *giteaSite) followGuide(entry string) {
	names := strings.NewReplacer("github.com/acme/app", privateLib, "github.com/acme", privateHost+"/team",
		"code.example.com:", "127.0.0.1:", "code.example.com", privateHost, "/etc/modmirror", s.Dir,
		"git.example.com", privateHost+"/team")
	s.startMirror(names.Replace(entry), "--retry-for=20s", "--webhook-secret-file", s.Write("webhook", webhookSecret))

	s.runner = s.newMachine("MIRROR_TOKEN=" + s.AddReadToken("team", privateHost+"/team"))
	s.WantContains(s.runner.mustRun(privateCheck+s.Dir+"/modmirror.yaml"), "clients can get the module")

	s.runner.write("go.mod", "module app\n\ngo 1.24\n")
	s.runner.write("app.go", fmt.Sprintf("package app\n\nimport _ %q\n", privateLib))
	s.runner.mustRun(names.Replace(recipe(s.T, "GOMAXPROCS=16") + recipeIn(s.T, privateGuide, "go build") +
		`go env -w "GOPROXY=$GOPROXY" "GONOSUMDB=$GONOSUMDB"; cat "$NETRC" >>~/.netrc`)) // for the later commands
}

// get runs go get for the tool in privateLib, with an empty module cache.
func (s *giteaSite) get(query string) (string, error) {
	out, err := s.runner.shell(`cd "$(mktemp -d)"; go mod init job
		GOMODCACHE=$(mktemp -d) go get ` + privateLib + "/cmd/tool@" + query).CombinedOutput()
	return string(out), err
}

func (s *giteaSite) wantVersion(query, want string) {
	s.T.Helper()
	if out, err := s.get(query); err != nil || !strings.Contains(out, "added "+privateLib+" "+want) {
		s.T.Errorf("go get @%s: %v, want %s:\n%s", query, err, want, out)
	}
}

// waitMain requests main until the response has the given text.
func (s *giteaSite) waitMain(text string) {
	s.T.Helper()
	var got string
	poll.WaitWithin(s.T, 2*time.Minute, "main to have "+text, func() bool {
		resp, body, err := harness.CompanyGet(s.T.Context(), s.reader(), "/"+privateLib+"/@v/main.info")
		if err != nil {
			s.T.Fatal(err)
		}
		got = fmt.Sprintln(resp.Status, resp.Header, string(body))
		return strings.Contains(got, text)
	}, func() string { return got })
}

func (s *giteaSite) reader() *harness.Process { return harness.CompanyLogin(s.mirror, s.token) }

// waitTip waits until a job gets the tip of main.
func (s *giteaSite) waitTip() {
	s.T.Helper()
	s.waitMain(`"Version":"` + s.tip)
	s.wantVersion("main", s.tip)
}

func (s *giteaSite) testWebhook(*testing.T) {
	hook := s.create("repos/"+payroll+"/hooks", `{"type": "gitea", "active": true, "events": ["push"],
		"config": {"url": %q, "content_type": "json", "secret": %q}}`, mirrorURL+"/webhook", webhookSecret)
	defer s.api("DELETE repos/"+payroll+"/hooks/"+hook, "")

	s.release(payroll)
	s.WaitStatus(s.reader(), "/cached-only/"+privateLib+"/@v/"+s.tip+".zip", http.StatusOK)
	s.wantVersion("latest", s.tip)
}

func (s *giteaSite) testRestart(*testing.T) {
	s.release(payroll)
	s.stop()

	var job sync.WaitGroup
	defer job.Wait()
	job.Go(func() { s.wantVersion(s.tip, s.tip) })

	poll.WaitFor(s.T, "the mirror to notice", func() bool {
		return strings.Contains(s.mirror.Output(), "does not respond")
	})
	s.start()
}

func (s *giteaSite) testOutage(*testing.T) {
	s.waitTip()
	s.stop()
	defer s.start()

	s.waitMain("Modmirror-Stale")
	s.wantVersion("main", s.tip)
}

// loseAccess checks that main fails with the reason after lose, while stored versions work.
func (s *giteaSite) loseAccess(name, reason string, lose, restore func()) {
	s.Subtest(name, func(t *testing.T) {
		s.waitTip()
		stored := s.tip
		lose()
		defer restore()
		s.release(payroll)

		s.waitMain(reason)
		if out, err := s.get("main"); err == nil || !strings.Contains(out, reason) {
			t.Errorf("go get @main: %v, want a failure with %q:\n%s", err, reason, out)
		}
		s.wantVersion(stored, stored)

		out, err := s.runner.shell(privateCheck + s.Dir + "/modmirror.yaml").CombinedOutput()
		if err == nil || !strings.Contains(string(out), reason) {
			t.Errorf("private check: %v, want a failure with %q:\n%s", err, reason, out)
		}
	})
}

// call returns a function that sends an API request without a body.
func (s *giteaSite) call(request string) func() { return func() { s.api(request, "") } }

// setAccount returns a function that changes a setting of the mirror's account.
func (s *giteaSite) setAccount(setting string, value bool) func() {
	return func() { s.api("PATCH admin/users/bot", `{"login_name": "bot", %q: %t}`, setting, value) }
}

// transfer moves the repository to an organisation that the runner may not read, and releases there.
func (s *giteaSite) transfer() {
	s.addOrganisation("hr")
	s.api("POST repos/"+payroll+"/transfer", `{"new_owner": "hr"}`)
	s.release("hr/payroll")
}

func (s *giteaSite) wantTipRefused() {
	s.T.Helper()
	if out, err := s.get(s.tip); err == nil || !strings.Contains(out, "403 Forbidden") {
		s.T.Errorf("go get @%s: %v, want 403:\n%s", s.tip, err, out)
	}
}

func TestGiteaOverHTTPS(t *testing.T) {
	t.Parallel()
	inNetwork(t, func(c *company) {
		s := newGiteaSite(c)
		scope := mustFind(t, "Gitea needs `(.*?)`", harness.ReadDoc(t, privateGuide))
		useToken := func(name, scope string) func() {
			return func() {
				token := s.api("POST users/bot/tokens", `{"name": %q, "scopes": [%q]}`, name, scope)
				s.Write("github.token", mustFind(t, `"sha1":"(\w+)"`, token))
			}
		}
		useToken("first", scope)()
		s.followGuide(recipeIn(t, privateGuide, "token-file:"))

		s.Subtest("a webhook", s.testWebhook)
		s.Subtest("Git LFS", s.testLFS)
		s.Subtest("a restart", s.testRestart)
		s.Subtest("an outage", s.testOutage)

		s.loseAccess("a revoked token", "refuses", s.call("DELETE users/bot/tokens/first"), useToken("second", scope))
		s.loseAccess("a wrong scope", "refuses", useToken("third", "read:user"), useToken("fourth", scope))
		s.loseAccess("no team", "no such repository", s.call("DELETE "+s.membership), s.call("PUT "+s.membership))
		s.loseAccess("a disabled account", "Prohibited",
			s.setAccount("prohibit_login", true), s.setAccount("prohibit_login", false))
		s.loseAccess("an expired password", "password",
			s.setAccount("must_change_password", true), s.setAccount("must_change_password", false))

		s.Subtest("a transfer", func(*testing.T) {
			s.waitTip()
			s.transfer()
			s.wantTipRefused()
		})
	})
}

func TestGiteaOverSSH(t *testing.T) {
	t.Parallel()
	inNetwork(t, func(c *company) {
		s := newGiteaSite(c)
		s.server.mustRun("cd " + s.Dir + `; ssh-keygen -q -t ed25519 -N '' -f id_ed25519
			ssh-keyscan -p 7999 127.0.0.1 >known_hosts`)
		addKey := func(owner string) (remove func()) {
			key := harness.ReadFile(t, s.Dir+"/id_ed25519.pub")
			id := s.create(owner+"/keys", `{"title": "mirror", "read_only": true, "key": %q}`, key)
			return s.call("DELETE " + owner + "/keys/" + id)
		}

		// With a second repository, Gitea still knows a deploy key that the first one has lost.
		s.create("orgs/team/repos", `{"name": "other", "private": true}`)
		removeKey, removeOther := addKey("repos/"+payroll), addKey("repos/team/other")
		entry, _, _ := strings.Cut(recipeIn(t, privateGuide, "ssh-key-file:"), "  - match: legacy")
		s.followGuide(entry)

		s.Subtest("a webhook", s.testWebhook)
		s.Subtest("Git LFS", s.testLFS)
		s.Subtest("a restart", s.testRestart)
		s.Subtest("an outage", s.testOutage)

		s.loseAccess("a lost deploy key", "is not authorized", removeKey, func() {
			removeOther()
			removeKey = addKey("admin/users/bot")
		})
		s.loseAccess("no team", "is not authorized", s.call("DELETE "+s.membership), s.call("PUT "+s.membership))
		s.loseAccess("a disabled account", "account is disabled",
			s.setAccount("prohibit_login", true), s.setAccount("prohibit_login", false))
		s.loseAccess("a deleted key", "rejects the ssh key", removeKey, func() { addKey("admin/users/bot") })

		s.Subtest("a transfer is unseen until the old name is taken", func(t *testing.T) {
			s.waitTip()
			s.transfer()
			s.waitTip()

			s.create("orgs/team/repos", `{"name": "payroll", "private": true}`)
			s.release("hr/payroll")
			s.WantStatus(s.reader(), "/"+privateLib+"/@v/"+s.tip+".zip", http.StatusNotFound)
			s.wantVersion("v1.0.0", "v1.0.0")
		})
	})
}
