//go:build containers || published

package release

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/upstream/git/gittest"
)

// site is a Docker network without a route to the outside. An upstream and the git host
// git.example.com answer at its gateway. Scripts run in the site's directory, with these variables:
//
//	ID          the name of the network, and of the test's container and image tag
//	REPO        the root of the repository
//	BASE_IMAGE  Debian, from deploy/package/testimage.sh
//	ATTACH      the options of docker run that lead to the network and its servers
type site struct {
	*harness.Site
	git     *gittest.Host
	gateway string
	env     []string
}

const publicZip = "/example.net/greet/@v/v1.0.0.zip"

func newSite(t *testing.T) *site {
	t.Helper()
	if os.Getenv("BASE_IMAGE") == "" {
		t.Fatal("BASE_IMAGE is not set; run this test with make containers or make published")
	}

	s := &site{Site: harness.NewSite(t), git: gittest.New(t)}
	repo, err := filepath.Abs(harness.Path())
	s.check(err)
	id := "test" + strings.ToLower(rand.Text())
	s.env = append(os.Environ(), "ID="+id, "REPO="+repo, "ARCH="+runtime.GOARCH, "MAKEFLAGS=")

	s.sh("docker network create --internal $ID")
	s.later("docker network rm $ID")
	s.gateway = s.sh("docker network inspect -f '{{(index .IPAM.Config 0).Gateway}}' $ID")

	s.Add("example.net/greet@v1.0.0\n-- go.mod --\nmodule example.net/greet\n")
	upstream := s.serve(s.Upstream)
	s.env = append(s.env, "GATEWAY="+s.gateway, "MODMIRROR_UPSTREAM="+upstream,
		"MODMIRROR_SUMDB="+s.DB.Key()+" "+upstream+"/sumdb/"+harness.DatabaseName,
		"ATTACH=--network "+id+" --dns 127.0.0.1 --add-host git.example.com:"+s.gateway+
			" -e MODMIRROR_UPSTREAM -e MODMIRROR_SUMDB")

	s.serveGit()
	return s
}

func (s *site) check(err error) {
	s.T.Helper()
	if err != nil {
		s.T.Fatal(err)
	}
}

func (s *site) listen(port string) net.Listener {
	ln, err := net.Listen("tcp", net.JoinHostPort(s.gateway, port))
	s.check(err)
	s.T.Cleanup(func() { ln.Close() })
	return ln
}

// serve offers h to the containers, and returns its URL.
func (s *site) serve(h http.Handler) string {
	server := &httptest.Server{Listener: s.listen("0"), Config: &http.Server{Handler: h}}
	server.Start()
	s.T.Cleanup(server.Close)
	return server.URL
}

// serveGit serves team/lib over https and ssh/lib over ssh. It writes an operator's files for them:
// ca.pem, tls.crt, tls.key, git-token, ssh-key and known_hosts.
func (s *site) serveGit() {
	for _, repo := range []string{"team/lib", "ssh/lib"} {
		files := map[string]string{"go.mod": "module git.example.com/" + repo + "\n"}
		s.git.Create(repo, gittest.Commit{Tags: []string{"v1.0.0"}, Files: files})
	}

	certificate := harness.NewAuthority(s.T, s.Dir).Server("tls", "git.example.com", "node1", "node2", "node3")
	server := &httptest.Server{Listener: s.listen("443"), Config: &http.Server{Handler: s.git.Mux},
		TLS: &tls.Config{Certificates: []tls.Certificate{certificate}}}
	server.StartTLS()
	s.T.Cleanup(server.Close)

	ssh, ln := s.git.ServeSSH(), s.listen("0")
	go forward(ln, strings.TrimPrefix(ssh.URL, "ssh://git@"))
	s.env = append(s.env, "SSH_URL=ssh://git@"+ln.Addr().String())

	s.sh(fmt.Sprintf("chmod 644 ca.pem; mv tls.pem tls.crt; echo %s > git-token; cp %s ssh-key\n"+
		"sed 's/^[^ ]*/*/' %s > known_hosts", gittest.Password, ssh.Key, ssh.KnownHosts))
}

// forward joins each connection of ln to an address, until ln is closed.
func forward(ln net.Listener, address string) {
	pipe := func(to, from net.Conn) {
		_, _ = io.Copy(to, from) // ssh reports a broken connection
		to.Close()
	}

	for {
		client, err := ln.Accept()
		if err != nil {
			return
		}
		server, err := net.Dial("tcp", address)
		if err != nil {
			client.Close()
			continue
		}

		go pipe(server, client)
		go pipe(client, server)
	}
}

// try runs a script, and returns its standard output, which must match each of the patterns.
func (s *site) try(script string, patterns ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Minute) // a cleanup runs after the test's context
	defer cancel()

	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, "sh", "-ec", script)
	cmd.Dir, cmd.Env, cmd.Stderr = s.Dir, s.env, &stderr
	out, err := cmd.Output()

	for _, pattern := range patterns {
		if err == nil && !regexp.MustCompile("(?m)"+pattern).Match(out) {
			err = fmt.Errorf("prints no %q", pattern)
		}
	}
	if err != nil {
		return "", fmt.Errorf("%s\n%w\n%s%s", script, err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}

// sh is try for a script that must succeed.
func (s *site) sh(script string, patterns ...string) string {
	s.T.Helper()
	out, err := s.try(script, patterns...)
	s.check(err)
	return out
}

// waitFor repeats a script until it succeeds.
func (s *site) waitFor(script string, patterns ...string) (out string) {
	s.T.Helper()
	var err error
	poll.WaitUntil(2*time.Minute, func() bool {
		out, err = s.try(script, patterns...)
		return err == nil
	})
	s.check(err)
	return out
}

// later runs a script at the end of the test.
func (s *site) later(script string) { s.T.Cleanup(func() { s.sh(script) }) }

// start runs the container $ID with the arguments of docker run, until its node is ready.
func (s *site) start(args string) *harness.Process {
	s.T.Helper()
	s.sh("docker run -d --name $ID $ATTACH " + args)
	s.T.Cleanup(func() { s.T.Log(s.sh("docker logs --tail 20 $ID 2>&1; docker rm -fv $ID")) })

	address := s.sh("docker inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' $ID", `^\d`)
	node := &harness.Process{URL: "http://" + address + ":3000"}
	isReady := func() bool {
		status, _ := harness.HTTPStatus(s.T.Context(), node.URL+"/readyz")
		return status == http.StatusOK
	}
	poll.WaitWithin(s.T, 2*time.Minute, "a ready node", isReady)
	return node
}

// wantPrivateModules runs an image as the chart does by default: without capabilities, on a read-only
// root, and with Secrets that belong to root and the pod's group. It must fetch over https and ssh.
func (s *site) wantPrivateModules(image string) *harness.Process {
	s.T.Helper()
	s.sh(`cat > modmirror.yaml <<END
private:
  - {match: git.example.com/team, read: anyone, token-file: /secrets/git-token}
  - {match: git.example.com/ssh/*, read: anyone, git: "$SSH_URL/{path}",
     ssh-key-file: /secrets/ssh-key, known-hosts-file: /secrets/known_hosts}
END
install -D -m 440 -g 65532 -t secrets modmirror.yaml ca.pem git-token ssh-key known_hosts`)

	node := s.start("--read-only --tmpfs /tmp --cap-drop ALL --security-opt no-new-privileges " +
		"-v $PWD/secrets:/secrets:ro -e SSL_CERT_FILE=/secrets/ca.pem " + image + " serve --config /secrets/modmirror.yaml")

	s.WantStatus(node, publicZip, http.StatusOK)
	s.WantStatus(node, "/git.example.com/team/lib/@v/v1.0.0.zip", http.StatusOK)
	s.WantStatus(node, "/git.example.com/ssh/lib/@v/v1.0.0.zip", http.StatusOK)

	s.sh("docker exec $ID id -u", "^65532$")
	s.sh("docker exec $ID head -1 /etc/ssl/certs/ca-certificates.crt", "BEGIN CERTIFICATE")
	s.sh("docker exec $ID modmirror private check git.example.com/ssh/lib", "clients can get the module")
	return node
}

// buildImage makes modmirror:$ID as "make image" does.
func (s *site) buildImage(base string) {
	s.T.Helper()
	s.sh(`cd "$REPO"; BASE=` + base + " deploy/package/image.sh --no-cache --network none -t modmirror:$ID")
	s.later("docker rmi modmirror:$ID")
}
