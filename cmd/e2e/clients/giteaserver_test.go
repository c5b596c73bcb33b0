//go:build clients && linux

package clients

import (
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
)

const (
	giteaAddress  = "127.0.0.1:3300"
	giteaPassword = "made-up-1"

	giteaSettings = `RUN_USER = nobody
[server]
ROOT_URL = https://git.example.com/
LOCAL_ROOT_URL = http://127.0.0.1:3300/
DOMAIN = git.example.com
HTTP_ADDR = 127.0.0.1
HTTP_PORT = 3300
START_SSH_SERVER = true
BUILTIN_SSH_SERVER_USER = git
SSH_PORT = 7999
SSH_SERVER_HOST_KEYS = %s/host_key
LFS_START_SERVER = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
SQLITE_JOURNAL_MODE = WAL
[security]
INSTALL_LOCK = true
PASSWORD_HASH_ALGO = pbkdf2_v1
[oauth2]
JWT_SIGNING_ALGORITHM = ES256
[webhook]
ALLOWED_HOST_LIST = loopback
[cron.update_checker]
ENABLED = false
`
)

// gitea is the real Gitea at privateHost, behind a balancer and the company's HTTP proxy. The user
// "author" owns the organisations, and "bot" is the mirror's account.
type gitea struct {
	*company
	server, author *machine
	process        *exec.Cmd
}

func startGitea(c *company) *gitea {
	g := &gitea{company: c, server: c.newMachine("USER=nobody"), author: c.newMachine()}
	g.server.write("app.ini", fmt.Sprintf(giteaSettings, g.server.dir))
	g.server.mustRun(`ssh-keygen -q -t ed25519 -N '' -f host_key; touch gitea.log`)

	balancer := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: giteaAddress})
	balancer.ErrorLog = log.New(io.Discard, "", 0)
	c.outside.hosts.Handle(privateHost+"/", balancer)

	g.start()
	c.T.Cleanup(g.stop)

	create := "admin user create --admin --username author --email author@example.com --must-change-password=false"
	if err := g.command(create + " --password " + giteaPassword).Run(); err != nil {
		c.T.Fatalf("gitea %s: %v\n%s", create, err, g.log())
	}
	g.api("POST admin/users",
		`{"username": "bot", "email": "bot@example.com", "password": %q, "must_change_password": false}`, giteaPassword)

	g.author.mustRun(`git config --global user.name author; git config --global user.email author@example.com
		echo machine ` + privateHost + ` login author password ` + giteaPassword + ` >~/.netrc`)
	return g
}

// command runs Gitea as the user nobody of a new user namespace, because it must not run as root.
func (g *gitea) command(args string) *exec.Cmd {
	const nobody = 65534
	cmd := exec.Command("sh", "-c", `exec gitea -w "$PWD" -c "$PWD/app.ini" `+args+" >>gitea.log 2>&1")
	cmd.Dir, cmd.Env = g.server.dir, g.server.env
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: nobody, HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: nobody, HostID: os.Getgid(), Size: 1}},
		Pdeathsig:   syscall.SIGKILL,
	}
	return cmd
}

func (g *gitea) log() string {
	return harness.Tail(harness.ReadFile(g.T, g.server.dir+"/gitea.log"), 4000)
}

func (g *gitea) start() {
	g.process = g.command("web")
	if err := g.process.Start(); err != nil {
		g.T.Fatal(err)
	}

	poll.WaitWithin(g.T, time.Minute, "Gitea", func() bool {
		status, _ := harness.HTTPStatus(g.T.Context(), "http://"+giteaAddress+"/api/healthz")
		return status == http.StatusOK
	}, g.log)
}

func (g *gitea) stop() {
	g.process.Process.Kill()
	g.process.Wait()
}

// api sends a request such as "POST orgs" as the author, and returns the response.
func (g *gitea) api(request, format string, args ...any) string {
	g.T.Helper()
	method, path, _ := strings.Cut(request, " ")
	body := strings.NewReader(fmt.Sprintf(format, args...))
	req, err := http.NewRequestWithContext(g.T.Context(), method, "http://"+giteaAddress+"/api/v1/"+path, body)
	if err != nil {
		g.T.Fatal(err)
	}
	req.SetBasicAuth("author", giteaPassword)
	req.Header.Set("Content-Type", "application/json")

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		g.T.Fatal(err)
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode >= http.StatusMultipleChoices {
		g.T.Fatalf("%s: %s, %v: %s", request, resp.Status, err, text)
	}
	return string(text)
}

// create sends a POST request, and returns the id of the new object.
func (g *gitea) create(path, format string, args ...any) string {
	g.T.Helper()
	return mustFind(g.T, `"id":(\d+)`, g.api("POST "+path, format, args...))
}

// addOrganisation returns the API path of the membership that lets the mirror read it.
func (g *gitea) addOrganisation(name string) (membership string) {
	g.create("orgs", `{"username": %q, "visibility": "private"}`, name)
	team := g.create("orgs/"+name+"/teams",
		`{"name": "readers", "includes_all_repositories": true, "units_map": {"repo.code": "read"}}`)

	membership = "teams/" + team + "/members/bot"
	g.api("PUT "+membership, "")
	return membership
}

// push adds a commit with a tag to main of a repository such as "team/payroll".
func (g *gitea) push(repository, tag string) {
	g.T.Helper()
	g.author.mustRun(fmt.Sprintf(`git add .; git commit -qm %[1]s --allow-empty; git tag %[1]s
		git push -q https://%s/%s.git main %[1]s`, tag, privateHost, repository))
}
