package setup

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/printable"
)

// Difference describes how a file on the machine differs from the one in the setup directory. It
// contains no secret.
type Difference struct {
	File string `json:"file"` // on the machine
	// Lines has the settings that differ: "- " begins the machine's, and "+ " the directory's.
	// It is empty for a secret.
	Lines []string `json:"lines,omitempty"`
}

// Details returns the text that follows a sentence about the file.
func (d Difference) Details() string {
	if len(d.Lines) == 0 {
		return "."
	}
	return ":\n  " + strings.Join(d.Lines, "\n  ")
}

// differenceError stops an installation without --replace. Install cannot know which side is right.
func differenceError(d *directory, differences []Difference) error {
	var text strings.Builder
	for _, difference := range differences {
		fmt.Fprintf(&text, "%s exists and differs from the file in %s%s\n", difference.File, d.path, difference.Details())
	}

	fmt.Fprintf(&text, "Nothing was changed, because %s may be outdated. If the machine (-) is right, "+
		"make the same change in the directory. If the directory (+) is right, add --replace", d.path)
	return errors.New(text.String())
}

// settingDifferences returns the lines of a [Difference] between two settings files. Of a list, it
// shows only the items that one side lacks.
func settingDifferences(have, want settingValues) (lines []string) {
	both := maps.Clone(have)
	maps.Copy(both, want)

	for _, key := range both.keys() {
		if isSameValue(have[key], want[key]) {
			continue
		}

		removed, added := itemsNotIn(have[key], want[key]), itemsNotIn(want[key], have[key])
		if len(removed)+len(added) == 0 { // only the order or the form differs
			removed, added = []*yaml.Node{have[key]}, []*yaml.Node{want[key]}
		}
		for _, item := range removed {
			lines = append(lines, "- "+key+": "+redacted(key, item))
		}
		for _, item := range added {
			lines = append(lines, "+ "+key+": "+redacted(key, item))
		}
	}
	return lines
}

// itemsOf returns the items of a list. Any other value counts as one item.
func itemsOf(value *yaml.Node) []*yaml.Node {
	switch {
	case value == nil:
		return nil
	case value.Kind == yaml.SequenceNode:
		return value.Content
	}
	return []*yaml.Node{value}
}

// itemsNotIn returns the items of value that other lacks.
func itemsNotIn(value, other *yaml.Node) []*yaml.Node {
	return slices.DeleteFunc(slices.Clone(itemsOf(value)), func(item *yaml.Node) bool {
		return slices.ContainsFunc(itemsOf(other), func(n *yaml.Node) bool { return isSameValue(item, n) })
	})
}

// redacted returns a value in one line, without the credentials in its URLs.
func redacted(key string, value *yaml.Node) string {
	var parts []string
	switch {
	case value == nil:
		return "(not set)"
	case value.Kind == yaml.SequenceNode:
		for _, item := range value.Content {
			parts = append(parts, redacted(key, item))
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case value.Kind == yaml.MappingNode:
		for pair := range slices.Chunk(value.Content, 2) {
			parts = append(parts, printable.Line(pair[0].Value)+": "+redacted(pair[0].Value, pair[1]))
		}
		return "{" + strings.Join(parts, ", ") + "}"
	}

	text := config.HideCredentials(config.Redact(key, value.Value))
	if text == "" || strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return strconv.Quote(text)
	}
	return text
}

// unitDifferences returns the lines of a [Difference] between two systemd units. They name only the
// directives, because a command or a variable can have a secret in any form.
func unitDifferences(have, want string) (lines []string) {
	old, next := directivesOf(have), directivesOf(want)
	both := maps.Clone(old)
	maps.Copy(both, next)

	for _, name := range slices.Sorted(maps.Keys(both)) {
		if !slices.Equal(old[name], next[name]) {
			lines = append(lines, printable.Line(name)+" differs")
		}
	}
	return lines
}

// directivesOf returns the values in a systemd unit, by names such as "[Timer] OnCalendar".
func directivesOf(unit string) map[string][]string {
	directives := map[string][]string{}
	var section, continued string
	for line := range strings.Lines(unit) {
		line = strings.TrimSpace(line)
		if strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") {
			continue
		}
		if start, ok := strings.CutSuffix(line, `\`); ok {
			continued += start + " "
			continue
		}
		line, continued = continued+line, ""

		if name, value, ok := strings.Cut(line, "="); ok {
			name = section + " " + strings.TrimSpace(name)
			directives[name] = append(directives[name], strings.TrimSpace(value))
		} else if strings.HasPrefix(line, "[") {
			section = line
		}
	}
	return directives
}
