package markdown

import (
	"regexp"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"
)

const maxFrontMatter = 16 << 10 // longer front matter is read as Markdown

var frontMatter = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?s)^---[ \t]*\n(.*?\n)(?:---|\.\.\.)[ \t]*(?:\n|$)`)
})

// cutFrontMatter returns the YAML front matter of a text as an HTML table, and the rest of the text.
// Anything but a YAML mapping between the two "---" lines is Markdown, and stays in the text.
func cutFrontMatter(text string) (table, rest string) {
	m := frontMatter().FindStringSubmatch(text[:min(len(text), maxFrontMatter)])
	if m == nil {
		return "", text
	}

	var document yaml.Node // unlike a map, a node keeps the order and expands no aliases
	if err := yaml.Unmarshal([]byte(m[1]), &document); err != nil {
		return "", text
	}
	if len(document.Content) == 0 || document.Content[0].Kind != yaml.MappingNode {
		return "", text
	}

	var b strings.Builder
	writeYAML(&b, document.Content[0])
	return b.String(), text[len(m[0]):]
}

// writeYAML writes a mapping as a table with a row for each key, and a sequence as a list.
func writeYAML(b *strings.Builder, n *yaml.Node) {
	switch n.Kind {
	case yaml.MappingNode:
		b.WriteString("<table>")
		for i := 0; i+1 < len(n.Content); i += 2 {
			b.WriteString("<tr><th>")
			writeYAML(b, n.Content[i])
			b.WriteString("</th><td>")
			writeYAML(b, n.Content[i+1])
			b.WriteString("</td></tr>")
		}
		b.WriteString("</table>")
	case yaml.SequenceNode:
		b.WriteString("<ul>")
		for _, item := range n.Content {
			b.WriteString("<li>")
			writeYAML(b, item)
			b.WriteString("</li>")
		}
		b.WriteString("</ul>")
	case yaml.AliasNode:
		b.WriteString("*" + escape(n.Value))
	default:
		b.WriteString(escape(n.Value))
	}
}
