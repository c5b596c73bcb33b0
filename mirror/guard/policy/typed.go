package policy

// A policy is parsed in two modes. [Parse] handles operator input: it validates strictly, accepts
// many notations, and rewrites them into forms that every release interprets the same way. For
// example, the list [v1.0.0, v1.0.1] becomes "v1.0.0 || v1.0.1". [ParseStored] reads that
// normalized text from the catalog. It must never reject it, because a node that cannot read its
// policy serves nothing.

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
func (v *values) rewrite(n *yaml.Node, text string) {
	for _, item := range n.Content {
		n.LineComment = strings.TrimSpace(n.LineComment + " " + item.LineComment)
	}
	n.Kind, n.Tag, n.Style = yaml.ScalarNode, "!!str", yaml.DoubleQuotedStyle
	n.Value, n.Content = text, nil
	v.rewritten = true
}

// format returns the text of a document.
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

// doubt records a warning about a value that is valid but probably a mistake. It does nothing if
// remark is empty.
func (v *values) doubt(n *yaml.Node, remark string) {
	if remark != "" && !v.stored && len(v.doubts) < 20 {
		v.doubts = append(v.doubts, fmt.Sprintf("line %d: %s", n.Line, remark))
	}
}

var (
	storedWait  = regexp.MustCompile(`^(?i:[0-9.]{1,5} *(d|days?|w|weeks?)|([0-9.]+ *(h|m|s|ms) *)+)$`)
	maybeMonths = regexp.MustCompile(`^([1-9]|1[0-2]) *m$`)
)

// wait parses the duration of a hold rule.
func (v *values) wait(n *yaml.Node) time.Duration {
	return parsed(v, n, func(text string) (time.Duration, error) {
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
			v.doubt(n, fmt.Sprintf("%s means minutes; for months, write %[1]so", text))
		case !v.stored && !storedWait.MatchString(text):
			v.rewrite(n, units.FormatDuration(d))
		}
		return d, nil
	})
}

// ranges reads a range of versions, or a list of alternatives.
func (v *values) ranges(n *yaml.Node) names.Range {
	if v.stored {
		return parsed(v, n, names.StoredRange)
	}

	if n != nil && n.Kind == yaml.SequenceNode {
		var texts []string
		for _, item := range v.list(n) {
			texts = append(texts, parsed(v, item, names.ParseRange).String())
			if slices.Contains(texts, "") {
				v.fail(item, `"*" is every version; leave out the key versions`)
			}
		}

		if len(texts) == 0 {
			v.fail(n, "the list of versions is empty; for every version, leave out the key")
		}
		if len(texts) == 2 && isBound(texts[0], ">") && isBound(texts[1], "<") {
			if _, err := names.ParseRange(texts[0] + " " + texts[1]); err == nil {
				v.fail(n, "the items of a list are alternatives, so these two contain every version; write %q",
					texts[0]+" "+texts[1])
			}
		}

		v.rewrite(n, strings.Join(texts, " || "))
	}

	r := parsed(v, n, names.ParseRange)
	v.doubt(n, r.Warning())
	return r
}

// isBound reports whether text is a single comparison with the given sign, which is ">" or "<".
func isBound(text, sign string) bool {
	return strings.HasPrefix(text, sign) && strings.Count(text, "<")+strings.Count(text, ">") == 1
}

// storedPattern matches the patterns that need no rewriting.
var storedPattern = regexp.MustCompile(`^[\w.~*?/, \[\]^-]*$`)

// patterns reads a list of patterns, or one value with commas as in GOPRIVATE.
func (v *values) patterns(n *yaml.Node) (all []names.Pattern) {
	items := []*yaml.Node{n}
	if n == nil || n.Kind == yaml.SequenceNode {
		items = v.list(n)
	}

	for _, item := range items {
		list := v.text(item, maxValue)
		var texts []string
		for text := range strings.SplitSeq(list, ",") {
			pattern := v.pattern(item, strings.TrimSpace(text))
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
// path. Release 2bacdab checks stored patterns this way, so new ones must pass the same check.
var wildcards = strings.NewReplacer("*", "x", "?", "x", "[^", "x", "[", "x", "]", "x")

func (v *values) pattern(n *yaml.Node, text string) names.Pattern {
	if v.stored {
		return names.StoredPattern(text)
	}

	p, err := names.ParsePattern(text)
	host, _, _ := strings.Cut(text, "/")
	switch {
	case err != nil:
		v.fail(n, "%v", err)
	case module.CheckImportPath(wildcards.Replace(p.String())) != nil || !strings.ContainsAny(host, ".*?"):
		v.fail(n, "%.100q is not a pattern such as github.com/acme/*; a policy takes no backslashes, and classes only like [a-z]", text)
	default:
		v.doubt(n, p.Warning())
	}
	return p
}

// advisoryID matches GO-2024-2687 and GHSA-cfgh-jmpq-rvwx, but not default-deny.
var advisoryID = regexp.MustCompile(`^(?i:GHSA-\S+|\w+-\S*\d\S*|` + BlockRule + `|[^-]*)$`)

// review warns about parts of a rule that have no effect, and rejects a waiver with a malformed
// "rule" value.
func (p *parser) review(n *yaml.Node, r *rule, patterns, except []names.Pattern) {
	if p.stored || p.err != nil {
		return
	}

	if len(patterns) == 0 {
		p.doubt(n, "the list of patterns is empty, so the rule has no effect")
	}

	if (!advisoryID.MatchString(r.opens) || strings.Contains(r.opens, ",")) && !exactForm.MatchString(r.opens) {
		p.fail(n, "%q is not the name of one rule or the id of one advisory, such as hold or GO-2024-2687", r.opens)
	}
	kind := strings.ToLower(r.opens)
	opensKind := keysOf[kind] != nil || kind == kindDefault
	if opensKind && !slices.ContainsFunc(p.rules, func(r *rule) bool { return r.kind == kind }) {
		p.doubt(n, fmt.Sprintf("the waiver has no effect, because there is no %s rule", kind))
	}

	for _, pattern := range patterns {
		if !pattern.IsGlob() && r.except.has(names.Fold(pattern.String())) {
			p.doubt(n, fmt.Sprintf("except covers all of %s, so the rule has no effect on it", pattern))
		}

		_, suffix, _ := module.SplitPathVersion(pattern.String())
		if major := module.PathMajorPrefix(suffix); suffix != "" && major != "v1" && !r.versions.HasMajor(major) {
			p.doubt(n, fmt.Sprintf("the versions of %s begin with %s, and %s has none of them", pattern, major, r.versions))
		}
	}

	for _, e := range except {
		if e.IsGlob() || len(patterns) != 1 {
			continue
		}
		if !patterns[0].Match(e.String()) && !patterns[0].IsBelow(names.Fold(e.String())) {
			p.doubt(n, fmt.Sprintf("except %s has no effect, because %s does not match it", e, patterns[0]))
		}
	}
}
