package upstream

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/mirror/upstream/git"
)

const (
	connectWait    = 3 * time.Second  // how long a request waits for a connection attempt
	connectTimeout = 10 * time.Second // the timeout of the attempt itself
	connectEvery   = 30 * time.Second // the minimum interval between attempts for one host
	maxConnecting  = 64               // the limit on concurrent attempts
	maxDirectNames = 10_000           // the limit on remembered hosts, and on remembered module paths
)

var (
	errNeverReached error = git.NoRoute("this node has never reached it")
	errConnecting   error = git.NoRoute("no connection yet")
)

// checkedHosts is a [git.Network] that fails fast for unreachable hosts. It is used when "direct"
// comes after a proxy in the upstream list. Every 404 from the proxy then falls through to
// "direct", and would wait for a timeout if a firewall drops the packets.
type checkedHosts struct {
	git.Network
	wait     time.Duration   // connectWait, except in tests
	running  context.Context // cancelled by the close method
	cancel   context.CancelFunc
	attempts errgroup.Group
	// reached is true once a connection to any host has succeeded.
	reached atomic.Bool
	// timedOut is true once any request has timed out waiting for a connection. If no host was ever
	// reached, later requests assume a firewall and do not wait.
	timedOut atomic.Bool

	mu    sync.Mutex
	hosts map[string]*hostState // guarded by mu, as are the hostState values
}

// hostState describes the attempts to connect to one host.
type hostState struct {
	began   time.Time     // when the last attempt began
	done    chan struct{} // closed when the last attempt has ended
	err     error         // the result of the last completed attempt
	reached bool          // whether the host has ever accepted a connection
}

func newCheckedHosts(n git.Network) *checkedHosts {
	c := &checkedHosts{Network: n, wait: connectWait, hosts: map[string]*hostState{}}
	c.running, c.cancel = context.WithCancel(context.Background())
	c.attempts.SetLimit(maxConnecting)
	return c
}

func (c *checkedHosts) close() {
	c.mu.Lock()
	c.cancel()
	c.mu.Unlock()
	_ = c.attempts.Wait() // attempts always return nil
}

func (c *checkedHosts) RoundTrip(req *http.Request) (*http.Response, error) {
	if err := c.check(req.Context(), req.URL.Host); err != nil {
		return nil, err
	}
	return c.Network.RoundTrip(req)
}

func (c *checkedHosts) Route(ctx context.Context, u *url.URL) (*url.URL, []netip.Addr, error) {
	if err := c.check(ctx, u.Host); err != nil {
		return nil, nil, err
	}
	return c.Network.Route(ctx, u)
}

// check returns nil if the latest attempt to connect to host succeeded. It may start a new attempt,
// and may wait up to c.wait for the result.
func (c *checkedHosts) check(ctx context.Context, host string) error {
	h := c.probe(host)

	// If a firewall seems to block this host or all hosts, do not wait for the attempt.
	blocked := errors.Is(h.err, errNeverReached) || c.timedOut.Load() && !c.reached.Load()
	if h.done != nil && !blocked {
		select {
		case <-h.done:
		case <-ctx.Done():
		case <-time.After(time.Until(h.began.Add(c.wait))):
		}

		select {
		case <-h.done:
			h.err = c.probe(host).err
		default:
			h.err = errConnecting
			if ctx.Err() == nil {
				c.timedOut.Store(true)
			}
		}
	}

	if h.err != nil {
		return fmt.Errorf("connect to %s: %w", host, h.err)
	}
	return nil
}

// probe starts a connection attempt in the background, unless one began within connectEvery. It
// returns a copy of the host's current state without waiting.
func (c *checkedHosts) probe(host string) hostState {
	c.mu.Lock()
	defer c.mu.Unlock()

	h := c.hosts[host]
	if h == nil {
		if len(c.hosts) >= maxDirectNames {
			clear(c.hosts)
		}
		h = &hostState{err: errConnecting}
		c.hosts[host] = h
	}

	if time.Since(h.began) < connectEvery || c.running.Err() != nil {
		return *h
	}

	done := make(chan struct{})
	attempt := func() error {
		defer close(done)
		err := c.connect(host)

		c.mu.Lock()
		defer c.mu.Unlock()
		h.err = err
		if err == nil {
			h.reached = true
			c.reached.Store(true)
		} else if !h.reached {
			h.err = fmt.Errorf("%w: %w", errNeverReached, err)
		}
		return nil
	}

	if c.attempts.TryGo(attempt) {
		h.began, h.done = time.Now(), done
	}
	return *h
}

// connect tests whether host is reachable by opening a TLS connection to it, using the same
// transport and proxy as real requests. It does not wait for a response, because a slow host is
// still reachable.
func (c *checkedHosts) connect(host string) error {
	ctx, cancel := context.WithTimeout(c.running, connectTimeout)
	defer cancel()

	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) {
		connected.Store(true)
		cancel()
	}})

	req, err := http.NewRequestWithContext(ctx, http.MethodHead, "https://"+host+"/", nil)
	if err != nil {
		return err
	}

	if resp, err := c.Network.RoundTrip(req); err == nil {
		resp.Body.Close()
	} else if !connected.Load() {
		return err
	}
	return nil
}
