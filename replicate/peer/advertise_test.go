package peer

import (
	"net/netip"
	"strings"
	"testing"
)

func TestAddressOf(t *testing.T) {
	for _, test := range []struct{ listen, join, want string }{
		{"10.1.2.3:3001", "", "10.1.2.3:3001"},
		{"host:3001", "other:3001", "host:3001"},
		{"localhost:0", "", ""},                                                      // the expected address
		{":3001", "localhost:3001", "localhost:3001"},                                // the name in --join that means this machine
		{"0.0.0.0:3001", "localhost:3001,localhost:3002", "localhost:3001"},          // the port selects among processes on one machine
		{"[::]:3002", "localhost:3001,localhost:3002", "localhost:3002"},             // likewise for IPv6
		{":3001", "127.0.1.1:3001,localhost:3002", "127.0.1.1:3001"},                 // Debian's address for the machine's own name
		{":3001", "a..b:3001,srv:_x._tcp.invalid.,localhost:3001", "localhost:3001"}, // failed lookups and SRV records are skipped
		{":3001", "dns:localhost:3001,localhost", "localhost:3001"},                  // a name for several nodes is not this node's address
	} {
		got, err := AddressOf(t.Context(), test.listen, strings.Split(test.join, ","))
		if err != nil || got != test.want {
			t.Errorf("%+v: %q, %v", test, got, err)
		}
	}
}

func TestOnlyOne(t *testing.T) {
	set := func(list ...string) map[netip.Addr]bool {
		own := make(map[netip.Addr]bool)
		for _, s := range list {
			own[netip.MustParseAddr(s)] = true
		}
		return own
	}
	for _, test := range []struct {
		own  map[netip.Addr]bool
		want string
	}{
		{set("127.0.0.1", "::1"), ""},
		{set("127.0.0.1", "10.0.0.1", "fe80::1", "169.254.1.1", "2001:db8::1"), "10.0.0.1"},
		{set("10.0.0.1", "192.168.0.1"), ""},
	} {
		got := soleAddress(test.own)
		if got.IsValid() != (test.want != "") || got.IsValid() && got.String() != test.want {
			t.Errorf("%v: %v, want %q", test.own, got, test.want)
		}
	}
}
