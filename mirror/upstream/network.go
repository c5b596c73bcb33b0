package upstream

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/upstream/git"
)

// This file protects against server-side request forgery. The operator chooses the upstream, but
// not where it redirects to. Addresses are therefore classified by how internal they are (their
// "reach"). The upstream's own class is the limit (the "ceiling") for its redirects. For example,
// an upstream at 10.0.0.5 may redirect to 10.0.0.6 or to a public address, but not to 127.0.0.1.

// reach classifies an IP address, from public to most internal. A redirect must not lead to an
// address that is more internal than the upstream's.
type reach uint8

const (
	public   reach = iota
	inner          // a private network of a company or provider
	loopback       // this machine
	never          // link-local and similar addresses; no redirect may lead there
)

// Ranges that net/netip does not classify. 64:ff9b:1::/48 and ::/96 embed an IPv4 address, and are
// routed only locally (RFC 8215, RFC 4291). The last three forbidden ranges are the metadata
// services of clouds, which hand out an instance's secrets.
var (
	innerNets     = prefixes("100.64.0.0/10", "192.0.0.0/24", "198.18.0.0/15", "fec0::/10")
	forbiddenNets = prefixes("0.0.0.0/8", "240.0.0.0/4", "64:ff9b:1::/48", "::/96",
		"168.63.129.16/32", "100.100.100.200/32", "fd00:ec2::/32")
	nat64, sixTo4 = netip.MustParsePrefix("64:ff9b::/96"), netip.MustParsePrefix("2002::/16")
)

func prefixes(list ...string) []netip.Prefix {
	var out []netip.Prefix
	for _, s := range list {
		out = append(out, netip.MustParsePrefix(s))
	}
	return out
}

func contains(list []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(list, func(p netip.Prefix) bool { return p.Contains(a) })
}

// reachOf classifies an IP address. NAT64 and 6to4 addresses are classified by the IPv4 address
// that they embed.
func reachOf(a netip.Addr) reach {
	a = a.Unmap().WithZone("")
	if b := a.As16(); a.Is6() {
		switch {
		case nat64.Contains(a):
			return reachOf(netip.AddrFrom4([4]byte(b[12:16])))
		case sixTo4.Contains(a):
			return reachOf(netip.AddrFrom4([4]byte(b[2:6])))
		}
	}

	switch {
	case a.IsLoopback():
		return loopback
	case !a.IsValid(), a.IsUnspecified(), a.IsMulticast(), a.IsLinkLocalUnicast(), contains(forbiddenNets, a):
		return never
	case a.IsPrivate() || contains(innerNets, a):
		return inner
	}
	return public
}

// hostReach classifies a host by its name alone, without a DNS lookup.
func hostReach(host string) reach {
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	if a, err := netip.ParseAddr(host); err == nil {
		return reachOf(a)
	}

	switch {
	case artifact.IsNumeric(host):
		return never // a shorthand such as 127.1, which resolvers accept but netip does not
	case isLoopbackHost(host):
		return loopback
	}
	return public
}

// isLoopbackHost reports whether host is a loopback address or a localhost name. It does not query
// DNS.
func isLoopbackHost(host string) bool {
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	a, err := netip.ParseAddr(host)
	return err == nil && a.Unmap().IsLoopback() || host == "localhost" || strings.HasSuffix(host, ".localhost")
}

// network holds the HTTP transports. Redirects use a separate transport for each address class, so
// that they cannot reuse a pooled connection that they would not be allowed to dial.
type network struct {
	open   http.RoundTripper        // for configured upstreams, and for requests through an HTTP proxy
	below  [never]http.RoundTripper // for redirects, indexed by the most internal class allowed
	custom bool                     // whether the open field was set from Config.Transport

	mu    sync.Mutex
	slots map[string]*slots // by origin; guarded by mu
}

// newNetwork returns a network. If control is not nil, it checks the addresses of upstreams.
func newNetwork(c Config, control dialControl) *network {
	n := &network{slots: make(map[string]*slots)}
	if c.Transport != nil {
		n.open, n.custom = c.Transport, true
		return n
	}

	n.open = newTransport(c, egress.Proxy, control)
	for ceiling := public; ceiling < never; ceiling++ {
		n.below[ceiling] = newTransport(c, nil, within(ceiling))
	}
	return n
}

// within returns a dial check that rejects addresses more internal than ceiling. It runs after name
// resolution, so DNS rebinding cannot bypass it.
func within(ceiling reach) dialControl {
	return func(_ context.Context, _, address string, _ syscall.RawConn) error {
		ap, err := netip.ParseAddrPort(address)
		if err != nil || reachOf(ap.Addr()) > ceiling {
			return errInnerAddress
		}
		return nil
	}
}

// refusePublic is the dial check for an unencrypted upstream. It refuses public addresses.
func refusePublic(_ context.Context, _, address string, _ syscall.RawConn) error {
	ap, err := netip.ParseAddrPort(address)
	if err != nil || reachOf(ap.Addr()) == public {
		return errPlainHTTP
	}
	return nil
}

// refusePublicHost is like refusePublic, but checks a host that is a literal IP address. Behind an
// HTTP proxy, this is the only check possible.
func refusePublicHost(host string) error {
	if a, err := netip.ParseAddr(host); err == nil && reachOf(a) == public {
		return errPlainHTTP
	}
	return nil
}

var errPlainHTTP = errors.New("http to a public address would send the names of private modules unencrypted: use https")

var errInnerAddress error = git.NoRoute("leads to an address of an inner network")

// dialControl is called with a socket before it is connected.
type dialControl = func(ctx context.Context, network, address string, c syscall.RawConn) error

func newTransport(c Config, proxy func(*http.Request) (*url.URL, error), control dialControl) *http.Transport {
	d := &net.Dialer{Timeout: 15 * time.Second, KeepAlive: 15 * time.Second, ControlContext: withUserTimeout(control)}
	return &http.Transport{
		Proxy:                  proxy,
		OnProxyConnectResponse: egress.CheckTunnel,
		DialContext:            d.DialContext,
		ForceAttemptHTTP2:      true,
		TLSClientConfig:        &tls.Config{MinVersion: tls.VersionTLS12},
		TLSHandshakeTimeout:    10 * time.Second,
		MaxResponseHeaderBytes: maxHeader,
		MaxIdleConnsPerHost:    min(c.MaxPerHost, 16),
		IdleConnTimeout:        time.Minute,
		DisableCompression:     true,
		HTTP2:                  &http.HTTP2Config{SendPingTimeout: 10 * time.Second, PingTimeout: 10 * time.Second},
	}
}

// roundTrip sends req to a configured upstream. It also returns the upstream's address class, which
// limits where its redirects may lead.
func (n *network) roundTrip(req *http.Request) (*http.Response, reach, error) {
	proxied := n.custom
	if !proxied {
		u, err := egress.Proxy(req)
		proxied = err != nil || u != nil
	}

	// On a direct connection, classify the upstream by the address that we actually connect to.
	var mu sync.Mutex // guards ceiling
	ceiling := min(hostReach(req.URL.Hostname()), loopback)
	if !proxied {
		trace := &httptrace.ClientTrace{GotConn: func(i httptrace.GotConnInfo) {
			if ap, err := netip.ParseAddrPort(i.Conn.RemoteAddr().String()); err == nil {
				mu.Lock()
				defer mu.Unlock()
				ceiling = min(reachOf(ap.Addr()), loopback)
			}
		}}
		req = req.WithContext(httptrace.WithClientTrace(req.Context(), trace))
	}

	resp, err := egress.Checked(n.open).RoundTrip(req)
	mu.Lock()
	defer mu.Unlock()
	return resp, ceiling, err
}

// roundTripBelow sends req, or returns errInnerAddress if its destination is more internal than
// ceiling. Behind an HTTP proxy only literal IP addresses can be checked, because the proxy
// resolves host names itself.
func (n *network) roundTripBelow(req *http.Request, ceiling reach) (*http.Response, error) {
	if hostReach(req.URL.Hostname()) > ceiling {
		return nil, errInnerAddress
	}

	if n.custom {
		return egress.Checked(n.open).RoundTrip(req)
	}
	if u, err := egress.Proxy(req); err != nil || u != nil {
		return egress.Checked(n.open).RoundTrip(req)
	}
	return n.below[ceiling].RoundTrip(req)
}

// close closes the idle connections.
func (n *network) close() {
	for _, rt := range append(n.below[:], n.open) {
		if t, ok := rt.(*http.Transport); ok && !n.custom {
			t.CloseIdleConnections()
		}
	}
}

// slots limits the number of concurrent requests to one host, with a lower limit for zips.
type slots struct{ all, large *fairshare.Pool }

func (n *network) slotsOf(origin string, most int) *slots {
	n.mu.Lock()
	defer n.mu.Unlock()

	s := n.slots[origin]
	if s == nil {
		s = &slots{all: fairshare.New(most), large: fairshare.New(max(1, most/2))}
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
			return nil, fmt.Errorf("%w: %d zips from this host are under way already", errBusy, s.large.Held())
		}
	}

	free, err := s.all.Take(ctx)
	if err != nil {
		freeLarge()
		return nil, fmt.Errorf("%w: %d requests to this host are under way already", errBusy, s.all.Held())
	}
	return sync.OnceFunc(func() { free(); freeLarge() }), nil
}

// isSelf returns the listen address of this mirror that u points to, if any. It uses no DNS.
func isSelf(u *url.URL, self []string) (string, bool) {
	for _, addr := range self {
		host, p, err := net.SplitHostPort(addr)
		if err == nil && p == port(u) && sameHost(u.Hostname(), host) {
			return addr, true
		}
	}
	return "", false
}

// sameHost reports whether connecting to host would reach a listener bound to the listen address.
func sameHost(host, listen string) bool {
	host, listen = strings.ToLower(host), strings.ToLower(listen)
	if host == listen {
		return true
	}

	h, err := netip.ParseAddr(host)
	l, lerr := netip.ParseAddr(listen)
	if err == nil && lerr == nil && h.Unmap() == l.Unmap() {
		return true
	}
	if listen == "localhost" && err == nil {
		return h == netip.MustParseAddr("127.0.0.1") || h == netip.IPv6Loopback()
	}
	if host == "localhost" && lerr == nil && l.IsLoopback() {
		return true
	}

	listensEverywhere := listen == "" || lerr == nil && l.IsUnspecified()
	return listensEverywhere && (isLoopbackHost(host) || isThisMachine(host, h))
}

// isThisMachine reports whether the host name or the IP address belongs to this machine.
func isThisMachine(host string, a netip.Addr) bool {
	if name, err := os.Hostname(); err == nil && strings.EqualFold(name, host) {
		return true
	}

	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return false
	}
	for _, i := range addrs {
		if p, err := netip.ParsePrefix(i.String()); err == nil && p.Addr().Unmap() == a.Unmap() {
			return true
		}
	}
	return false
}
