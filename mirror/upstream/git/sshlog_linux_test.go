//go:build long

package git

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/upstream/git/gittest"
)

// serveSSHD runs OpenSSH's server for each connection to a loopback port. The settings take precedence.
func serveSSHD(t *testing.T, banner, settings string) gittest.SSH {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	sshd, err := exec.LookPath("/usr/sbin/sshd")
	check(err)
	me, err := user.Current()
	check(err)
	if me.Uid == "0" {
		check(os.MkdirAll("/run/sshd", 0o755))
	}

	dir := t.TempDir()
	write := func(name, text string) string {
		check(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	key := filepath.Join(dir, "key")
	check(exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key).Run())
	public, err := os.ReadFile(key + ".pub")
	check(err)
	private, err := os.ReadFile(key)
	check(err)
	config := write("config", fmt.Sprintf("%s\nBanner %s\nHostKey %s\nAuthorizedKeysFile %s.pub\n"+
		"AuthorizedKeysCommandUser %s\nAuthenticationMethods publickey\nStrictModes no\nKexAlgorithms curve25519-sha256\n",
		settings, write("banner", banner), write("host", string(private)), key, me.Username))

	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	check(err)
	var g sync.WaitGroup
	t.Cleanup(func() { l.Close(); g.Wait() })
	g.Go(func() {
		for conn, err := l.AcceptTCP(); err == nil; conn, err = l.AcceptTCP() {
			socket, _ := conn.File() // after an error, the client fails
			conn.Close()
			cmd := exec.CommandContext(t.Context(), sshd, "-i", "-e", "-f", config)
			cmd.Stdin, cmd.Stdout = socket, socket
			g.Go(func() { _ = cmd.Run(); socket.Close() })
		}
	})
	return gittest.SSH{URL: "ssh://" + me.Username + "@" + l.Addr().String(), Key: key,
		KnownHosts: write("known", "* "+string(public))}
}

func decisionOf(err error) string {
	switch {
	case artifact.IsAbsent(err):
		return "not found"
	case retry.Of(err) == nil:
		return "refused"
	case errors.Is(err, artifact.ErrMayHaveMoved):
		return "declined"
	}
	return "outage"
}

var banners = map[string]string{
	"none":         "",
	"long":         strings.Repeat("This system is for staff only.\n", 400),
	"a refusal":    "Load key first. Permission denied (publickey).",
	"a 404":        "Repository not found? Ask the help desk.\n",
	"a log of ssh": "debug1: Entering interactive session.\r\nConnection to h port 22 timed out\r\n",
}

func TestBannerOfSSHDChangesNoDecision(t *testing.T) {
	t.Parallel()
	const noKeys = "AuthorizedKeysFile none\n"
	for name, c := range map[string]struct{ settings, want, reason string }{
		"a break after the login": {"ForceCommand kill -9 $PPID", "outage", ""},
		"a break in the login":    {noKeys + `AuthorizedKeysCommand /bin/sh -c "kill -9 $PPID"`, "outage", "Connection"},
		"an unknown key":          {noKeys, "refused", "rejects the ssh key"},
		"no common cipher":        {"Ciphers aes128-cbc", "refused", "Unable to negotiate"},
		"a refusal by the forge":  {"ForceCommand echo Sign the terms >&2; exit 1", "declined", "ls-remote: Sign the terms fatal"},
		"no repository":           {"", "not found", ""},
	} {
		for kind, banner := range banners {
			t.Run(name+", banner: "+kind, func(t *testing.T) {
				h, server := gittest.New(t), serveSSHD(t, banner, c.settings)
				s := entry(t, h, "git.example.test/*/*", server.URL+h.Dir+"/{path}", SSH{server.Key, server.KnownHosts})

				_, err := s.Query(t.Context(), "git.example.test/acme/app", "main")
				text := fmt.Sprint(err)
				if decisionOf(err) != c.want || !strings.Contains(text, c.reason) || strings.Contains(text, "debug1") {
					t.Errorf("got %s: %s; want %s with %q", decisionOf(err), text, c.want, c.reason)
				}
			})
		}
	}
}

func TestKeyThatSSHCannotLoadIsNotBlamedOnTheHost(t *testing.T) {
	h, server := gittest.New(t), serveSSHD(t, banners["a 404"], "")
	if err := os.Chmod(server.Key, 0o644); err != nil {
		t.Fatal(err)
	}

	s := entry(t, h, "git.example.test/*/*", server.URL+"/{path}", SSH{server.Key, server.KnownHosts})
	_, err := s.Query(t.Context(), "git.example.test/acme/app", "main")
	if decisionOf(err) != "refused" || !strings.Contains(fmt.Sprint(err), "bad permissions") {
		t.Errorf("got %s: %v; want a refusal that names the permissions", decisionOf(err), err)
	}
}

// PAM sends its reason as a second banner.
func TestHangUpAfterTheKeyIsNoOutage(t *testing.T) {
	for end, want := range map[string]string{"closed by h port 22": "declined", "to h port 22 timed out": "outage"} {
		for _, banner := range []string{"", "Your account has expired.\n", banners["a refusal"], banners["a 404"]} {
			s := newRig(t).source()
			log := "debug1: Server accepts key: k\r\n" + banner + "Connection " + end + "\r\nfatal: Could not read\n"
			s.clones.program = wrapGit(t, fmt.Sprintf("printf %q >&2; exit 128", log))

			if err := queryMainAt(t, s, "ssh://127.0.0.1", nil); decisionOf(err) != want {
				t.Errorf("%q: got %s: %v; want %s", log, decisionOf(err), err, want)
			}
		}
	}
}
