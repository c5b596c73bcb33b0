package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/cmd/internal/server/listener"
	"modmirror/mirror"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/report/httplog"
	"modmirror/mirror/base/stall"
)

// startupWait is how long clients wait for a node that is still starting. After that they get a 503
// instead of waiting longer, because discovering the other nodes can take a long time.
const startupWait = 2 * time.Second

// idleTimeout is longer than a cloud load balancer keeps an idle connection: 600 s at Google, and at
// most 4,000 s at Amazon. If the node closed it first, a request could cross the close and get 502.
// Idle connections still give way to new ones at --max-connections.
const idleTimeout = 70 * time.Minute

// Serve opens a node, serves until ctx is done, drains, and closes the node.
func Serve(ctx context.Context, c config.Node, log *slog.Logger) (err error) {
	// Listen first, so that an invalid address fails before any files are created.
	socket, err := listener.Listen(ctx, c.Listen)
	if err != nil {
		return err
	}
	defer socket.Release()

	n := newNode(c, log)
	defer func() { err = errors.Join(err, n.diskWatch.close(n.Close)) }()
	// Tune the garbage collector early, so that no collection is needed during startup.
	n.parts.start(ctx, tuneGC)

	cert, err := openCertificate(n)
	if err != nil {
		return err
	}
	n.port.addr = socket.Addr()
	n.port.certificate = cert

	// Background work outlives ctx, because requests still depend on it while the node drains.
	workCtx, stopWork := context.WithCancel(context.WithoutCancel(ctx))
	defer stopWork()
	g, workCtx := errgroup.WithContext(workCtx)
	srv := newServer(n, socket, cert, log)
	srv.Failed = func(err error) { g.Go(func() error { return fmt.Errorf("serve %s: %w", c.Listen, err) }) }

	// Until startAccepting is called, clients wait in the socket's listen queue.
	startAccepting := sync.OnceFunc(srv.Start)
	if socket.Inherited {
		// Only a single-node cluster inherits its socket from the previous process, so clients have
		// no other node to try. Their TLS handshakes would time out in the listen queue. So accept
		// connections now, and delay the requests until the node is ready.
		n.port.Hold(c.Limits.ClientWait)
		startAccepting()
	}
	acceptTimer := time.AfterFunc(startupWait, startAccepting)
	defer acceptTimer.Stop()

	err = n.open(ctx)
	startAccepting()
	if err != nil {
		errs := errors.Join(srv.Close(), g.Wait())
		// Being told to shut down during startup is not an error.
		if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
			return errs
		}
		return errors.Join(err, errs)
	}

	announceServing(n, log)
	// Ask systemd now to keep the port open, not only at shutdown, so that it survives a crash too.
	socket.Keep(n.isAlone())

	g.Go(func() error { return n.parts.run(workCtx) })
	if wantsGreeting(&c) {
		g.Go(func() error {
			n.greet(workCtx)
			return nil
		})
	}
	if c.ExitOnFault {
		g.Go(func() error { return n.diskWatch.awaitFault(workCtx, n.replica) })
	}
	g.Go(func() error {
		defer stopWork()
		select {
		case <-ctx.Done():
		case <-workCtx.Done():
		}

		var handOver func(context.Context) error
		if socket.Keep(n.isAlone()) {
			handOver = srv.HandOver
		}
		return drain(ctx, c, n, srv, handOver, log)
	})

	stopTime := c.DrainDelay + c.DrainTime + HungWait
	if err := n.diskWatch.waitUnlessHung(workCtx, stopTime, "the work of this mirror", g.Wait); err != nil {
		return err
	}
	// Exit with an error after a disk failure, because the operator must check the disk before
	// restarting.
	if err := n.health.Err(); err != nil {
		return fmt.Errorf("the disk failed while this process ran: %w", err)
	}
	return nil
}

// announceServing logs that the node is serving clients, and notifies systemd that startup is
// complete.
func announceServing(n *Node, log *slog.Logger) {
	c := &n.config
	if c.ScrubEvery == 0 {
		log.Warn("the background scrub is off (--scrub-every 0): damage is found only by a client's request or by modmirror scrub")
	}

	url := c.Scheme() + "://" + n.port.addr.String()
	attrs := []any{"url", url, "data", c.DataDir, "offline", c.Offline, "version", c.Build.Version}
	if !c.IsCache() {
		attrs = append(attrs, "peers", n.membership.Link.Self().Address)
	}
	log.Info("serving", attrs...)
	runfile.NotifyStarted("serving on " + c.Listen)
}

// isAlone reports whether this is the only node of its cluster. Such a node keeps its port open
// during a restart. In a larger cluster, closing the port makes clients fail over to another node.
func (n *Node) isAlone() bool { return len(n.members.Others()) == 0 }

// newServer returns the server of the client port. cert is nil for plain HTTP.
func newServer(n *Node, socket *listener.Socket, cert *listener.Certificate, log *slog.Logger) *listener.Server {
	c := n.config
	ln := mirror.GatherWrites(socket)
	if cert != nil {
		ln = listener.ExplainTLS(socket)
	}
	conns := fairshare.NewConns(ln, listener.MaxConnections(c.Limits.Connections, log), c.Limits.PerClient, n.metrics)
	conns.Proxies = c.Access.Proxies()

	prefixes, _ := config.ParsePrefixes(c.PathPrefix) // cannot fail: validated at startup
	handler := fairshare.LimitStreams(listener.DrainUploads(listener.StripPrefixes(prefixes, &n.port)))
	handler = stall.WatchStreams(fairshare.LimitFields(conns.Proxies.Handler(handler)))

	return &listener.Server{
		Socket:   socket,
		Listener: conns,
		New: func() *http.Server {
			srv := &http.Server{
				Handler:           handler,
				ConnState:         conns.State,
				ConnContext:       connContext,
				ReadHeaderTimeout: 10 * time.Second,
				IdleTimeout:       idleTimeout,
				MaxHeaderBytes:    32 << 10,
				ErrorLog:          httplog.New(log),

				// A handler sees only whole frames, so large ones would make a slow upload look silent.
				HTTP2: &http.HTTP2Config{MaxReadFrameSize: 16 << 10},
			}
			if cert != nil {
				srv.TLSConfig = cert.TLS()
			}
			return srv
		},
	}
}

// openCertificate reads the certificate of the client port. It returns nil for plain HTTP.
func openCertificate(n *Node) (*listener.Certificate, error) {
	if n.config.ListenCert == "" {
		return nil, nil
	}

	cert, err := listener.OpenCertificate(listener.CertificateConfig{
		Cert:    n.config.ListenCert,
		Key:     n.config.ListenKey,
		Log:     n.log,
		Metrics: n.metrics,
		Alarm:   n.activity.Alarm,
	})
	if err != nil {
		return nil, fmt.Errorf("--listen-cert: %w", err)
	}
	n.parts.onRun(cert.Run)
	return cert, nil
}

func connContext(ctx context.Context, conn net.Conn) context.Context {
	ctx = stall.WithConn(ctx, listener.BelowTLS(conn))
	return fairshare.ForConn(mirror.WithConn(ctx, fairshare.Accepted(conn)), conn)
}
