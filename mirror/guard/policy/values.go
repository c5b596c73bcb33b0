package policy

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/suggest"
)

// Maximum lengths of values, in bytes. The go command displays only the first 648 bytes of a
// refusal.
const (
	maxReason  = 1000
	maxContact = 100 // also limits the "owner" and "rule" of a waiver
	maxValue   = 8 << 10
)

// nodeDecoder decodes YAML nodes and records the first error. A nil node stands for an omitted key.
// The methods return default values for a nil node, and after an error.
type nodeDecoder struct {
	err error
	// bytesRead is the total size of the values decoded so far. It is used to limit the expansion
	// of YAML aliases.
	bytesRead int

	// stored is true when parsing a policy from the catalog. Such a policy was already validated,
	// so the stricter checks are skipped.
	stored bool
	// rewritten is true if [nodeDecoder.rewrite] has modified a YAML node, so the document must be
	// serialized again.
	rewritten bool
	warnings  []string // warnings about likely mistakes; see [Policy.Warnings]
}

func (v *nodeDecoder) fail(n *yaml.Node, format string, args ...any) {
	if v.err == nil {
		v.err = fmt.Errorf("line %d: %s", n.Line, fmt.Sprintf(format, args...))
	}
}

// warn records a warning about a value that is valid but probably a mistake. It does nothing if
// remark is empty.
func (v *nodeDecoder) warn(n *yaml.Node, remark string) {
	const maxWarnings = 20
	if remark != "" && !v.stored && len(v.warnings) < maxWarnings {
		v.warnings = append(v.warnings, fmt.Sprintf("line %d: %s", n.Line, remark))
	}
}

// expectKind reports whether n is present and of the given kind. It records an error for any other
// kind.
func (v *nodeDecoder) expectKind(n *yaml.Node, kind yaml.Kind, want string) bool {
	if n != nil && n.Kind != kind {
		v.fail(n, "expected %s", want)
	}
	return n != nil && v.err == nil
}

func resolveAlias(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// mapping returns the values of a YAML mapping by key. Only the given keys are allowed.
func (v *nodeDecoder) mapping(n *yaml.Node, keys []string) map[string]*yaml.Node {
	found := map[string]*yaml.Node{}
	for i := 0; v.expectKind(n, yaml.MappingNode, `"key: value"`) && i < len(n.Content); i += 2 {
		key, value := n.Content[i], resolveAlias(n.Content[i+1])
		name := respell(key.Value)
		switch {
		case !slices.Contains(keys, name):
			v.fail(key, "unknown key %.40q; the keys here are %s", key.Value, strings.Join(keys, ", "))
		case found[name] != nil:
			v.fail(key, "%s is set twice", key.Value)
		case value.Tag != "!!null":
			found[name] = value
		case key.Value != "waivers":
			v.fail(key, "%s has no value", key.Value)
		}
	}
	return found
}

func (v *nodeDecoder) require(n *yaml.Node, found map[string]*yaml.Node, keys ...string) {
	for _, key := range keys {
		if found[key] == nil {
			v.fail(n, "the key %s is missing", key)
		}
	}
}

func (v *nodeDecoder) list(n *yaml.Node) (items []*yaml.Node) {
	if v.expectKind(n, yaml.SequenceNode, `a list, with "- " before each item`) {
		for _, item := range n.Content {
			items = append(items, resolveAlias(item))
		}
	}
	return items
}

// text returns a scalar as a single line, which must be 1 to limit bytes long.
func (v *nodeDecoder) text(n *yaml.Node, limit int) string {
	if !v.expectKind(n, yaml.ScalarNode, "one value") {
		return ""
	}

	s := strings.TrimSpace(strings.ReplaceAll(n.Value, "\n", " "))
	v.bytesRead += len(n.Value)

	switch {
	case !strings.HasPrefix(n.Tag, "!!"): // YAML parses the first word of "!=v1.0.0 <v2" as a tag
		v.fail(n, "quote a value that begins with !")
	case s == "" || len(s) > limit:
		v.fail(n, "expected a value of 1 to %d bytes", limit)
	case strings.ContainsFunc(s, func(r rune) bool { return r != '\t' && unicode.IsControl(r) }):
		v.fail(n, "the value has a control character")
	case v.bytesRead > 2*artifact.MaxPolicyText:
		v.fail(n, "the aliases make the policy too large")
	}
	return s
}

// oneOf returns the node's value, which must be one of the choices. If the node is nil, it returns
// the first choice.
func (v *nodeDecoder) oneOf(n *yaml.Node, choices ...string) string {
	if n == nil {
		return choices[0]
	}

	s := strings.ToLower(v.text(n, maxValue))
	if !slices.Contains(choices, s) {
		v.fail(n, "%.40q is not one of %s%s", s, strings.Join(choices, ", "), suggest.Similar(s, choices))
	}
	return s
}

// parseScalar converts a scalar with the given function, and records any error in v.
func parseScalar[T any](v *nodeDecoder, n *yaml.Node, parse func(string) (T, error)) (value T) {
	if text := v.text(n, maxValue); text != "" {
		var err error
		if value, err = parse(text); err != nil {
			v.fail(n, "%v", err)
		}
	}
	return value
}
