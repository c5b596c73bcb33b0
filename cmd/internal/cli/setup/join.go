package setup

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"modmirror/mirror/base/disk"
)

// A node with an empty disk finds its cluster through the "join" setting. Install adds every
// machine that it learns about to that list, so that any machine, even the first, can be replaced
// later.

// withJoin replaces the "join" list in the text of a settings file, preserving all other settings
// and their comments. If there is no top-level "join" key, it returns the text unchanged.
func withJoin(text string, addresses []string) string {
	var doc yaml.Node
	if yaml.Unmarshal([]byte(text), &doc) != nil || len(doc.Content) == 0 {
		return text
	}

	lines := slices.Collect(strings.Lines(text))
	top := doc.Content[0].Content // keys and values, alternating
	joinKey := slices.IndexFunc(top, func(n *yaml.Node) bool { return n.Value == "join" && n.Column == 1 })
	// YAML recognizes line breaks other than \n, so its line numbers can exceed len(lines).
	if joinKey < 0 || top[len(top)-1].Line > len(lines) {
		return text
	}

	// Find the line where the "join" list ends. Any comments after it belong to the next setting
	// and must be kept.
	end := len(lines)
	if nextKey := joinKey + 2; nextKey < len(top) {
		end = top[nextKey].Line - 1
	}
	for end > top[joinKey].Line && isBlank(lines[end-1]) {
		end--
	}

	list := "join:\n"
	for _, address := range addresses {
		list += "  - " + address + "\n"
	}
	return strings.Join(slices.Replace(lines, top[joinKey].Line-1, end, list), "")
}

// isBlank reports whether a line of YAML is empty or contains only a comment.
func isBlank(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#'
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
		d.files[settingsName] = withJoin(d.files[settingsName], *join)
	}
}

// dropUnconfirmed removes the addresses that came only from the --join flag, since they may contain
// typos.
func (d *directory) dropUnconfirmed() {
	if join := &d.config.Cluster.Join; len(*join) > d.joinFlagStart {
		*join = (*join)[:d.joinFlagStart]
		d.files[settingsName] = withJoin(d.files[settingsName], *join)
	}
}

// addedHosts returns the hosts that this run of "modmirror install" has added to the "join"
// setting, beyond those that the setup directory already listed.
func (d *directory) addedHosts() (hosts []string) {
	for _, address := range d.config.Cluster.Join[d.joinFileEnd:] {
		hosts = append(hosts, hostOf(address))
	}
	return hosts
}

// onlyAddsMachines reports whether the new settings differ from the installed ones only by
// additional entries in "join".
func (d *directory) onlyAddsMachines(installed string) bool {
	c, err := parseSettings(settingsName, installed)
	isDropped := func(address string) bool { return !slices.Contains(d.config.Cluster.Join, address) }

	return err == nil && !slices.ContainsFunc(c.Cluster.Join, isDropped) &&
		withJoin(installed, nil) == withJoin(d.files[settingsName], nil)
}

// installJoin rewrites the installed settings file if its "join" list is out of date. The caller
// must have checked that nothing else differs.
func (m *Machine) installJoin(d *directory) error {
	contents, err := readText(m.path(settingsName))
	if err != nil || contents == d.files[settingsName] {
		return err
	}
	return m.writeFiles(d, []string{settingsName})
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
