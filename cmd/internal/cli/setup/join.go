package setup

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"modmirror/mirror/base/disk"
)

// A node with an empty disk finds its cluster through the "join" setting. Install adds every
// machine that it learns about to that list, so that any machine, even the first, can be replaced
// later.

// withJoin replaces the "join" list in the text of a settings file.
func withJoin(text string, addresses []string) string {
	list := "join:\n"
	for _, address := range addresses {
		list += "  - " + address + "\n"
	}
	return withSetting(text, "join", list)
}

// addMachines appends the addresses to the in-memory "join" list, skipping duplicates and invalid
// hosts.
func (d *directory) addMachines(addresses ...string) {
	join := &d.config.Cluster.Join
	for _, address := range addresses {
		isListed := slices.ContainsFunc(*join, func(s string) bool { return strings.EqualFold(s, address) })
		if isListed || checkHost(hostOf(address)) != nil {
			continue
		}

		*join = append(*join, address)
	}
}

// dropUnconfirmed removes the addresses that stay only if the cluster has such a member: those of
// the --join flag, which may contain typos, and with --replace those that only the machine lists.
func (d *directory) dropUnconfirmed() {
	join := &d.config.Cluster.Join
	*join = (*join)[:d.joinConfirmedEnd]
}

// addedHosts returns the hosts that this run of "modmirror install" has added to the "join"
// setting, beyond those that the setup directory already listed.
func (d *directory) addedHosts() (hosts []string) {
	for _, address := range d.config.Cluster.Join[d.joinFileEnd:] {
		hosts = append(hosts, hostOf(address))
	}
	return hosts
}

// installJoin updates "join" in the installed settings file, if that lists other machines.
func (m *Machine) installJoin(d *directory) error {
	text, err := readText(m.path(settingsName))
	if err != nil {
		return err
	}
	installed, err := parseSettings(m.path(settingsName), text)
	if err != nil {
		return err
	}

	join := d.config.Cluster.Join
	if slices.Equal(slices.Sorted(slices.Values(installed.Cluster.Join)), slices.Sorted(slices.Values(join))) {
		return nil
	}

	written, err := m.writeFiles([]file{{settingsName, withJoin(text, join)}})
	if err != nil {
		return err
	}
	written.discard()
	return nil
}

// saveJoin writes the in-memory "join" list back to the settings file in the setup directory, if
// machines have been added to the list.
func (d *directory) saveJoin() error {
	if len(d.addedHosts()) == 0 {
		return nil
	}

	file := d.file(settingsName)
	text, err := readText(file)
	if err == nil {
		err = errors.Join(disk.Replace(file, []byte(withJoin(text, d.config.Cluster.Join))), disk.ChownTree(d.path))
	}
	if err != nil {
		return fmt.Errorf("add %s to join in your copy of %s: %w", strings.Join(d.addedHosts(), ", "), settingsName, err)
	}
	return nil
}
