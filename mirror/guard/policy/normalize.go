package policy

// A policy is parsed in two modes. [Parse] handles operator input: it validates strictly, accepts
// many notations, and rewrites them into forms that every release interprets the same way. For
// example, the list [v1.0.0, v1.0.1] becomes "v1.0.0 || v1.0.1". [ParseStored] reads that
// normalized text from the catalog. It must accept all such text, because a node that cannot read
// its policy serves nothing.

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/units"
)

// rewrite replaces a YAML value with its normalized text, preserving line comments.
func (v *nodeDecoder) rewrite(n *yaml.Node, text string) {
	for _, item := range n.Content {
		n.LineComment = strings.TrimSpace(n.LineComment + " " + item.LineComment)
	}

	n.Kind = yaml.ScalarNode
	n.Tag = "!!str"
	n.Style = yaml.DoubleQuotedStyle
	n.Value = text
	n.Content = nil
	v.rewritten = true
}

// format encodes doc as YAML, indented by two spaces.
func format(doc *yaml.Node) (string, error) {
	var b strings.Builder
	enc := yaml.NewEncoder(&b)
	enc.SetIndent(2)
	if err := errors.Join(enc.Encode(doc), enc.Close()); err != nil {
		return "", err
	}
	return b.String(), nil
}

// encode serializes the rewritten document into p.Text, and verifies that the rules round-trip.
func (p *parser) encode(doc *yaml.Node) (err error) {
	if p.Text, err = format(doc); err != nil {
		return err
	}

	stored, err := ParseStored(p.Text)
	if err == nil && !slices.Equal(stored.Keys(), p.Keys()) {
		err = errors.New("its rules differ")
	}
	if err != nil {
		return fmt.Errorf(`write durations like 7d, and lists of versions like "v1.0.0 || v1.0.1"; the file cannot be converted to that form: %w`, err)
	}
	return nil
}

var (
	// storedDuration matches the durations that can be stored in the catalog as the operator wrote
	// them. Others are first rewritten into a form that every release understands.
	storedDuration = regexp.MustCompile(`^(?i:[0-9.]{1,5} *(d|days?|w|weeks?)|([0-9.]+ *(h|m|s|ms) *)+)$`)
	// maybeMonths matches "1m" to "12m", where the operator may have meant months, not minutes.
	maybeMonths = regexp.MustCompile(`^([1-9]|1[0-2]) *m$`)
)

// duration parses the "for" value of a hold rule, which is the minimum age of a version.
func (v *nodeDecoder) duration(n *yaml.Node) time.Duration {
	return parseScalar(v, n, func(text string) (time.Duration, error) {
		s := text
		// In a stored policy, an uppercase "M" must be read as minutes.
		if v.stored {
			s = strings.ToLower(strings.ReplaceAll(s, " ", ""))
		}

		d, err := units.ParseDuration(s)
		switch {
		case err != nil:
			return 0, fmt.Errorf("for: %.40q: %w", text, err)
		case d <= 0 || d > 365*day:
			return 0, fmt.Errorf("%.40q is not a duration of at most 365d, such as 36h or 7d", text)
		case maybeMonths.MatchString(text):
			v.warn(n, fmt.Sprintf("%s means minutes; for months, write %[1]so", text))
		case !v.stored && !storedDuration.MatchString(text):
			v.rewrite(n, units.FormatDuration(d))
		}
		return d, nil
	})
}

// ranges reads a range of versions, or a list of alternatives.
func (v *nodeDecoder) ranges(n *yaml.Node) names.Range {
	if v.stored {
		return parseScalar(v, n, names.StoredRange)
	}

	if n != nil && n.Kind == yaml.SequenceNode {
		v.rewrite(n, v.joinRanges(n))
	}

	r := parseScalar(v, n, names.ParseRange)
	v.warn(n, r.Warning())
	return r
}

// joinRanges validates a list of version ranges, and returns them joined by "||".
func (v *nodeDecoder) joinRanges(n *yaml.Node) string {
	var texts []string
	for _, item := range v.list(n) {
		texts = append(texts, parseScalar(v, item, names.ParseRange).String())
		if slices.Contains(texts, "") {
			v.fail(item, `"*" is every version; leave out the key versions`)
		}
	}
	if len(texts) == 0 {
		v.fail(n, "the list of versions is empty")
	}

	// An operator who writes [">=v1.0.0", "<v2.0.0"] means "and", but a list means "or".
	if len(texts) == 2 && isBound(texts[0], ">") && isBound(texts[1], "<") {
		interval := texts[0] + " " + texts[1]
		if _, err := names.ParseRange(interval); err == nil {
			v.fail(n, "the items of a list are alternatives, so these two contain every version; write %q", interval)
		}
	}
	return strings.Join(texts, " || ")
}

// isBound reports whether text is a single comparison with the given sign, which is ">" or "<".
func isBound(text, sign string) bool {
	return strings.HasPrefix(text, sign) && strings.Count(text, "<")+strings.Count(text, ">") == 1
}

// storedPattern matches the module patterns that can be stored in the catalog as the operator wrote
// them. Others are first rewritten into a form that every release understands.
var storedPattern = regexp.MustCompile(`^[\w.~*?/, \[\]^-]*$`)

// patterns reads a list of patterns, or a single comma-separated value as in GOPRIVATE. The error for
// a pattern with a version ends in forVersion.
func (v *nodeDecoder) patterns(n *yaml.Node, forVersion string) (all []names.Pattern) {
	items := []*yaml.Node{n}
	if n == nil || n.Kind == yaml.SequenceNode {
		items = v.list(n)
	}

	for _, item := range items {
		list := v.text(item, maxValue)
		var texts []string
		for text := range strings.SplitSeq(list, ",") {
			pattern := v.pattern(item, strings.TrimSpace(text), forVersion)
			all = append(all, pattern)
			texts = append(texts, pattern.String())
		}

		if !v.stored && !storedPattern.MatchString(list) {
			v.rewrite(item, strings.Join(texts, ", "))
		}
	}
	return all
}

// wildcards replaces glob syntax with letters, so that a pattern can be validated as an import
// path. A pattern that fails this check is probably a mistake, such as a regular expression, and a
// rule with it would match nothing.
var wildcards = strings.NewReplacer("*", "x", "?", "x", "[^", "x", "[", "x", "]", "x")

func (v *nodeDecoder) pattern(n *yaml.Node, text, forVersion string) names.Pattern {
	if v.stored {
		return names.StoredPattern(text)
	}

	p, err := names.ParsePattern(text)
	host, _, _ := strings.Cut(text, "/")
	switch {
	case errors.Is(err, names.ErrHasVersion):
		v.fail(n, "%v%s", err, forVersion)
	case err != nil:
		v.fail(n, "%v", err)
	case module.CheckImportPath(wildcards.Replace(p.String())) != nil || !strings.ContainsAny(host, ".*?"):
		v.fail(n, "%.100q is not a pattern such as github.com/acme/*; a policy takes no backslashes, and classes only like [a-z]", text)
	default:
		v.warn(n, p.Warning())
	}
	return p
}
