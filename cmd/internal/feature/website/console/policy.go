package console

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/aymanbagabas/go-udiff"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/web/layout"
)

// policyPage is the data for the templates "policy" and "policyTest".
type policyPage struct {
	api.Policy // the current policy, or the version selected in the URL
	// Editing is true if the page shows the editor for the current policy, rather than a version
	// from the history.
	Editing bool
	Draft   string // the text in the editor
	// From is the policy version that Diff compares against.
	From int64
	// Diff normally shows the changes from version From to Policy. When a draft is tested, it shows
	// the changes from Policy to Draft.
	Diff    []diffLine
	History []api.Policy // all kept versions, without their texts
	Report  api.PolicyReport
}

// Reviewed identifies the draft that the page "policyTest" shows. Its form sends this with the text of
// the editor, which the user may have changed since.
func (p *policyPage) Reviewed() string { return digestOf(p.Draft) }

func digestOf(draft string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(draft))) }

type diffLine struct{ Class, Text string }

// diffClasses maps the first character of a line in a unified diff to its CSS class.
var diffClasses = map[byte]string{'+': "added", '-': "deleted", '@': "soft"}

// currentPolicy is the version number that selects the policy in force.
const currentPolicy = 0

// diff returns a unified diff. It treats CRLF and LF line endings as equal.
func diff(from, to string) (lines []diffLine) {
	text := udiff.Unified("", "", unixLines(from), unixLines(to))
	for i, line := range strings.Split(text, "\n") {
		if i >= 2 && line != "" { // skip the "---" and "+++" header lines
			lines = append(lines, diffLine{Class: diffClasses[line[0]], Text: line})
		}
	}
	return lines
}

// unixLines converts CRLF line endings, which browsers send in forms, to LF.
func unixLines(text string) string { return strings.ReplaceAll(text, "\r\n", "\n") }

// policy returns the given version of the policy, or the current one if version is 0.
func (v *pageState) policy(version int64) (api.Policy, error) {
	return call(v, api.ShowPolicy, api.PolicyQuery{Version: fmt.Sprint(version)})
}

// versionField parses a form field as a policy version number. An empty field yields the given
// default.
func (v *pageState) versionField(name string, otherwise int64) (int64, error) {
	n, err := strconv.ParseInt(cmp.Or(v.field(name), fmt.Sprint(otherwise)), 10, 64)
	if err != nil {
		return 0, layout.BadRequest("%s: %.20q is not a version number", name, v.field(name))
	}
	return n, nil
}

// showPolicy renders the policy editor. Given ?version=N[&from=M], it instead renders version N and
// its diff. After a failed submission, the editor keeps the user's draft, and shows any changes
// that others made in the meantime.
func showPolicy(v *pageState) error {
	data := &policyPage{Draft: unixLines(v.Form.Get("text")), Editing: v.field("version") == ""}
	if v.Form.Has("text") {
		// Set the page's data now, so that the draft is not lost if one of the calls below fails.
		v.Data = data
		data.Version, _ = v.versionField("replaces", 0)
	}

	version, err := v.versionField("version", currentPolicy)
	if err != nil {
		return err
	}
	p, err := v.policy(version)
	if err != nil {
		return err
	}

	data.Policy = p
	v.Data = data
	if !v.Form.Has("text") {
		data.Draft = cmp.Or(p.Text, "rules: []\n")
	}
	if data.Editing {
		v.warn(p.Warnings)
	}

	if data.History, err = call(v, api.PolicyHistory, api.None{}); err != nil {
		return err
	}

	if data.Editing {
		data.From, err = v.versionField("replaces", p.Version)
	} else {
		data.From, err = v.versionField("from", p.Version-1)
	}
	if err != nil || data.From == p.Version {
		return err
	}

	var from api.Policy
	// Version 0 stands for "no policy yet", so the diff is then against an empty text.
	if data.From != 0 {
		if from, err = v.policy(data.From); err != nil {
			v.warn([]string{layout.ErrorOf(err).Text})
			return nil
		}
	}
	data.Diff = diff(from.Text, p.Text)
	return nil
}

// testPolicy shows the diff and the dry run of a draft, with the button that applies it.
func testPolicy(v *pageState) (err error) {
	data := &policyPage{Draft: unixLines(v.Form.Get("text"))}
	if data.Policy, err = v.policy(currentPolicy); err != nil {
		return err
	}
	if v.field("replaces") != fmt.Sprint(data.Version) {
		return layout.Errorf(http.StatusConflict, "the policy has changed meanwhile: version %d is in force",
			data.Version)
	}

	if data.Report, err = call(v, api.TestPolicy, api.PolicyRequest{Text: data.Draft, Test: true}); err != nil {
		return err
	}
	rules, err := policy.Parse([]byte(data.Draft))
	if err != nil {
		return err
	}

	v.warn(rules.Warnings)
	v.warn(data.Report.Warnings)
	v.warn(data.Report.Notes)
	data.Diff = diff(data.Text, rules.Text)
	data.Report.Refused = firstRows(v, data.Report.Refused, "policy test FILE")
	v.template = "policyTest"
	v.Data = data
	return nil
}

// applyPolicy applies a draft that the user has reviewed. For any other text, it shows the review.
func applyPolicy(v *pageState) error {
	layout.KeepLastValues(v.Form) // in the form of a node of 0.13.0, the editor's text follows one of the button

	draft := unixLines(v.Form.Get("text"))
	if v.field("reviewed") != digestOf(draft) {
		v.status = http.StatusConflict
		v.addNotice(layout.Warn, "Nothing was applied, because you have edited the draft since its review. Review it below.")
		return testPolicy(v)
	}

	replaces, err := v.versionField("replaces", -1)
	if err != nil {
		return err
	}

	q := api.PolicyRequest{Text: draft, Replaces: &replaces}
	p, err := call(v, api.ApplyPolicy, q)
	if err != nil {
		// The first half of a double click may have won. If its text differs, the call fails again.
		if current, _ := v.policy(currentPolicy); v.isOwnSuccessor(current, replaces) {
			p, err = call(v, api.ApplyPolicy, q)
		}
	}
	if err != nil {
		return err
	}

	if p.Unchanged && !v.isOwnSuccessor(p, replaces) {
		v.showOutcome(layout.Note, p.Confirmation, "Nothing has changed: policy %d has this text already.", p.Version)
	} else {
		v.showSuccess(p.Confirmation, "Policy %d is in force.", p.Version)
	}
	v.warn(p.Warnings)
	return nil
}
