package fairshare

import (
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// Proxies are the networks of the trusted load balancers and proxies in front of this server.
//
//	X-Forwarded-For: 198.51.100.7, 203.0.113.5, 10.0.0.2
//
// Each proxy appends the address of its client, so the header is read from the right. The first
// address that is not a trusted proxy is the client. The rest is ignored, because the client wrote
// it and could name any address there.
type Proxies []netip.Prefix

// ParseProxies parses addresses and networks, such as 10.0.0.2 and 10.0.0.0/29.
func ParseProxies(list []string) (Proxies, error) {
	var out Proxies
	for _, s := range list {
		s = strings.TrimSpace(s)
		p, err := netip.ParsePrefix(s)
		if a, addrErr := netip.ParseAddr(s); addrErr == nil && a.Zone() == "" {
			p, err = netip.PrefixFrom(a.Unmap(), a.Unmap().BitLen()), nil
		}
		if err != nil || p.Addr().Is4In6() {
			return nil, fmt.Errorf("%q is neither an address nor a network such as 10.0.0.0/29", s)
		}
		out = append(out, p)
	}
	return out, nil
}

// Trusts reports whether a is the address of one of the proxies.
func (p Proxies) Trusts(a netip.Addr) bool {
	a = a.Unmap().WithZone("")
	return slices.ContainsFunc(p, func(n netip.Prefix) bool { return n.Contains(a) })
}

// TrustsConn reports whether r came directly from one of the proxies.
func (p Proxies) TrustsConn(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && p.Trusts(from.Addr())
}

// Handler wraps next. If a request comes through a trusted proxy, it sets the request's [Client] to
// the original client address from X-Forwarded-For.
func (p Proxies) Handler(next http.Handler) http.Handler {
	if len(p) == 0 {
		return next
	}

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p.TrustsConn(r) {
			if a, ok := p.forwardedClient(r.Header["X-Forwarded-For"]); ok {
				r = r.WithContext(For(r.Context(), clientOf(a).String()))
			}
		}
		next.ServeHTTP(w, r)
	})
}

// Addr returns the address of the client that sent r, skipping any trusted proxies. Unlike
// [AddrOf], it does not reduce an IPv6 address to its network prefix.
func (p Proxies) Addr(r *http.Request) netip.Addr {
	from, _ := netip.ParseAddrPort(r.RemoteAddr) // zero if it does not parse
	if p.Trusts(from.Addr()) {
		if a, ok := p.forwardedClient(r.Header["X-Forwarded-For"]); ok {
			return a.Unmap().WithZone("")
		}
	}
	return from.Addr().Unmap().WithZone("")
}

// forwardedClient reads X-Forwarded-For headers from right to left, and returns the first address
// that is not a trusted proxy. If it finds none, it returns the last valid address that it read.
func (p Proxies) forwardedClient(headers []string) (client netip.Addr, ok bool) {
	for _, h := range slices.Backward(headers) {
		for {
			i := strings.LastIndexByte(h, ',')
			a, err := parseForwarded(h[i+1:])
			// An invalid entry means that a proxy could not identify its client. Stop here, because
			// the entries to its left cannot be trusted.
			if err != nil {
				return client, ok
			}

			client, ok = a, true
			if !p.Trusts(a) {
				return client, ok
			}

			if i < 0 {
				break
			}
			h = h[:i]
		}
	}
	return client, ok
}

// parseForwarded parses an address in X-Forwarded-For. Some proxies add the port.
func parseForwarded(s string) (netip.Addr, error) {
	s = strings.TrimSpace(s)
	if ap, err := netip.ParseAddrPort(s); err == nil {
		return ap.Addr(), nil
	}
	return netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(s, "["), "]"))
}
