//go:build slow

package incidents

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/upstream/git/gittest"
)

const (
	etcDir         = "/etc/modmirror"
	dataDir        = "/var/lib/modmirror"
	leakedGitToken = "leaked-git-token"
)

// host is a machine with the package, for modmirror install. Its programs run in mount namespaces,
// in which /etc, /var/lib and /run are directories of the test. The tests of cmd/e2e/systemd have the
// real systemd. Here, the test starts the node when systemctl asks for that.
type host struct{ root string }

const systemctl = `#!/bin/sh
case "$*" in
enable*) touch /run/enabled ;;
*ActiveState*) test -e /run/enabled && echo active || echo inactive ;;
*StatusText*) cat /run/status ;;
esac
`

func (w *world) newHost() *host {
	h := &host{root: w.file("host")}
	for _, dir := range []string{etcDir, dataDir, "/run/systemd/system", "/run/bin"} {
		w.must(os.MkdirAll(h.root+dir, 0o755))
	}

	// A user namespace has only one user, so the service gets the id of root.
	w.Write("host/etc/passwd", "root:x:0:0::/root:/bin/sh\nmodmirror:x:0:0::/:/bin/false\n")
	w.Write("host/etc/group", "root:x:0:\nmodmirror:x:0:\n")
	w.Write("host/etc/hosts", "127.0.0.1 localhost\n")
	w.must(os.WriteFile(h.root+"/run/bin/systemctl", []byte(systemctl), 0o700))
	return h
}

// file returns the test's path for a file in /etc/modmirror.
func (h *host) file(name string) string { return filepath.Join(h.root, etcDir, name) }

// Command returns a command that runs on the machine.
func (h *host) Command(ctx context.Context, name string, args ...string) *exec.Cmd {
	const script = `for dir in /var/lib /run /etc; do mount -n --bind "$0$dir" $dir || exit; done
		PATH=/run/bin:$PATH exec "$@"`
	flags := []string{"--mount"}
	if os.Geteuid() != 0 {
		flags = append(flags, "--map-root-user")
	}
	shell := []string{"sh", "-c", script, h.root, name}
	return exec.CommandContext(ctx, "unshare", slices.Concat(flags, shell, args)...)
}

// Client returns the default client, because the machine has the network of the test.
func (*host) Client() *http.Client { return http.DefaultClient }

// installedSettings starts the git host, and returns the last private entry and the further settings
// of an installed node.
func (w *world) installedSettings() []string {
	git := gittest.New(w.T)
	git.Mux.HandleFunc(harness.GitHost+"/", func(rw http.ResponseWriter, r *http.Request) {
		_, password, ok := r.BasicAuth()
		if !ok {
			rw.Header().Set("WWW-Authenticate", `Basic realm="git"`)
			http.Error(rw, "log in", http.StatusUnauthorized)
			return
		}
		w.sentGitToken.Store(password)
		http.NotFound(rw, r)
	})

	n := w.Nodes[0]
	n.Env = slices.Concat(n.Env, git.Env())
	w.Write(setupDir+"/git-token", leakedGitToken+"\n")
	return []string{
		fmt.Sprintf("  - {match: %s/*/*, git: 'https://%[1]s/{path}.git', token-file: %s/git-token}",
			harness.GitHost, etcDir),
		fmt.Sprintf("listen: %q", n.Listen),
		fmt.Sprintf("peer-listen: %q", n.Peer),
		fmt.Sprintf("join: [%q]", n.Peer),
	}
}

// installFirst creates the mirror from the setup directory.
func (w *world) installFirst() {
	n := w.Nodes[0]
	w.host = w.newHost()
	n.At, n.Dir = w.host, dataDir
	w.NewToken(setupDir + "/cluster-token")

	var out strings.Builder
	cmd := w.command(w.T.Context(), n, "install", setupDir)
	cmd.Stdout, cmd.Stderr = &out, &out
	w.must(cmd.Start())
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()

	isEnabled := func() bool {
		_, err := os.Stat(w.host.root + "/run/enabled")
		return err == nil
	}
	poll.WaitWithin(w.T, stepTimeout, "systemctl enable", func() bool { return isEnabled() || len(exited) > 0 })
	if isEnabled() {
		w.start(n)
		w.Write("host/run/status", "serving")
	}
	if err := <-exited; err != nil {
		w.T.Fatalf("modmirror install: %v\n%s", err, &out)
	}
}

// install applies a setup directory to the running node. The operator reads the output.
func (w *world) install(dir string, flags ...string) {
	out, err := w.command(w.T.Context(), w.Nodes[0], append([]string{"install", dir}, flags...)...).CombinedOutput()
	w.told.Write(out)
	if err != nil {
		w.T.Fatalf("modmirror install: %v\n%s", err, out)
	}
}
