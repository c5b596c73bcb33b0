package policy

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/guard/advisory"
)

// WaiverKey returns the value of a waiver's key "rule" that opens a refusal.
func WaiverKey(e *artifact.RefusedError) string {
	kind, id, _ := strings.Cut(e.Rule, " ")
	switch {
	case kind != "advisory":
		return cmp.Or(e.Waiver, kind)
	case isUsableID(id):
		return id
	}
	return exactKey(e.Rule, "") // a waiver cannot name this id
}

// isUsableID reports whether the parser accepts id in a waiver, and takes it for an advisory.
func isUsableID(id string) bool {
	if !strings.Contains(id, "-") || strings.ContainsAny(id, ", ") || len(id) > maxContact {
		return false
	}
	return waivable.MatchString(id) && advisoryID.MatchString(id) && !strings.EqualFold(id, BlockRule)
}

// exactKey returns the key that opens one deny rule or advisory, such as
// "deny example.com/m <v1.2.0 #5d41402a". The hash covers the reason, because an admin who accepts
// a bad licence has not accepted malware.
func exactKey(name, reason string) string {
	sum := sha256.Sum256([]byte(name + "\n" + reason))
	short := artifact.Truncate(strings.Join(strings.Fields(artifact.PlainText(name)), " "), maxContact-10)
	return short + " #" + hex.EncodeToString(sum[:4])
}

// exactForm matches the results of exactKey.
var exactForm = regexp.MustCompile(`^(deny|advisory) .*#[0-9a-f]{8}$`)

// Waiving returns a copy of p in which one rule is open for all modules. p may be nil.
func (p *Policy) Waiving(key string) *Policy {
	c := Policy{byPath: index{}}
	if p != nil {
		c = *p
		c.byPath = maps.Clone(p.byPath)
	}

	c.byPath[everything.Prefix()] = slices.Clip(c.byPath[everything.Prefix()])
	c.byPath.add(everything, &rule{kind: kindWaiver, opens: key, until: time.Unix(1<<40, 0)})
	return &c
}

// Waives reports whether waivers open all the given rules for a version. p may be nil.
func (p *Policy) Waives(mv module.Version, keys []string, now time.Time) bool {
	if p == nil {
		return false
	}

	matches := p.matches(nil, names.Fold(mv.Path), names.Release(mv), "")
	for _, key := range keys {
		if !slices.ContainsFunc(matches, func(w entry) bool { return w.opensKey(key) && now.Before(w.until) }) {
			return false
		}
	}
	return true
}

// opensKey reports whether r is a waiver for the refusal with that [WaiverKey].
func (r *rule) opensKey(key string) bool {
	switch {
	case r.waives(key, nil):
		return true
	case strings.HasPrefix(key, kindDeny+" "):
		return r.waives(kindDeny, nil)
	case strings.ContainsAny(key, "- ") && key != BlockRule:
		return r.waives(kindAdvisories, &advisory.Advisory{ID: key})
	}
	return false
}

// Approval is an approved request for a waiver.
type Approval struct {
	ID            string // the id of the request
	Module        module.Version
	Alias         string   // the path of the module's repository, if that path differs
	Rules         []string // see [WaiverKey]
	Owner, Reason string
	Until         time.Time
}

// Lines returns the approval as waivers in YAML, one for each rule, without "- ". A pattern also
// matches the modules below it, which often have the same versions, so the key except excludes
// them.
func (a Approval) Lines() (lines []string) {
	paths, except := a.Module.Path, a.Module.Path+"/*"
	if a.Alias != "" && !names.StoredPattern(except).Match(a.Alias) && !names.StoredPattern(a.Alias).Match(paths) {
		paths, except = paths+", "+a.Alias, except+", "+a.Alias+"/*"
	}

	until := a.Until.UTC().Format(time.RFC3339)
	if a.Until.Equal(a.Until.Truncate(day)) {
		until = a.Until.UTC().Add(-day).Format(time.DateOnly)
	}

	const form = "{module: %q, versions: %q, rule: %q, until: %s, owner: %s, reason: %s, except: %q} # request %s"
	for _, key := range a.Rules { // YAML reads all escapes that Go writes for valid UTF-8
		lines = append(lines, fmt.Sprintf(form, paths, names.Release(a.Module), key, until,
			quote(a.Owner, maxContact), quote(a.Reason, maxReason), except, a.ID))
	}
	return lines
}

func quote(text string, limit int) string {
	return strconv.Quote(artifact.Truncate(artifact.PlainText(text), limit))
}

// approvedLine matches a line of a file that is from [Approval.Lines].
var approvedLine = regexp.MustCompile(`^ *- \{module: .*\} # request [0-9a-f]{8}\r?\n?$`)

// Approve returns the stored policy text with the waivers of a, and without the ended waivers of
// earlier approvals. All other lines stay as they are. Only if the list of waivers is in braces or
// brackets, the file is reformatted, with its comments.
func Approve(text string, a Approval, now time.Time) (*Policy, error) {
	if text == "" {
		text = "rules: []\n"
	}
	old, err := ParseStored(text)
	if err != nil {
		return nil, err
	}

	lines := a.Lines()
	if _, err := Parse([]byte("rules: []\nwaivers:\n" + asList(lines, 0, "\n"))); err != nil {
		return nil, fmt.Errorf("a waiver cannot name %s: %w", a.Module, err)
	}

	for _, insert := range []func(string, []string) string{insertLines, insertNodes} {
		var p *Policy
		if p, err = ParseStored(insert(text, lines)); err != nil {
			continue
		}
		if slices.Equal(p.Keys(), old.Keys()) && len(p.waivers) == len(old.waivers)+len(lines) {
			return p.withoutEnded(now), nil
		}
		err = errors.New("its other rules would change")
	}
	return nil, fmt.Errorf("the waiver cannot be added to the policy: %w", err)
}

func asList(items []string, indent int, newline string) string {
	prefix := strings.Repeat(" ", indent) + "- "
	return prefix + strings.Join(items, newline+prefix) + newline
}

// waiversOf returns the document of a valid policy, and the key and value of its waivers, if any.
func waiversOf(text string) (doc, key, value *yaml.Node) {
	doc, _ = document(text)
	root := doc.Content[0]
	for i := 0; i < len(root.Content); i += 2 {
		if root.Content[i].Value == "waivers" {
			return doc, root.Content[i], root.Content[i+1]
		}
	}
	return doc, nil, nil
}

// insertLines adds items at the top of the waivers. The result may be malformed.
func insertLines(text string, items []string) string {
	newline := "\n"
	if strings.Contains(text, "\r\n") {
		newline = "\r\n"
	}
	if !strings.HasSuffix(text, "\n") {
		text += newline
	}

	_, key, list := waiversOf(text)
	if key == nil {
		return text + "waivers:" + newline + asList(items, 2, newline)
	}

	lines, indent := strings.SplitAfter(text, "\n"), key.Column+1
	at := min(key.Line, len(lines))
	if len(list.Content) > 0 {
		indent = list.Column - 1
	} else {
		lines[at-1] = strings.Replace(lines[at-1], " []", "", 1)
	}
	return strings.Join(slices.Insert(lines, at, asList(items, indent, newline)), "")
}

// insertNodes is insertLines for any style of YAML. It reformats the text.
func insertNodes(text string, items []string) string {
	doc, key, list := waiversOf(text)
	_, newKey, added := waiversOf("waivers:\n" + asList(items, 0, "\n"))

	root := doc.Content[0]
	root.Style = 0
	if key == nil {
		root.Content = append(root.Content, newKey, added)
	} else {
		key.LineComment = strings.TrimSpace(key.LineComment + " " + list.LineComment)
		added.Content = append(added.Content, resolved(list).Content...)
		*list = *added
	}

	text, _ = format(doc) // after an error, the text is empty and does not parse
	return text
}

// withoutEnded returns p without the ended waivers of approvals.
func (p *Policy) withoutEnded(now time.Time) *Policy {
	lines, left := strings.SplitAfter(p.Text, "\n"), len(p.waivers)
	for _, n := range p.Ended(now) {
		if n <= len(lines) && approvedLine.MatchString(lines[n-1]) {
			lines[n-1] = ""
			left--
		}
	}

	if shorter, err := ParseStored(strings.Join(lines, "")); err == nil && len(shorter.waivers) == left {
		return shorter
	}
	return p
}
