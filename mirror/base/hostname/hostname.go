// Package hostname tells public host names from IP addresses and localhost.
package hostname

import (
	"net/netip"
	"strings"
)

// IsPublic reports whether host, in lower case, looks like a public host name: it is neither
// an IP address in any notation nor localhost. It makes no DNS query.
func IsPublic(host string) bool {
	host = strings.TrimSuffix(host, ".")
	_, err := netip.ParseAddr(host)
	last := host[strings.LastIndexByte(host, '.')+1:]
	return err != nil && last != "localhost" && !IsNumeric(host)
}

// IsNumeric reports whether host, in lower case, would be read as an IPv4 address, because its last
// label is a number (WHATWG URL, host parsing): 127.0.0.1, but also 127.1, 0x7f.1 and 2130706433.
func IsNumeric(host string) bool {
	host = strings.TrimSuffix(host, ".")
	last := host[strings.LastIndexByte(host, '.')+1:]
	if hex, ok := strings.CutPrefix(last, "0x"); ok {
		return strings.Trim(hex, "0123456789abcdef") == ""
	}
	return last != "" && strings.Trim(last, "0123456789") == ""
}
