package setup

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	"modmirror/cmd/internal/config"
	"modmirror/replicate/peer"
)

// identify returns the internal addresses of this machine and of the other nodes. It also adds
// these addresses and this node's name to the settings in d, and sets result.Node and
// result.Others. See [Machine.Install] for host and members.
func (m *Machine) identify(ctx context.Context, d *directory, host string, members []string,
	result *Installed) (self string, others []string, err error) {
	// The error can be ignored here, because missingFiles reports any problem with this file.
	text, _ := readText(m.path(settingsName))
	installed, _ := parseSettings(settingsName, text)

	self, err = d.findAddress(ctx, host)
	if err != nil {
		return "", nil, err
	}
	d.addMachines(self)
	// If this node was installed before, keep the addresses in its installed "join" list. The setup
	// directory may be an outdated copy that lacks some of them.
	if installed.Cluster.Advertise == self {
		d.addMachines(installed.Cluster.Join...)
	}

	// Remember where in the list the addresses from the --join flag begin.
	d.joinFlagStart = len(d.config.Cluster.Join)
	for _, member := range members {
		address, err := d.addressOf(member)
		if err != nil {
			return "", nil, config.Errorf("--join: %v", err)
		}
		d.addMachines(address)
	}

	others = slices.DeleteFunc(slices.Clone(d.config.Cluster.Join), func(s string) bool { return s == self })
	for _, other := range others {
		result.Others = append(result.Others, hostOf(other))
	}

	result.Node = nodeName(self, others)
	// Keep the name of an installed node. nodeName would choose a different one after a machine
	// with a similar host name has joined.
	if installed.Cluster.Advertise == self {
		result.Node = cmp.Or(installed.Cluster.NodeName, result.Node)
	}
	d.files[settingsName] += fmt.Sprintf("\n# This machine, from \"modmirror install\".\nnode-id: %q\nadvertise: %q\n",
		result.Node, self)
	_, err = parseSettings(d.file(settingsName), d.files[settingsName])
	return self, others, err
}

// findAddress returns the address of this machine's internal port.
func (d *directory) findAddress(ctx context.Context, host string) (string, error) {
	c := d.config.Cluster
	if host == "" {
		address, err := peer.AddressOf(ctx, c.PeerAddress(), c.Join)
		if err != nil || !slices.Contains(c.Join, address) {
			return "", config.Errorf("none of %s has an address of this machine: "+
				"give the name at which the other nodes reach it, with --node HOST", strings.Join(c.Join, ", "))
		}
		return address, nil
	}

	address, err := d.addressOf(host)
	if err != nil {
		return "", config.Errorf("--node: %v", err)
	}
	return address, nil
}

// addressOf returns the address of a machine's internal port. A machine listed in "join" may also
// be given by its short node name.
func (d *directory) addressOf(host string) (string, error) {
	c := d.config.Cluster
	_, port, err := net.SplitHostPort(c.PeerAddress())
	if err != nil {
		return "", err
	}

	host = strings.TrimSuffix(strings.ToLower(config.Unquote(host)), ":"+port)
	if err := checkHost(host); err != nil {
		return "", err
	}

	for i, address := range c.Join {
		name := nodeName(address, slices.Concat(c.Join[:i], c.Join[i+1:]))
		if strings.EqualFold(hostOf(address), host) || strings.EqualFold(name, host) {
			return address, nil
		}
	}
	return net.JoinHostPort(host, port), nil
}

// nodeName derives a node's name from its address: "a.example.com:3001" becomes "a". It returns the
// whole host if that is an IP address, or if another node would get the same name.
func nodeName(self string, others []string) string {
	host := hostOf(self)
	label, _, _ := strings.Cut(host, ".")
	hasLabel := func(other string) bool { return strings.HasPrefix(hostOf(other)+".", label+".") }
	if net.ParseIP(host) != nil || slices.ContainsFunc(others, hasLabel) {
		return host
	}
	return label
}
