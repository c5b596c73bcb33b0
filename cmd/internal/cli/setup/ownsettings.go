package setup

import (
	"cmp"
	"fmt"
	"maps"
	"strings"

	"go.yaml.in/yaml/v3"

	"modmirror/cmd/internal/config"
)

// An installed settings file has the text of the setup directory, and then the machine's own
// settings, which every installation keeps:
//
//	# This machine, from "modmirror install".
//	node-id: "a"
//	advertise: "a.example.com:3001"
//	zone: "dc1"
//	role: "replica"
//	leader-priority: 10

const ownHeading = "\n# This machine, from \"modmirror install\".\n"

// firstOwnLines finds the machine's own settings in a file from which a tool has stripped comments.
var firstOwnLines = config.LazyRegexp(`(?m)^node-id:.*\n+advertise:`)

// installedSettings is the settings file on the machine. It may be missing or invalid.
type installedSettings struct {
	values  settingValues // of the whole file; if that is no YAML, only of own
	own     string        // the text below ownHeading
	join    []string
	isValid bool
}

func (m *Machine) readSettings() (s installedSettings) {
	text, _ := readText(m.path(settingsName)) // plan reports a file that it cannot read
	if _, own, ok := strings.CutLast(text, ownHeading); ok {
		s.own = own
	} else if at := firstOwnLines().FindStringIndex(text); at != nil {
		s.own = text[at[0]:]
	}

	s.values = valuesOf(text)
	if len(s.values) == 0 {
		s.values = valuesOf(s.own)
	}

	c, err := parseSettings(settingsName, text)
	s.join, s.isValid = c.Cluster.Join, err == nil
	return s
}

// ownSettings returns the lines below ownHeading that the machine is to have.
//
// A key that the setup directory sets is not the machine's own. If the two values differ, neither
// wins: a machine that silently ignored a new "private" list would leak the names in it.
func (m *Machine) ownSettings(d *directory, installed installedSettings, self identity, opts Options) (string, error) {
	shared := valuesOf(d.files[settingsName])
	rest := withSetting(withSetting(withoutEnd(installed.own), "node-id", ""), "advertise", "")

	for key, value := range opts.settings() {
		if shared[key] != nil && value != shared.plain(key) {
			return "", config.Errorf("--%s: %s gives all machines the %[1]s %[3]s; remove it there",
				key, d.file(settingsName), shared.plain(key))
		}
		rest = withSetting(rest, key, "")
	}
	if shared["zone"] == nil {
		rest = withSetting(rest, "zone", "")
	}

	own := valuesOf(rest)
	for _, key := range own.keys() {
		if shared[key] == nil {
			continue
		}
		if !isSameValue(own[key], shared[key]) {
			return "", fmt.Errorf("%s sets %s, and this machine has another value of its own, so nothing was changed. "+
				"Delete it from the directory, or from the end of %s", d.file(settingsName), key, m.path(settingsName))
		}
		rest = withSetting(rest, key, "")
	}

	text := fmt.Sprintf("node-id: %q\nadvertise: %q\n", self.name, self.address)
	// A zone describes the machine wherever the operator has written it, also above ownHeading.
	if zone := cmp.Or(opts.Zone, installed.values.plain("zone")); zone != "" && shared["zone"] == nil {
		text += fmt.Sprintf("zone: %q\n", zone)
	}
	if opts.Role != "" && shared["role"] == nil {
		text += fmt.Sprintf("role: %q\n", opts.Role)
	}
	return text + rest, nil
}

// settings returns the machine's own settings that the operator has given as flags, by their keys.
func (o Options) settings() map[string]string {
	all := map[string]string{"zone": o.Zone, "role": o.Role}
	maps.DeleteFunc(all, func(_, value string) bool { return value == "" })
	return all
}

// checkLayout returns an error if the directory's settings have a form of YAML to which the machine's
// own settings cannot be appended.
func (d *directory) checkLayout() error {
	text := withoutEnd(d.files[settingsName])
	if valuesOf(text + ownHeading + "node-id: a\n")["node-id"] != nil {
		return nil
	}

	cause := "all of its lines are indented"
	var doc yaml.Node
	if yaml.Unmarshal([]byte(text), &doc) == nil && doc.Content[0].Style&yaml.FlowStyle != 0 {
		cause = "it is JSON, or YAML in braces"
	}
	return config.Errorf("%s: modmirror install cannot add a machine's own settings to this file, because %s. "+
		"Write each setting as name: value, from the start of a line", d.file(settingsName), cause)
}
