package server

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/auth/private"
)

// StartOffline starts an offline mirror on dir, in this process; see [backup.Start]. It serves
// private modules on loopback without a login. A secret in the URL keeps other local users out.
func StartOffline(ctx context.Context, build config.Build, dir string,
	sumdbs []string) (url string, stop func() error, err error) {
	c := config.Node{Build: build}
	c.Flags(pflag.NewFlagSet("", pflag.ContinueOnError))
	c.DataDir = dir
	c.SumDB = sumdbs
	c.Offline = true
	// Pick a free port, because another mirror may be using the default one.
	c.Cluster.PeerListen = "127.0.0.1:0"
	c.Private = config.Private{{Entry: private.Entry{Match: "*", Public: true}}}

	n := newNode(c, slog.New(slog.DiscardHandler))
	n.env.withoutRules = true
	if err := n.open(ctx); err != nil {
		return "", nil, errors.Join(err, n.Close())
	}

	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, errors.Join(err, n.Close())
	}
	secret := "/" + rand.Text()
	server := &http.Server{Handler: http.StripPrefix(secret, &n.port), ReadHeaderTimeout: 10 * time.Second}
	// Serve returns when the caller's stop function closes the server.
	go func() { _ = server.Serve(ln) }()

	work, cancel := context.WithCancel(context.WithoutCancel(ctx))
	ended := make(chan error, 1)
	go func() { ended <- n.parts.run(work) }()

	return "http://" + ln.Addr().String() + secret, func() error {
		err := server.Close()
		cancel()
		return errors.Join(err, <-ended, n.Close())
	}, nil
}
