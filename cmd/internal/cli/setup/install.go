package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path"
	"slices"
	"strings"

	"modmirror/cmd/internal/config"
	"modmirror/replicate/peer"
)

// This file implements "modmirror install". Its input is a setup directory written by "modmirror
// init", whose "join" setting lists the machines of the cluster. Install works out which of them it
// is running on, and checks that none of the operator's files would be overwritten. On the first
// machine it creates the cluster. It then copies the files into /etc, starts the service, and adds
// any cluster members that are missing from "join".

// Machine is the machine on which a node is installed. [ThisMachine] returns the real one.
type Machine struct {
	*config.Account // the account that the service runs as

	Etc, Units, DataDir string
	// Template is the modmirror.yaml that ships with the package. Install may replace that file as
	// long as it is unedited.
	Template string
	Actor    string // the operator's name, for the audit log

	IsRunning func(context.Context) bool
	Start     func(context.Context) error                    // enables the service, and waits until it serves
	Answers   func(ctx context.Context, address string) bool // reports whether a port is open

	StartTimers func(ctx context.Context, names []string) error
	Ask         func(context.Context) (Cluster, error) // queries the running node about its cluster
}

// Cluster describes a running cluster.
type Cluster struct {
	Addresses []string // internal addresses of the members
	Policy    string   // text of the current policy
}

// Installed is the result of [Machine.Install].
type Installed struct {
	Node    string `json:"node"`
	Cluster string `json:"cluster"` // the cluster id recorded in the setup directory
	// First is true if this installation wrote the cluster id to the setup directory.
	First bool `json:"first"`
	// Policy is true if this installation committed the cluster's initial policy.
	Policy  bool     `json:"policy"`
	GOSUMDB []string `json:"gosumdb,omitempty"` // one value for each signing key
	Files   []string `json:"files"`             // the files that this run has written
	Others  []string `json:"others,omitempty"`  // the cluster's other machines

	// Added lists the machines that this installation added to the setup directory's "join"
	// setting.
	Added    []string `json:"added,omitempty"`
	Timers   []string `json:"timers,omitempty"` // the enabled systemd timers
	Warnings []string `json:"warnings,omitempty"`
}

// Install installs the setup directory dir and starts the node. If a step fails after the node has
// started, Install returns both a result and an error.
//
// The host argument is this machine's name, which need not be listed in "join" yet. If it is empty,
// Install looks for one of the machine's addresses in "join". The optional members are other
// cluster machines that may be missing from that list.
func (m *Machine) Install(ctx context.Context, dir, host string, members ...string) (*Installed, error) {
	d, err := readDirectory(dir)
	if err != nil {
		return nil, err
	}
	done := &Installed{Files: []string{}, Timers: d.timers}
	done.Warnings = append(d.backupWarnings(ctx, m.DataDir), d.config.warnings...)

	self, others, err := m.identify(ctx, d, host, members, done)
	if err != nil {
		return nil, err
	}
	missing, err := m.missingFiles(d)
	if err := cmp.Or(err, m.checkOtherFiles(ctx, d)); err != nil {
		return nil, err
	}

	isRunning := m.IsRunning(ctx)
	switch {
	case isRunning:
		if slices.ContainsFunc(missing, func(name string) bool { return !isUnit(name) }) || d.cluster == "" {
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
		done.Policy, err = m.createCluster(ctx, d, others)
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
		done.Files = append(done.Files, m.path(name))
	}

	if !isRunning {
		if err := m.installJoin(d); err != nil {
			return nil, err
		}
	}
	if err := m.start(ctx, d, done.First); err != nil {
		return nil, err
	}
	return done, m.compareWithCluster(ctx, d, done)
}

// identify returns the internal addresses of this machine and of the other nodes. It also adds
// these addresses and this node's name to the settings in d.
func (m *Machine) identify(ctx context.Context, d *directory, host string, members []string,
	done *Installed) (self string, others []string, err error) {
	// The error can be ignored here, because missingFiles reports any problem with this file.
	text, _ := readText(m.path(settingsName))
	installed, _ := parseSettings(settingsName, text)

	self, err = d.findAddress(ctx, host)
	if err != nil {
		return "", nil, err
	}
	d.addMachines(self)
	// If this node was installed before, keep the machines that it already knows. The setup
	// directory may be an outdated copy.
	if installed.Cluster.Advertise == self {
		d.addMachines(installed.Cluster.Join...)
	}

	d.known = len(d.config.Cluster.Join)
	for _, member := range members {
		address, err := d.addressOf(member)
		if err != nil {
			return "", nil, config.Errorf("--join: %v", err)
		}
		d.addMachines(address)
	}

	others = slices.DeleteFunc(slices.Clone(d.config.Cluster.Join), func(s string) bool { return s == self })
	for _, other := range others {
		done.Others = append(done.Others, hostOf(other))
	}

	done.Node = nodeName(self, others)
	// Keep the name of an installed node. nodeName would choose a different one after a machine
	// with a similar host name has joined.
	if installed.Cluster.Advertise == self {
		done.Node = cmp.Or(installed.Cluster.NodeName, done.Node)
	}
	d.files[settingsName] += fmt.Sprintf("\n# This machine, from \"modmirror install\".\nnode-id: %q\nadvertise: %q\n",
		done.Node, self)
	_, err = parseSettings(d.file(settingsName), d.files[settingsName])
	return self, others, err
}

// checkOtherFiles verifies that configured files outside /etc/modmirror exist and are readable by
// the service.
func (m *Machine) checkOtherFiles(ctx context.Context, d *directory) error {
	for _, file := range d.config.Files() {
		// Install or systemd creates these files before the node starts.
		if strings.HasPrefix(file, etc) || strings.HasPrefix(file, "/run/credentials/") {
			continue
		}

		_, err := os.Stat(file)
		if closed := m.Unreadable(ctx, file); len(closed) > 0 {
			err = errors.New(closed[0].Problem)
		}
		if err != nil {
			return config.Errorf("%v, so nothing is changed. Put the file into %s, and write %s in %s",
				err, d.path, etc+path.Base(file), settingsName)
		}
	}
	return nil
}

// start starts the node and the timers.
func (m *Machine) start(ctx context.Context, d *directory, isFirst bool) error {
	err := m.Start(ctx)
	// Start the timers even after an error, because a slow node may still join the cluster later.
	if len(d.timers) > 0 {
		err = cmp.Or(err, m.StartTimers(ctx, d.timers))
	}

	// Give the instructions for the first machine now. A second run will find the cluster already
	// created, and will not print them.
	if err != nil && isFirst {
		err = fmt.Errorf("%w\nThe cluster exists, and %s now belongs to it: keep a copy in a safe place. "+
			"Mend the cause, and run this command again. Then copy the directory to any other machines", err, d.path)
	}
	return err
}

// compareWithCluster adds the members of the running cluster to "join", and warns if the cluster's
// policy differs from the one in the setup directory. It does not apply that policy, because an
// outdated copy of the directory would undo later changes.
func (m *Machine) compareWithCluster(ctx context.Context, d *directory, done *Installed) error {
	cluster, err := m.Ask(ctx)
	if err != nil {
		return fmt.Errorf("the node runs, but its members and policy are not compared with %s; "+
			"run this command again: %w", d.path, err)
	}

	if d.policy != nil && strings.ReplaceAll(cluster.Policy, "\r\n", "\n") != d.policy.Text {
		done.Warnings = append(done.Warnings, fmt.Sprintf("%s is not applied, and differs from the policy in force. "+
			"Compare it with modmirror policy show. If the file is right, run: modmirror policy apply %[1]s",
			Quote(d.file(policyName))))
	}

	d.dropUnconfirmed()
	d.addMachines(cluster.Addresses...)
	if err := d.saveJoin(); err != nil { // the directory may be read-only
		done.Warnings = append(done.Warnings, err.Error())
	} else {
		done.Added = d.added()
	}
	return m.installJoin(d)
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
	host = strings.TrimSuffix(strings.ToLower(config.Unquote(host)), ":"+port)
	if err := cmp.Or(err, checkHost(host)); err != nil {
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
