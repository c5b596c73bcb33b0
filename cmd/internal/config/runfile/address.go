package runfile

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"strings"

	"modmirror/mirror/base/egress"
)

// DialAddress converts a listen address into one to dial locally, such as ":3000" to
// "localhost:3000".
func DialAddress(addr string) string {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip.IsUnspecified() {
		host = "localhost"
	}
	return net.JoinHostPort(host, port)
}

// SamePort reports whether two addresses or URLs refer to the same port on this machine.
func SamePort(a, b string) bool {
	a, b = withoutScheme(a), withoutScheme(b)
	if a == b && a != "" {
		return true
	}

	_, portA, errA := net.SplitHostPort(a)
	_, portB, errB := net.SplitHostPort(b)
	if errA != nil || errB != nil {
		return false
	}
	return portA == portB && IsLoopback(a) && IsLoopback(b)
}

func withoutScheme(url string) string {
	return strings.TrimPrefix(strings.TrimPrefix(url, "http://"), "https://")
}

// IsLoopback reports whether only this machine can reach addr.
func IsLoopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// Client is an HTTP client for mirrors on this machine only. It skips certificate verification,
// because the certificate is issued for the mirror's public name, not for localhost. That is safe
// because the port comes from the mirror's own process or run file, so no other program listens
// there.
var Client = &http.Client{Transport: egress.NewTransport(egress.Options{
	Direct: true,
	TLS:    &tls.Config{InsecureSkipVerify: true},
})}
