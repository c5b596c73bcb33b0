package setup

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"modmirror/mirror/base/disk"
)

// A node with an empty disk finds its cluster through "join". Install adds each machine that it
// learns of, so that any of them can be replaced later, also the first.

// withJoin returns the text of settings with another list of machines. The other settings keep
// their lines and comments. A text without a line that begins with "join" stays as it is.
func withJoin(text string, addresses []string) string {
	var doc yaml.Node
	if yaml.Unmarshal([]byte(text), &doc) != nil || len(doc.Content) == 0 {
		return text
	}

	lines := slices.Collect(strings.Lines(text))
	top := doc.Content[0].Content // keys and values, alternating
	at := slices.IndexFunc(top, func(n *yaml.Node) bool { return n.Value == "join" && n.Column == 1 })
	if at < 0 || top[len(top)-1].Line > len(lines) { // YAML also counts other line breaks than \n
		return text
	}

	// Keep the comments above the next setting.
	end := len(lines)
	if at+2 < len(top) {
		end = top[at+2].Line - 1
	}
	for end > top[at].Line && isBlank(lines[end-1]) {
		end--
	}

	list := "join:\n"
	for _, address := range addresses {
		list += "  - " + address + "\n"
	}
	return strings.Join(slices.Replace(lines, top[at].Line-1, end, list), "")
}

// isBlank reports whether a line of YAML has at most a comment.
func isBlank(line string) bool {
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#'
}

// addMachines adds the addresses that "join" lacks. It writes no file.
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

// dropUnconfirmed removes the machines that only --join has named, because they may be mistyped.
func (d *directory) dropUnconfirmed() {
	if join := &d.config.Cluster.Join; len(*join) > d.known {
		*join = (*join)[:d.known]
		d.files[settingsName] = withJoin(d.files[settingsName], *join)
	}
}

// added returns the hosts that this run has added to "join".
func (d *directory) added() (hosts []string) {
	for _, address := range d.config.Cluster.Join[d.listed:] {
		hosts = append(hosts, hostOf(address))
	}
	return hosts
}

// onlyAddsMachines reports whether the settings of d are the installed ones with more machines.
func (d *directory) onlyAddsMachines(installed string) bool {
	c, err := parseSettings(settingsName, installed)
	isDropped := func(address string) bool { return !slices.Contains(d.config.Cluster.Join, address) }

	return err == nil && !slices.ContainsFunc(c.Cluster.Join, isDropped) &&
		withJoin(installed, nil) == withJoin(d.files[settingsName], nil)
}

// installJoin updates the installed settings, which differ from those of d at most in "join".
func (m *Machine) installJoin(d *directory) error {
	have, err := readText(m.path(settingsName))
	if err != nil || have == d.files[settingsName] {
		return err
	}
	return m.writeFiles(d, []string{settingsName})
}

// saveJoin writes the added machines to the setup directory.
func (d *directory) saveJoin() error {
	if len(d.added()) == 0 {
		return nil
	}

	file := d.file(settingsName)
	text, err := readText(file)
	if err == nil {
		err = errors.Join(disk.Replace(file, []byte(withJoin(text, d.config.Cluster.Join))), disk.GiveTree(d.path))
	}
	if err != nil {
		return fmt.Errorf("add %s to join in your copy of %s: %w", strings.Join(d.added(), ", "), settingsName, err)
	}
	return nil
}
