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

// identity is the place of this machine in its cluster.
type identity struct {
	name    string
	address string   // of the internal port
	others  []string // the addresses of the other machines
}

// identify finds this machine among those of d, and adds the machines that d lacks to its "join"
// list in memory.
func (m *Machine) identify(ctx context.Context, d *directory, installed installedSettings,
	opts Options) (self identity, err error) {
	advertised := installed.values.plain("advertise")
	self.address, err = d.findAddress(ctx, opts.Node, advertised)
	if err != nil {
		return self, err
	}
	if advertised != "" && !strings.EqualFold(advertised, self.address) {
		return self, fmt.Errorf("this machine is installed as %s, not as %s, so nothing was changed. Correct --node. "+
			"Or, to change its address, delete advertise from %s, and add --replace",
			advertised, self.address, m.path(settingsName))
	}

	d.addMachines(self.address)
	d.joinConfirmedEnd = len(d.config.Cluster.Join)
	// The setup directory may be an outdated copy that lacks some machines.
	if advertised != "" {
		d.addMachines(installed.join...)
	}
	if !opts.Replace {
		d.joinConfirmedEnd = len(d.config.Cluster.Join)
	}

	for _, member := range opts.Join {
		address, err := d.addressOf(member)
		if err != nil {
			return self, config.Errorf("--join: %v", err)
		}
		d.addMachines(address)
	}

	self.others = slices.DeleteFunc(slices.Clone(d.config.Cluster.Join), func(s string) bool { return s == self.address })
	self.name = nodeName(self.address, self.others)
	// Keep the name of an installed node. nodeName would choose a different one after a machine
	// with a similar host name has joined.
	if advertised != "" {
		self.name = cmp.Or(installed.values.plain("node-id"), self.name)
	}
	return self, nil
}

// findAddress returns the address of this machine's internal port. advertised is the address with
// which the machine was installed, if any. The setup directory may lack it.
func (d *directory) findAddress(ctx context.Context, host, advertised string) (string, error) {
	c := d.config.Cluster
	if host == "" {
		candidates := c.Join
		if advertised != "" && !slices.Contains(candidates, advertised) {
			candidates = append([]string{advertised}, candidates...)
		}

		address, err := peer.AddressOf(ctx, c.PeerAddress(), candidates)
		if err != nil || !slices.Contains(candidates, address) {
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
