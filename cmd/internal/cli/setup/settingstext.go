package setup

import (
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"modmirror/cmd/internal/config"
)

// settingValues has the values of a settings file, by their keys.
type settingValues map[string]*yaml.Node

// valuesOf returns the values in the text of a settings file, or none if that is no YAML mapping.
func valuesOf(text string) settingValues { return byKey(topLevel(text)) }

// byKey indexes the content of a YAML mapping.
func byKey(content []*yaml.Node) settingValues {
	values := settingValues{}
	for pair := range slices.Chunk(content, 2) {
		values[pair[0].Value] = pair[1]
	}
	return values
}

// topLevel returns the keys and values of a YAML mapping, alternating.
func topLevel(text string) []*yaml.Node {
	var doc yaml.Node
	if yaml.Unmarshal([]byte(text), &doc) != nil || len(doc.Content) == 0 || doc.Content[0].Kind != yaml.MappingNode {
		return nil
	}
	return doc.Content[0].Content
}

// plain returns the value of a setting that is no list, or "".
func (v settingValues) plain(key string) string {
	if v[key] == nil {
		return ""
	}
	return v[key].Value
}

func (v settingValues) keys() []string { return slices.Sorted(maps.Keys(v)) }

// isSameValue reports whether two values differ at most in comments, quotes, layout and the order
// of keys. A missing value is nil.
func isSameValue(a, b *yaml.Node) bool {
	switch {
	case a == nil || b == nil:
		return a == b
	case a.Kind != b.Kind || a.Value != b.Value:
		return false
	case a.Kind != yaml.MappingNode:
		return slices.EqualFunc(a.Content, b.Content, isSameValue)
	}
	return maps.EqualFunc(byKey(a.Content), byKey(b.Content), isSameValue)
}

// withSetting replaces the lines of one setting in the text of a settings file, preserving all
// other settings and their comments. If there is no such top-level key, the text stays unchanged.
func withSetting(text, key, replacement string) string {
	lines := slices.Collect(strings.Lines(text))
	top := topLevel(text)
	at := slices.IndexFunc(top, func(n *yaml.Node) bool { return n.Value == key && n.Column == 1 })
	// YAML recognizes line breaks other than \n, so its line numbers can exceed len(lines).
	if at < 0 || top[len(top)-1].Line > len(lines) {
		return text
	}

	// Any comments after the value belong to the next setting and must be kept.
	end := len(lines)
	if nextKey := at + 2; nextKey < len(top) {
		end = top[nextKey].Line - 1
	}
	for end > top[at].Line && isBlank(lines[end-1]) {
		end--
	}
	return strings.Join(slices.Replace(lines, top[at].Line-1, end, replacement), "")
}

// documentEnd matches the line "...", with which a YAML document may end.
var documentEnd = config.LazyRegexp(`(?m)^\.\.\.([ \t].*)?(\n|\z)`)

// withoutEnd returns the text of a settings file in a form to which more settings can be appended.
func withoutEnd(text string) string { return documentEnd().ReplaceAllString(text, "") }

// isBlank reports whether a line of YAML is empty, or contains only a comment or the document's end.
func isBlank(line string) bool {
	line = withoutEnd(line)
	line = strings.TrimSpace(line)
	return line == "" || line[0] == '#'
}
