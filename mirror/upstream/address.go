package upstream

import (
	"net"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"

	"modmirror/mirror/base/hostname"
)

// addrClass classifies an IP address, from public to most internal.
//
// The classes protect against server-side request forgery. The operator chooses the upstream, but
// not where it redirects to. A redirect therefore must not lead to a more internal class than the
// upstream's own, which is called the ceiling. For example, an upstream at 10.0.0.5 may redirect to
// 10.0.0.6 or to a public address, but not to 127.0.0.1.
type addrClass uint8

const (
	publicAddr    addrClass = iota
	privateAddr             // a private network of a company or provider
	loopbackAddr            // this machine
	forbiddenAddr           // link-local and similar addresses; no redirect may lead there
)

// Ranges that net/netip does not classify. 64:ff9b:1::/48 and ::/96 embed an IPv4 address, and are
// routed only locally (RFC 8215, RFC 4291). The last three forbidden ranges are cloud metadata
// services, which hand out an instance's secrets.
var (
	privateNets   = prefixes("100.64.0.0/10", "192.0.0.0/24", "198.18.0.0/15", "fec0::/10")
	forbiddenNets = prefixes("0.0.0.0/8", "240.0.0.0/4", "64:ff9b:1::/48", "::/96",
		"168.63.129.16/32", "100.100.100.200/32", "fd00:ec2::/32")
	nat64  = netip.MustParsePrefix("64:ff9b::/96")
	sixTo4 = netip.MustParsePrefix("2002::/16")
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

// classifyAddr classifies an IP address. NAT64 and 6to4 addresses are classified by the IPv4
// address that they embed.
func classifyAddr(a netip.Addr) addrClass {
	a = a.Unmap().WithZone("")
	if b := a.As16(); a.Is6() {
		switch {
		case nat64.Contains(a):
			return classifyAddr(netip.AddrFrom4([4]byte(b[12:16])))
		case sixTo4.Contains(a):
			return classifyAddr(netip.AddrFrom4([4]byte(b[2:6])))
		}
	}

	switch {
	case a.IsLoopback():
		return loopbackAddr
	case !a.IsValid(), a.IsUnspecified(), a.IsMulticast(), a.IsLinkLocalUnicast(), contains(forbiddenNets, a):
		return forbiddenAddr
	case a.IsPrivate() || contains(privateNets, a):
		return privateAddr
	}
	return publicAddr
}

// classifyHost classifies a host by its name alone, without a DNS lookup.
func classifyHost(host string) addrClass {
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	if a, err := netip.ParseAddr(host); err == nil {
		return classifyAddr(a)
	}

	switch {
	case hostname.IsNumeric(host):
		return forbiddenAddr // a shorthand such as 127.1, which resolvers accept but netip does not
	case isLoopbackHost(host):
		return loopbackAddr
	}
	return publicAddr
}

// isLoopbackHost reports whether host is a loopback address or a localhost name. It does not query
// DNS.
func isLoopbackHost(host string) bool {
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	a, err := netip.ParseAddr(host)
	return err == nil && a.Unmap().IsLoopback() || host == "localhost" || strings.HasSuffix(host, ".localhost")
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

func port(u *url.URL) string {
	switch {
	case u.Port() != "":
		return u.Port()
	case u.Scheme == "https":
		return "443"
	}
	return "80"
}

// sameHost reports whether connecting to host would reach a listener bound to the listen address.
func sameHost(host, listen string) bool {
	host, listen = strings.ToLower(host), strings.ToLower(listen)
	if host == listen {
		return true
	}

	hostAddr, hostErr := netip.ParseAddr(host)
	listenAddr, listenErr := netip.ParseAddr(listen)
	if hostErr == nil && listenErr == nil && hostAddr.Unmap() == listenAddr.Unmap() {
		return true
	}
	if listen == "localhost" && hostErr == nil {
		return hostAddr == netip.MustParseAddr("127.0.0.1") || hostAddr == netip.IPv6Loopback()
	}
	if host == "localhost" && listenErr == nil && listenAddr.IsLoopback() {
		return true
	}

	listensEverywhere := listen == "" || listenErr == nil && listenAddr.IsUnspecified()
	return listensEverywhere && (isLoopbackHost(host) || isThisMachine(host, hostAddr))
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
