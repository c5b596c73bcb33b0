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

// Machine is the machine on which a node is installed. [ThisMachine] returns the real one.
type Machine struct {
	*config.Account // the user of the service

	Etc, Units, DataDir string
	Template            string // the package's modmirror.yaml, which Install may replace
	Actor               string // the operator, for the audit

	IsRunning func(context.Context) bool
	Start     func(context.Context) error                    // enables the service, and waits until it serves
	Answers   func(ctx context.Context, address string) bool // reports whether a port is open

	StartTimers func(ctx context.Context, names []string) error
	Ask         func(context.Context) (Cluster, error) // asks the running node
}

// Cluster describes a running cluster.
type Cluster struct {
	Addresses []string // internal addresses of the members
	Policy    string   // text of the current policy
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

	Added    []string `json:"added,omitempty"`  // the machines that this run has added to "join" in the directory
	Timers   []string `json:"timers,omitempty"` // the systemd timers that run
	Warnings []string `json:"warnings,omitempty"`
}

// Install installs the setup directory dir, and starts the node. host is the machine's name in
// "join", or that of a further machine. If it is "", Install finds it by the machine's addresses.
// members are further machines of the cluster, which "join" may lack. If the node runs and a later
// step fails, Install returns both a result and an error.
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

// identify returns the addresses of this machine and of the others. It adds them to the settings of
// d, with the name of this node.
func (m *Machine) identify(ctx context.Context, d *directory, host string, members []string,
	done *Installed) (self string, others []string, err error) {
	text, _ := readText(m.path(settingsName)) // missingFiles reports a problem with this file
	installed, _ := parseSettings(settingsName, text)

	self, err = d.findAddress(ctx, host)
	if err != nil {
		return "", nil, err
	}
	d.addMachines(self)
	if installed.Cluster.Advertise == self { // the directory may be an old copy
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
	if installed.Cluster.Advertise == self { // a node keeps its name when a machine with a similar one joins
		done.Node = cmp.Or(installed.Cluster.NodeName, done.Node)
	}
	d.files[settingsName] += fmt.Sprintf("\n# This machine, from \"modmirror install\".\nnode-id: %q\nadvertise: %q\n",
		done.Node, self)
	_, err = parseSettings(d.file(settingsName), d.files[settingsName])
	return self, others, err
}

// checkOtherFiles checks the files that the settings name outside /etc/modmirror.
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
	if len(d.timers) > 0 { // also after an error, because a slow node may still join by itself
		err = cmp.Or(err, m.StartTimers(ctx, d.timers))
	}

	if err != nil && isFirst { // a second run no longer knows that it is on the first machine
		err = fmt.Errorf("%w\nThe cluster exists, and %s now belongs to it: keep a copy in a safe place. "+
			"Mend the cause, and run this command again. Then copy the directory to any other machines", err, d.path)
	}
	return err
}

// compareWithCluster adds the members of the running cluster to "join", and warns if its policy is
// not that of d. It applies no policy, because an old copy of the directory would undo later rules.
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

// addressOf returns the address of a machine's internal port. For a machine in "join", the name of
// its node is enough.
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
