package export

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/feature/bundle"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/units"
	"modmirror/mirror/warm"
)

// Report is the result of an export.
type Report struct {
	ID       bundle.ID `json:"id"`
	Files    []string  `json:"files"`
	Key      string    `json:"key"`
	Versions int       `json:"versions"`
	NoZip    int       `json:"noZip"`
	Private  int       `json:"private"`
	// Withheld counts the private versions that were skipped because they do not match
	// --with-private.
	Withheld int `json:"withheld"`
	// Refused counts the zips that were skipped because the mirror refuses to serve them.
	Refused    int            `json:"refused"`
	Toolchains []string       `json:"toolchains"`
	Bytes      int64          `json:"bytes"`
	Seconds    float64        `json:"seconds"`
	Problems   []warm.Problem `json:"problems"`
	Warnings   []string       `json:"warnings,omitempty"`
	Skipped    warm.Skipped   `json:"skipped,omitempty"`
	Advice     warm.Advice    `json:"advice,omitempty"`
}

// count adds an exported version to the report's totals.
func (r *Report) count(v version) {
	r.Versions++
	if v.Database == "" {
		r.Private++
	}
	if !v.hasZip() {
		r.NoZip++
	} else if name, ok := strings.CutPrefix(v.Module.String(), toolchain+"@v0.0.1-"); ok {
		r.Toolchains = append(r.Toolchains, name)
	}
}

// Print writes the report in human-readable form.
func (r Report) Print(w io.Writer) error {
	var b strings.Builder
	b.WriteString(r.Skipped.String() + r.Advice.String())
	for _, p := range r.Problems {
		fmt.Fprintf(&b, "left out %s: %s\n", module.Version{Path: p.Module, Version: p.Version}, p.Reason)
	}
	for _, warning := range r.Warnings {
		fmt.Fprintf(&b, "warning: %s\n", warning)
	}
	if slices.ContainsFunc(r.Problems, func(p warm.Problem) bool { return p.Module == toolchain }) {
		b.WriteString("if your builds do not download their Go toolchain, export with --platform none\n")
	}

	fmt.Fprintf(&b, "wrote %s (%s) in %.1f s\n", strings.Join(r.Files, ", "), disk.Size(r.Bytes), r.Seconds)
	fmt.Fprintf(&b, "versions: %d, of which %d private and %d without a zip\n", r.Versions, r.Private, r.NoZip)
	if len(r.Toolchains) > 0 {
		fmt.Fprintf(&b, "toolchains: %s\n", strings.Join(r.Toolchains, ", "))
	}
	if r.Withheld > 0 {
		fmt.Fprintf(&b, "not included: %s; see --with-private\n", units.Count(r.Withheld, "private version"))
	}
	if r.Refused > 0 {
		fmt.Fprintf(&b, "not included: %s that the mirror refuses\n", units.Count(r.Refused, "zip"))
	}

	fmt.Fprintf(&b, "next export: --since %s\nimport with: --exporter-key %s\n", r.ID, r.Key)
	_, err := io.WriteString(w, b.String())
	return err
}

func (r *run) addProblem(mv module.Version, reason string) {
	r.report.Problems = append(r.report.Problems, warm.Problem{
		Module:  printable.Text(mv.Path),
		Version: printable.Text(mv.Version),
		Reason:  printable.Line(reason),
	})
}
