package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/cmd/internal/server/listener"
	"modmirror/mirror"
	"modmirror/mirror/base/fairshare"
)

// startupWait is how long clients wait for a node that is opening. After that they get 503, because
// the search for other nodes can take a long time.
const startupWait = 2 * time.Second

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

	cert, err := openCertificate(n.baseLayer)
	if err != nil {
		return err
	}
	n.port.addr, n.port.certificate = socket.Addr(), cert

	work, stopWork := context.WithCancel(context.WithoutCancel(ctx))
	defer stopWork()
	g, work := errgroup.WithContext(work)
	srv := newServer(n.baseLayer, socket, cert, log)
	srv.Failed = func(err error) { g.Go(func() error { return fmt.Errorf("serve %s: %w", c.Listen, err) }) }

	// Until start is called, clients wait in the socket's listen queue.
	start := sync.OnceFunc(srv.Start)
	if socket.Inherited {
		// Clients on an inherited socket have no other node to try, and their TLS handshakes would
		// time out in the listen queue. So accept them now, and hold their requests.
		n.port.Hold(c.Limits.ClientWait)
		start()
	}
	defer time.AfterFunc(startupWait, start).Stop()
	err = n.open(ctx)
	start()
	if err != nil {
		errs := errors.Join(srv.Close(), g.Wait())
		// Being told to shut down during startup is not an error.
		if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
			return errs
		}
		return errors.Join(err, errs)
	}

	if c.ScrubEvery == 0 {
		log.Warn("the background scrub is off (--scrub-every 0): damage is found only by a client's request or by modmirror scrub")
	}
	if !c.IsCache() {
		log.Info("other nodes can join", "peers", n.membership.link.Self().Address)
	}
	log.Info("serving",
		"url", c.Scheme()+"://"+socket.Addr().String(), "data", c.DataDir, "offline", c.Offline, "version", c.Build.Version)
	runfile.NotifyStarted("serving on " + c.Listen)
	// Do this now rather than only at shutdown, so that the port stays open after a crash too.
	socket.Keep(n.isAlone())

	g.Go(func() error { return n.parts.run(work) })
	if c.ExitOnFault {
		g.Go(func() error { return n.diskWatch.awaitFault(work, n.replica) })
	}
	g.Go(func() error {
		defer stopWork()
		select {
		case <-ctx.Done():
		case <-work.Done():
		}

		var handOver func(context.Context) error
		if socket.Keep(n.isAlone()) {
			handOver = srv.HandOver
		}
		return drain(ctx, c, n, srv, handOver, log)
	})

	stopTime := c.DrainDelay + c.DrainTime + HungWait
	if err := n.diskWatch.unlessHung(work, stopTime, "the work of this mirror", g.Wait); err != nil {
		return err
	}
	// Exit with an error after a disk failure, because the operator must check the disk before
	// restarting.
	if err := n.health.Err(); err != nil {
		return fmt.Errorf("the disk failed while this process ran: %w", err)
	}
	return nil
}

// isAlone reports whether this is the only node of its cluster. Only then should the port stay open
// during a restart. In a larger cluster, closing it makes clients fail over to another node.
func (n *baseLayer) isAlone() bool { return len(n.members.Others()) == 0 }

// newServer returns the server of the client port. cert is nil for plain HTTP.
func newServer(n *baseLayer, socket *listener.Socket, cert *listener.Certificate, log *slog.Logger) *listener.Server {
	c, ln := n.config, mirror.GatherWrites(socket)
	if cert != nil {
		ln = listener.ExplainTLS(socket)
	}
	bounded := fairshare.NewConns(ln, listener.MaxConnections(c.Limits.Connections, log), c.Limits.PerClient, n.metrics)
	bounded.Proxies = c.Access.Proxies()

	prefixes, _ := config.ParsePrefixes(c.PathPrefix) // cannot fail: validated at startup
	handler := fairshare.LimitStreams(listener.StripPrefixes(prefixes, &n.port))
	handler = fairshare.LimitFields(bounded.Proxies.Handler(handler))

	return &listener.Server{Socket: socket, Listener: bounded, New: func() *http.Server {
		srv := &http.Server{
			Handler:           handler,
			ConnState:         bounded.State,
			ConnContext:       forConn,
			ReadHeaderTimeout: 10 * time.Second,
			IdleTimeout:       2 * time.Minute,
			MaxHeaderBytes:    32 << 10,
			ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelDebug),
		}
		if cert != nil {
			srv.TLSConfig = cert.TLS()
		}
		return srv
	}}
}

// clientServer is the part of a server that drain needs.
type clientServer interface {
	Shutdown(context.Context) error
	Close() error
}

// lastFetchWait is how long background fetches may continue after the port has been handed over to
// the next process.
const lastFetchWait = time.Second

// drain stops the server within --drain-delay and --drain-timeout. It cancels unfinished fetches
// shortly before it closes connections, so that their clients are told to retry. Cutting off a
// response is not an error, because the client sees a truncated body, never a wrong one.
//
// handOver is [listener.Server.HandOver] if the next process inherits the port, and nil otherwise.
func drain(ctx context.Context, c config.Node, n *Node, srv clientServer, handOver func(context.Context) error,
	log *slog.Logger) error {
	n.mirror.Drain()
	log.Info("draining", "cause", context.Cause(ctx))
	n.pages.Close() // ends the event streams; browsers reconnect to another node

	var sig SignalError
	if errors.As(context.Cause(ctx), &sig) && sig.Signal == syscall.SIGTERM {
		time.Sleep(c.DrainDelay)
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.DrainTime)
	defer cancel()

	// Cancel fetches before the drain deadline, so that even a busy machine has time to answer the
	// clients that were waiting for them.
	toAnswer := max(c.DrainTime/10, min(c.DrainTime/2, 2*time.Second))
	fetches, cancelFetches := context.WithTimeout(ctx, c.DrainTime-toAnswer)
	defer cancelFetches()

	began := time.Now()
	if handOver != nil && handOver(fetches) == nil {
		defer time.AfterFunc(lastFetchWait, cancelFetches).Stop()
	}

	var g errgroup.Group
	g.Go(func() error {
		if err := n.mirror.Close(fetches); err != nil {
			log.Warn("fetches in flight were cut", "after", time.Since(began).Round(100*time.Millisecond))
		}
		return nil
	})
	g.Go(func() error {
		if err := srv.Shutdown(ctx); err != nil {
			log.Warn("answers in flight were cut", "after", c.DrainTime)
			return srv.Close()
		}
		return nil
	})
	err := g.Wait()

	if n.backup.writes() {
		n.backup.flush(context.WithoutCancel(ctx))
	}
	n.membership.handOver(context.WithoutCancel(ctx))
	return err
}

// openCertificate reads the certificate of the client port. It returns nil for plain HTTP.
func openCertificate(n *baseLayer) (*listener.Certificate, error) {
	if n.config.ListenCert == "" {
		return nil, nil
	}

	cert, err := listener.OpenCertificate(listener.CertificateConfig{Cert: n.config.ListenCert,
		Key: n.config.ListenKey, Log: n.log, Metrics: n.metrics, Alarm: n.activity.Alarm})
	if err != nil {
		return nil, fmt.Errorf("--listen-cert: %w", err)
	}
	n.parts.onRun(cert.Run)
	return cert, nil
}

func forConn(ctx context.Context, conn net.Conn) context.Context {
	return fairshare.ForConn(mirror.WithConn(ctx, fairshare.Accepted(conn)), conn)
}

// SignalError is the cancellation cause of a context that was canceled by an OS signal.
type SignalError struct{ os.Signal }

func (e SignalError) Error() string { return "received " + e.String() }
