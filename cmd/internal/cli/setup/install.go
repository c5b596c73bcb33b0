package setup

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"

	"modmirror/cmd/internal/config"
	"modmirror/replicate/peer"
)

// Machine is the machine on which a node is installed. [ThisMachine] returns the real one.
type Machine struct {
	Etc, DataDir string
	UID, GID     int    // of the service's user
	Template     string // the package's modmirror.yaml, which Install may replace
	Actor        string // the operator, for the audit

	IsRunning func(context.Context) bool
	Start     func(context.Context) error                    // enables the service, and waits until it serves
	Answers   func(ctx context.Context, address string) bool // reports whether a port is open
}

// Installed is the result of [Machine.Install].
type Installed struct {
	Node    string   `json:"node"`
	Cluster string   `json:"cluster"`           // the id in the setup directory
	First   bool     `json:"first"`             // this run has added that id
	Policy  bool     `json:"policy"`            // this run has committed the first policy
	GOSUMDB []string `json:"gosumdb,omitempty"` // one value for each signing key
	Files   []string `json:"files"`             // the files that this run has written
	Others  []string `json:"others,omitempty"`  // the other machines
}

// Install installs the setup directory dir, and starts the node. host is the machine's name in
// "join", or that of a further machine. If it is "", Install finds it by the machine's addresses.
func (m *Machine) Install(ctx context.Context, dir, host string) (*Installed, error) {
	d, err := readDirectory(dir)
	if err != nil {
		return nil, err
	}
	self, err := d.findAddress(ctx, host)
	if err != nil {
		return nil, err
	}
	others := slices.DeleteFunc(slices.Clone(d.config.Cluster.Join), func(s string) bool { return s == self })
	done := &Installed{Node: nodeName(self, others), Files: []string{}}
	for _, other := range others {
		done.Others = append(done.Others, hostOf(other))
	}
	d.files[settingsName] += fmt.Sprintf("\n# This machine, from \"modmirror install\".\nnode-id: %q\nadvertise: %q\n",
		done.Node, self)
	if _, err := parseSettings(d.file(settingsName), d.files[settingsName]); err != nil {
		return nil, err
	}
	missing, err := m.missingFiles(d)
	if err != nil {
		return nil, err
	}

	switch {
	case m.IsRunning(ctx):
		if len(missing) > 0 || d.cluster == "" {
			err = fmt.Errorf("the service runs with other settings, and nothing is changed. " +
				"Stop it with systemctl stop modmirror, and run this command again; its modules stay")
		}
	case d.cluster != "":
		err = m.checkJoin(ctx, d, others)
	case self != d.config.Cluster.Join[0]:
		err = fmt.Errorf("%s has no cluster yet, and nothing is changed. Run this command on %s first, "+
			"and copy the directory from there", d.path, hostOf(d.config.Cluster.Join[0]))
	default:
		done.First = true
		done.Policy, err = m.found(ctx, d, others)
	}
	if err != nil {
		return nil, err
	}
	done.Cluster = d.cluster
	if done.GOSUMDB, err = d.verifiers(); err != nil {
		return nil, err
	}
	if err := m.writeFiles(d, missing); err != nil {
		return nil, err
	}
	for _, name := range missing {
		done.Files = append(done.Files, etc+name)
	}
	err = m.Start(ctx)
	if err != nil && done.First { // a second run no longer knows that it is on the first machine
		err = fmt.Errorf("%w\nThe cluster exists, and %s now belongs to it: keep a copy in a safe place. "+
			"Mend the cause, and run this command again. Then copy the directory to any other machines", err, d.path)
	}
	return done, err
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
	if err := checkHost(host); err != nil {
		return "", config.Errorf("--node: %v", err)
	}
	for _, address := range c.Join {
		if strings.EqualFold(hostOf(address), host) {
			return address, nil
		}
	}
	_, port, err := net.SplitHostPort(c.PeerAddress())
	return net.JoinHostPort(strings.ToLower(host), port), err
}

// nodeName returns the first label of self's host, or the whole host if that label is ambiguous.
func nodeName(self string, others []string) string {
	host := hostOf(self)
	label, _, _ := strings.Cut(host, ".")
	hasLabel := func(other string) bool { return strings.HasPrefix(hostOf(other)+".", label+".") }
	if net.ParseIP(host) != nil || slices.ContainsFunc(others, hasLabel) {
		return host
	}
	return label
}
