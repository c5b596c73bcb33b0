package gittest

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/knownhosts"
)

// SSH holds the settings that a client needs to connect to a Host over ssh.
type SSH struct {
	URL        string // ssh://git@127.0.0.1:port
	Key        string // path of the client's private key; the server accepts no other
	KnownHosts string // path of a known_hosts file that lists the server
}

// ServeSSH starts an ssh server for the repositories. Like a default sshd, it accepts no
// environment variables, so git uses protocol version 0.
func (h *Host) ServeSSH() SSH {
	h.t.Helper()
	if _, err := exec.LookPath("ssh"); err != nil {
		h.t.Fatal("ssh is not installed; on Debian: apt-get install openssh-client")
	}

	l, err := net.Listen("tcp", "127.0.0.1:0")
	h.check(err)

	dir := h.t.TempDir()
	s := SSH{
		URL:        "ssh://git@" + l.Addr().String(),
		Key:        filepath.Join(dir, "key"),
		KnownHosts: filepath.Join(dir, "known_hosts"),
	}
	host, user := h.newKey(filepath.Join(dir, "host")), h.newKey(s.Key)
	line := knownhosts.Line([]string{l.Addr().String()}, host.PublicKey())
	h.check(os.WriteFile(s.KnownHosts, []byte(line+"\n"), 0o600))

	config := &ssh.ServerConfig{PublicKeyCallback: func(_ ssh.ConnMetadata, key ssh.PublicKey) (*ssh.Permissions, error) {
		if !bytes.Equal(key.Marshal(), user.PublicKey().Marshal()) {
			return nil, errors.New("unknown key")
		}
		return nil, nil
	}}
	config.AddHostKey(host)

	ctx, cancel := context.WithCancel(context.Background())
	var g sync.WaitGroup
	g.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			h.Connections.Add(1)
			g.Go(func() { h.serveSSH(ctx, conn, config) })
		}
	})

	h.stops = append(h.stops, func() { l.Close() }, cancel, g.Wait)
	return s
}

func (h *Host) newKey(file string) ssh.Signer {
	_, key, err := ed25519.GenerateKey(nil)
	h.check(err)
	block, err := ssh.MarshalPrivateKey(key, "")
	h.check(err)
	h.check(os.WriteFile(file, pem.EncodeToMemory(block), 0o600))
	signer, err := ssh.NewSignerFromKey(key)
	h.check(err)
	return signer
}

func (h *Host) serveSSH(ctx context.Context, conn net.Conn, config *ssh.ServerConfig) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	_, sessions, global, err := ssh.NewServerConn(conn, config)
	if err != nil {
		return
	}
	go ssh.DiscardRequests(global)

	for session := range sessions {
		channel, requests, err := session.Accept()
		if err != nil {
			return
		}

		for r := range requests {
			var run struct{ Command string }
			ok := r.Type == "exec" && ssh.Unmarshal(r.Payload, &run) == nil
			if r.Reply(ok, nil) != nil || !ok {
				continue
			}

			var exit struct{ Status uint32 }
			if h.runCommand(ctx, channel, run.Command) != nil {
				exit.Status = 128
			}
			const wantReply = false
			_, _ = channel.SendRequest("exit-status", wantReply, ssh.Marshal(exit)) // the client may be gone
			channel.Close()
		}
	}
}

func (h *Host) runCommand(ctx context.Context, channel ssh.Channel, command string) error {
	if args, ok := strings.CutPrefix(command, "git-lfs-authenticate "); ok {
		if h.LFS.NoSSH {
			return errors.New("command not found")
		}
		return authenticateLFS(channel, args)
	}

	repo := strings.Trim(strings.TrimPrefix(command, "git-upload-pack "), "'")
	cmd := exec.CommandContext(ctx, "git", "upload-pack", filepath.Join(h.Dir, repo))
	cmd.Env = h.env()
	cmd.Stdout, cmd.Stderr = channel, channel.Stderr()
	// Use a pipe instead of setting cmd.Stdin, or Run would wait for the client to close its side.
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return err
	}

	go func() {
		_, _ = io.Copy(stdin, channel)
		stdin.Close()
	}()
	return cmd.Run()
}
