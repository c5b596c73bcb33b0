package dist

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"modmirror/cmd/internal/cli/help"
	"modmirror/cmd/internal/config"
)

const settingsHead = `# Settings of the modmirror service. Each key is a flag of "modmirror serve"; see man modmirror-serve.
# A line such as "#key: value" shows the default. To change it, remove the "#", edit the value, and run:
#
#   modmirror reload
#
# It names the changed settings that also need "systemctl restart modmirror".
#
# An upgrade does not change this file. The template of the installed version is
# share/modmirror/modmirror.yaml, below /usr or /usr/local.
`

// serviceOverrides customizes the settings file for the systemd service. It maps a flag's name to a
// value that replaces the default, a note to add to the flag's description, or both.
var serviceOverrides = map[string]struct{ value, note string }{
	"listen": {value: `":3000"`},
	"data-dir": {
		value: "/var/lib/modmirror",
		note:  "The systemd unit always uses this directory. To use another disk, mount it here.",
	},
	"drain-timeout": {
		value: "5m",
		note:  "For more than 5m, also raise TimeoutStopSec with: systemctl edit modmirror",
	},
	"cluster-token-file": {note: "The systemd unit always uses /etc/modmirror/cluster-token."},
	"join":               {note: "Example: [a.example.com:3001, b.example.com:3001, c.example.com:3001]"},
	"private":            {note: "docs/private-modules.md describes the entries."},
}

// Settings returns the settings file for a new installation, which lists the flags of "modmirror
// serve".
func Settings(serve *pflag.FlagSet) string {
	var b strings.Builder
	b.WriteString(settingsHead)
	for _, s := range config.Sections(serve) {
		title := "\n### " + s.Title + "\n"
		for _, f := range s.Flags {
			if f.Name == "config" {
				continue
			}

			value, text := help.Describe(f)
			if strings.Contains(value, "|") {
				text = value + ": " + text
			}

			override := serviceOverrides[f.Name]
			b.WriteString(title + "\n" + comment(text) + comment(override.note))
			title = ""
			if override.value != "" {
				fmt.Fprintf(&b, "%s: %s\n", f.Name, override.value)
			} else {
				fmt.Fprintf(&b, "#%s: %s\n", f.Name, yamlDefault(f))
			}
		}
	}
	return b.String()
}

var plainScalar = regexp.MustCompile(`^\w[\w.%]*$`)

func yamlDefault(f *pflag.Flag) string {
	value := help.Default(f)
	if _, isList := f.Value.(pflag.SliceValue); isList {
		return "[" + value + "]"
	}
	if _, isStructured := f.Value.(interface{ SetNode(*yaml.Node) error }); isStructured {
		return "[]"
	}

	if plainScalar.MatchString(value) {
		return value
	}
	return strconv.Quote(value)
}

// comment wraps text into YAML comment lines.
func comment(text string) string {
	var lines, line string
	for word := range strings.FieldsSeq(text) {
		if line != "" && len(line)+len(word)+2 > help.Width {
			lines += "#" + line + "\n"
			line = ""
		}
		line += " " + word
	}

	if line == "" {
		return ""
	}
	return lines + "#" + line + "\n"
}
