package layout

import (
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
)

// Address is the URL at which a client reaches the mirror.
type Address struct {
	Scheme string // http or https
	Host   string // includes the port, if the client specified one
	Root   string // path prefix stripped by a load balancer, such as /goproxy; may be empty
}

// String returns the URL, without a final slash.
func (a Address) String() string { return a.Scheme + "://" + a.Host + a.Root }

// AddressOf returns the address that the client of r used. A load balancer reports it in
// the headers X-Forwarded-Proto, -Host and -Prefix. A client can forge these headers, but would
// mislead only itself, because responses are not cached. Values with unexpected characters are
// ignored, because people paste the address into a shell.
//
// In a chain of load balancers, each may append a value. AddressOf uses the first scheme and host,
// which come from the balancer nearest to the client. It concatenates the prefixes, because each
// balancer strips a further prefix from the path.
func AddressOf(r *http.Request) Address {
	a := Address{Scheme: "http", Host: hostOf(r)}
	if r.TLS != nil {
		a.Scheme = "https"
	}
	if s := strings.ToLower(forwardedValues(r, "Proto")[0]); s == "http" || s == "https" {
		a.Scheme = s
	}

	if host := forwardedValues(r, "Host")[0]; isHostPort(host) {
		a.Host = host
	}

	for _, v := range forwardedValues(r, "Prefix") {
		v = strings.Trim(v, "/")
		if v != "" {
			a.Root += "/" + v
		}
	}
	if !isSafeRoot(a.Root) {
		a.Root = ""
	}
	return a
}

// forwardedValues returns the values of the header "X-Forwarded-" + name. If the header is missing,
// it returns one empty string, so the result always has a first element.
func forwardedValues(r *http.Request, name string) []string {
	all := strings.Split(strings.Join(r.Header.Values("X-Forwarded-"+name), ","), ",")
	for i := range all {
		all[i] = strings.TrimSpace(all[i])
	}
	return all
}

// isSafeRoot reports whether s is empty, or a path that needs no escaping in a URL, HTML or a
// shell.
func isSafeRoot(s string) bool {
	if s == "" {
		return true
	}

	for name := range strings.SplitSeq(s[1:], "/") {
		if strings.Trim(name, ".") == "" {
			return false // reject path elements such as "", "." and ".."
		}
		for _, c := range []byte(name) {
			if !isAlphanumeric(c) && !strings.ContainsRune("-._~", rune(c)) {
				return false
			}
		}
	}
	return len(s) <= 255
}

// hostOf returns r.Host if it is well-formed. Otherwise it falls back to localhost with this
// server's port, as a placeholder for the user to correct.
func hostOf(r *http.Request) string {
	if isHostPort(r.Host) {
		return r.Host
	}

	if local, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr); ok {
		if _, port, err := net.SplitHostPort(local.String()); err == nil {
			return net.JoinHostPort("localhost", port)
		}
	}
	return "localhost:3000"
}

// isHostPort reports whether s is a host name or an address, with or without a port.
func isHostPort(s string) bool {
	host, port := s, "1" // if s has no port, this placeholder passes the check below
	if h, p, err := net.SplitHostPort(s); err == nil {
		host, port = h, p
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || len(s) > 255 {
		return false
	}

	if a, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil {
		// An IPv6 address must be in brackets, and an IPv4 address must not.
		return a.Zone() == "" && a.Is6() == strings.HasPrefix(s, "[")
	}

	for i := range len(host) {
		c := host[i]
		isSeparator := i > 0 && (c == '-' || c == '.')
		if !isAlphanumeric(c) && !isSeparator {
			return false
		}
	}
	return host != ""
}

func isAlphanumeric(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9'
}
