package policy

import (
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"

	"modmirror/mirror/artifact/names"
	"modmirror/mirror/guard/advisory"
)

// ForSite converts a stored policy into the text that a central mirror (the centre) sends to a
// mirror that follows its rules (a site). It makes these changes:
//
//   - Patterns that the site may not see are removed, as are rules and waivers that are left
//     without a pattern.
//   - Hold rules are removed. The centre checks the age of versions itself, and does not send
//     those that are too new.
//   - Feed URLs are replaced by their [advisory.SignedSource], because they may contain secrets.
//   - Comments are removed, because they may contain confidential information.
func ForSite(text string, isVisible func(names.Pattern) bool) (string, error) {
	// Parsing first also rejects YAML aliases that would make bareCopy use too much memory.
	if _, err := ParseStored(text); err != nil {
		return "", err
	}
	doc, err := parseDocument(text)
	if err != nil {
		return "", err
	}

	root := bareCopy(doc.Content[0])
	for _, key := range []string{"rules", "waivers"} {
		if list := valueOf(root, key); list != nil {
			list.Content = slices.DeleteFunc(list.Content, func(rule *yaml.Node) bool {
				kind := waiverKind
				if key == "rules" {
					kind, _ = findKind(rule) // ParseStored has found it too
				}
				return !adaptForSite(rule, kind, isVisible)
			})
		}
	}

	text, err = format(root)
	if err == nil {
		_, err = ParseStored(text)
	}
	if err != nil {
		return "", fmt.Errorf("the policy for other sites: %w", err)
	}
	return text, nil
}

// bareCopy returns a copy of n without comments and anchors, in which aliases are expanded.
func bareCopy(n *yaml.Node) *yaml.Node {
	n = resolveAlias(n)
	c := &yaml.Node{Kind: n.Kind, Style: n.Style, Tag: n.Tag, Value: n.Value}
	for _, child := range n.Content {
		c.Content = append(c.Content, bareCopy(child))
	}
	return c
}

// valueOf returns the value of a key in a mapping, or nil.
func valueOf(mapping *yaml.Node, key string) *yaml.Node {
	for i := 0; i+1 < len(mapping.Content); i += 2 {
		if respell(mapping.Content[i].Value) == key {
			return mapping.Content[i+1]
		}
	}
	return nil
}

// adaptForSite rewrites a rule or waiver in place for another site, and reports whether it should
// be sent at all.
func adaptForSite(rule *yaml.Node, kind ruleKind, isVisible func(names.Pattern) bool) bool {
	if kind.staysAtCentre {
		return false
	}

	if except := valueOf(rule, "except"); except != nil {
		keepPatterns(except, isVisible)
	}
	if feed := valueOf(rule, kindAdvisories); feed != nil {
		source := new(nodeDecoder).text(feed, maxValue)
		*feed = scalar(advisory.SignedSource(source))
	}

	return kind.coversAll || keepPatterns(valueOf(rule, kind.name), isVisible) > 0
}

// keepPatterns filters the patterns in n using the keep function, and returns how many remain.
func keepPatterns(n *yaml.Node, keep func(names.Pattern) bool) int {
	all := (&nodeDecoder{stored: true}).patterns(n, "")
	list := yaml.Node{Kind: yaml.SequenceNode, Style: yaml.FlowStyle}
	for _, p := range all {
		if keep(p) {
			item := scalar(p.String())
			list.Content = append(list.Content, &item)
		}
	}

	if len(list.Content) < len(all) {
		*n = list
	}
	return len(list.Content)
}

func scalar(text string) yaml.Node {
	return yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Style: yaml.DoubleQuotedStyle, Value: text}
}
