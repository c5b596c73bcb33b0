package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
)

// AddressOf returns the host:port to advertise for a node with the given listen address and --join
// entries. It is the first of:
//   - the listen address, if it includes a host (but "" if its port is 0)
//   - the --join entry that refers to this machine, since a name is more stable than an IP address
//   - the local address that this machine would use to reach another node
//   - this machine's only address
func AddressOf(ctx context.Context, listen string, join []string) (string, error) {
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return "", err
	}
	ip, err := netip.ParseAddr(host)
	isWildcard := host == "" || err == nil && ip.IsUnspecified()
	if !isWildcard {
		if port == "0" {
			return "", nil
		}
		return listen, nil
	}

	own, err := ownAddresses()
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()

	var source netip.Addr
	for _, entry := range join {
		seed, err := parseSeed(entry)
		if err != nil || seed.kind == "srv" {
			continue
		}
		addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", seed.name)
		if err != nil {
			continue
		}

		for _, a := range addrs {
			// Treat all loopback addresses as local. Debian maps the machine's own name to
			// 127.0.1.1 in /etc/hosts, although no interface has that address.
			isLocal := own[a.Unmap()] || a.Unmap().IsLoopback()
			if isLocal && seed.port == port && seed.kind == "host" {
				return net.JoinHostPort(seed.name, port), nil
			}
			if !source.IsValid() && !isLocal {
				source = sourceAddress(a)
			}
		}
	}

	if !source.IsValid() {
		source = soleAddress(own)
	}
	if !source.IsValid() {
		return "", errors.New("cannot determine the address at which other nodes reach this one")
	}
	return net.JoinHostPort(source.String(), port), nil
}

func ownAddresses() (map[netip.Addr]bool, error) {
	all, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("addresses of this machine: %w", err)
	}

	own := make(map[netip.Addr]bool)
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			own[p.Addr().Unmap()] = true
		}
	}
	return own, nil
}

// sourceAddress returns the local address that this machine would use to reach the given address.
// It sends no packets.
func sourceAddress(to netip.Addr) netip.Addr {
	const discardPort = 9 // any port would do
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, discardPort)))
	if err != nil {
		return netip.Addr{}
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}

// soleAddress returns the only IPv4 address that other machines can reach, if there is exactly one.
func soleAddress(own map[netip.Addr]bool) (only netip.Addr) {
	for a := range own {
		if a.IsLoopback() || a.IsLinkLocalUnicast() || !a.Is4() {
			continue
		}
		if only.IsValid() {
			return netip.Addr{}
		}
		only = a
	}
	return only
}
