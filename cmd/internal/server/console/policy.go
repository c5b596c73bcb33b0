package console

import (
	"cmp"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/aymanbagabas/go-udiff"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/web/layout"
)

// policyPage is the data of the templates "policy" and "policyTest".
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

type diffLine struct{ Class, Text string }

// diff returns a unified diff. It treats CRLF and LF line endings as equal.
func diff(from, to string) (lines []diffLine) {
	text := udiff.Unified("", "", unixLines(from), unixLines(to))
	for i, line := range strings.Split(text, "\n") {
		if i >= 2 && line != "" { // skip the "---" and "+++" header lines
			lines = append(lines, diffLine{map[byte]string{'+': "added", '-': "deleted", '@': "soft"}[line[0]], line})
		}
	}
	return lines
}

// unixLines replaces the CRLF line ends that browsers send in a form.
func unixLines(text string) string { return strings.ReplaceAll(text, "\r\n", "\n") }

// policy returns the given version of the policy, or the current one if version is 0.
func (v *visit) policy(version int64) (p api.Policy, err error) {
	err = v.call(fmt.Sprint("GET /v1/policy?version=", version), nil, &p)
	return p, err
}

// number parses a form field as a policy version number. An empty field yields the given default.
func (v *visit) number(name string, otherwise int64) (int64, error) {
	n, err := strconv.ParseInt(cmp.Or(v.field(name), fmt.Sprint(otherwise)), 10, 64)
	if err != nil {
		return 0, layout.BadRequest("%s: %.20q is not the number of a version", name, v.field(name))
	}
	return n, nil
}

// showPolicy renders the policy editor. Given ?version=N[&from=M], it instead renders version N and
// its diff. After a failed submission, the editor keeps the user's draft, and shows any changes
// that others made in the meantime.
func showPolicy(v *visit) error {
	d := &policyPage{Draft: unixLines(v.Form.Get("text")), Editing: v.field("version") == ""}
	if v.Form.Has("text") {
		// Set the page's data now, so that the draft is not lost if one of the calls below fails.
		v.Data = d
		d.Version, _ = v.number("replaces", 0)
	}

	version, err := v.number("version", 0)
	if err != nil {
		return err
	}
	p, err := v.policy(version)
	if err != nil {
		return err
	}

	d.Policy, v.Data = p, d
	if !v.Form.Has("text") {
		d.Draft = cmp.Or(p.Text, "rules: []\n")
	}
	if d.Editing {
		v.warn(p.Warnings)
	}

	if err := v.call("GET /v1/policy/history", nil, &d.History); err != nil {
		return err
	}

	if d.Editing {
		d.From, err = v.number("replaces", p.Version)
	} else {
		d.From, err = v.number("from", p.Version-1)
	}
	if err != nil || d.From == p.Version {
		return err
	}

	var from api.Policy
	// Version 0 stands for "no policy yet", so the diff is then against an empty text.
	if d.From != 0 {
		if from, err = v.policy(d.From); err != nil {
			v.warn([]string{layout.ErrorOf(err).Text})
			return nil
		}
	}
	d.Diff = diff(from.Text, p.Text)
	return nil
}

// testPolicy shows the diff and the dry run of a draft, with the button that applies it.
func testPolicy(v *visit) (err error) {
	d := &policyPage{Draft: unixLines(v.Form.Get("text"))}
	if d.Policy, err = v.policy(0); err != nil {
		return err
	}
	if v.field("replaces") != fmt.Sprint(d.Version) {
		return layout.Errorf(http.StatusConflict, "the policy has changed meanwhile: version %d is in force", d.Version)
	}

	if err := v.call("POST /v1/policy", api.PolicyRequest{Text: d.Draft, Test: true}, &d.Report); err != nil {
		return err
	}
	rules, err := policy.Parse([]byte(d.Draft))
	if err != nil {
		return err
	}

	v.warn(rules.Doubts)
	v.warn(d.Report.Warnings)
	v.warn(d.Report.Notes)
	d.Diff, d.Report.Refused = diff(d.Text, rules.Text), firstRows(v, d.Report.Refused, "policy test FILE")
	v.template, v.Data = "policyTest", d
	return nil
}

func applyPolicy(v *visit) error {
	replaces, err := v.number("replaces", -1)
	if err != nil {
		return err
	}

	var p api.Policy
	q := api.PolicyRequest{Text: unixLines(v.Form.Get("text")), Replaces: &replaces}
	if err := v.call("POST /v1/policy", q, &p); err != nil {
		return err
	}

	if p.Unchanged {
		v.report(layout.Note, p.Confirmation, "Nothing has changed: policy %d has this text already.", p.Version)
	} else {
		v.done(p.Confirmation, "Policy %d is in force.", p.Version)
	}
	v.warn(p.Warnings)
	return nil
}
