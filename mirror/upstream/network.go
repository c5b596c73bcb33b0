package upstream

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"sync"
	"syscall"

	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/upstream/git"
)

// network holds the HTTP transports. Redirects use a separate transport for each address class
// (such as public or loopback), so that they cannot reuse a pooled connection that they would not
// be allowed to dial.
type network struct {
	standard   http.RoundTripper                // for configured upstreams, and for requests through an HTTP proxy
	restricted [forbiddenAddr]http.RoundTripper // for redirects, indexed by the most internal class allowed
	custom     bool                             // whether the standard transport was set from Config.Transport

	mu    sync.Mutex
	slots map[string]*slots // by origin; guarded by mu
}

// newNetwork creates the transports for c. If control is not nil, it is called to check the address
// before each connection that the standard transport opens.
func newNetwork(c Config, control egress.DialCheck) *network {
	return newNetworkWith(c, egress.Options{DialCheck: control})
}

// newNetworkWith is like newNetwork, but takes all options of the standard transport.
func newNetworkWith(c Config, standard egress.Options) *network {
	n := &network{slots: make(map[string]*slots)}
	if c.Transport != nil {
		n.standard, n.custom = c.Transport, true
		return n
	}

	n.standard = newTransport(c, standard)
	for ceiling := publicAddr; ceiling < forbiddenAddr; ceiling++ {
		n.restricted[ceiling] = newTransport(c, egress.Options{Direct: true, DialCheck: within(ceiling)})
	}
	return n
}

// within returns a dial check that rejects addresses more internal than ceiling, in the order
// public, private, loopback (see [addrClass]). It runs after name resolution, so DNS rebinding
// cannot bypass it.
func within(ceiling addrClass) egress.DialCheck {
	return func(_ context.Context, _, address string, _ syscall.RawConn) error {
		ap, err := netip.ParseAddrPort(address)
		if err != nil || classifyAddr(ap.Addr()) > ceiling {
			return errInnerAddress
		}
		return nil
	}
}

// refusePublic is the dial check for an unencrypted upstream. It refuses public addresses.
func refusePublic(_ context.Context, _, address string, _ syscall.RawConn) error {
	ap, err := netip.ParseAddrPort(address)
	if err != nil || classifyAddr(ap.Addr()) == publicAddr {
		return errPlainHTTP
	}
	return nil
}

// refusePublicHost is like refusePublic, but checks a host that is a literal IP address. Behind an
// HTTP proxy, this is the only check possible.
func refusePublicHost(host string) error {
	if a, err := netip.ParseAddr(host); err == nil && classifyAddr(a) == publicAddr {
		return errPlainHTTP
	}
	return nil
}

var errPlainHTTP = errors.New("http to a public address would send the names of private modules unencrypted: use https")

var errInnerAddress error = git.NoRoute("resolves to an internal network address")

func newTransport(c Config, o egress.Options) *egress.Transport {
	o.IdleConns = min(c.MaxPerHost, 16)
	t := egress.NewTransport(o)
	t.DisableCompression = true
	return t
}

// roundTrip sends req to a configured upstream. It also returns the upstream's address class
// (public, private or loopback), which limits where its redirects may lead.
func (n *network) roundTrip(req *http.Request) (*http.Response, addrClass, error) {
	proxied := n.custom
	if !proxied {
		u, err := egress.Proxy(req)
		proxied = err != nil || u != nil
	}

	// On a direct connection, classify the upstream by the address that we actually connect to.
	var mu sync.Mutex // guards ceiling
	ceiling := min(classifyHost(req.URL.Hostname()), loopbackAddr)
	if !proxied {
		trace := &httptrace.ClientTrace{GotConn: func(i httptrace.GotConnInfo) {
			if ap, err := netip.ParseAddrPort(i.Conn.RemoteAddr().String()); err == nil {
				mu.Lock()
				defer mu.Unlock()
				ceiling = min(classifyAddr(ap.Addr()), loopbackAddr)
			}
		}}
		req = req.WithContext(httptrace.WithClientTrace(req.Context(), trace))
	}

	resp, err := egress.Checked(n.standard).RoundTrip(req)
	mu.Lock()
	defer mu.Unlock()
	return resp, ceiling, err
}

// roundTripRestricted sends req, or returns errInnerAddress if its destination is more internal
// than ceiling, such as a loopback address when ceiling is privateAddr. Behind an HTTP proxy only
// literal IP addresses can be checked, because the proxy resolves host names itself.
func (n *network) roundTripRestricted(req *http.Request, ceiling addrClass) (*http.Response, error) {
	if classifyHost(req.URL.Hostname()) > ceiling {
		return nil, errInnerAddress
	}

	if n.custom {
		return egress.Checked(n.standard).RoundTrip(req)
	}
	if u, err := egress.Proxy(req); err != nil || u != nil {
		return egress.Checked(n.standard).RoundTrip(req)
	}
	return n.restricted[ceiling].RoundTrip(req)
}

// close closes the idle connections.
func (n *network) close() {
	for _, rt := range append(n.restricted[:], n.standard) {
		if t, ok := rt.(*egress.Transport); ok && !n.custom {
			t.CloseIdleConnections()
		}
	}
}

// slots limits the number of concurrent requests to one host, with a lower limit for zips.
type slots struct{ all, large *fairshare.Pool }

func (n *network) slotsOf(origin string, limit int) *slots {
	n.mu.Lock()
	defer n.mu.Unlock()

	s := n.slots[origin]
	if s == nil {
		s = &slots{all: fairshare.New(limit), large: fairshare.New(max(1, limit/2))}
		n.slots[origin] = s
	}
	return s
}

// acquire waits for a free request slot. A large request (a zip) must first get a slot from a
// second, smaller pool. If ctx is done first, the error says which limit was reached.
func (s *slots) acquire(ctx context.Context, large bool) (leave func(), err error) {
	freeLarge := func() {}
	if large {
		if freeLarge, err = s.large.Take(ctx); err != nil {
			return nil, fmt.Errorf("%w: %d zips from this host are under way already"+raiseLimit, errBusy, s.large.Held())
		}
	}

	free, err := s.all.Take(ctx)
	if err != nil {
		freeLarge()
		return nil, fmt.Errorf("%w: %d requests to this host are under way already"+raiseLimit, errBusy, s.all.Held())
	}
	return sync.OnceFunc(func() { free(); freeLarge() }), nil
}

const raiseLimit = "; the operator can raise --max-per-upstream"

// errBusy means that a request was not sent because the host's concurrency limit was reached.
var errBusy = errors.New("too many requests")
