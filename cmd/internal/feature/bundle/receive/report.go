package receive

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"modmirror/cmd/internal/feature/bundle"
	"modmirror/cmd/internal/feature/importer"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/units"
)

// Kinds of import problems that are specific to bundles.
const (
	Gap      importer.Kind = "gap"      // an earlier bundle, a part or a tile is missing
	Unsigned importer.Kind = "unsigned" // files were skipped because no exporter key was given
	Lagging  importer.Kind = "lagging"  // a node has not applied the rules or removals
)

var advice = map[importer.Kind]string{
	Gap:                 "see the reasons above",
	Unsigned:            "run the same command with the --exporter-key that modmirror export printed",
	Lagging:             "the change is committed, but not yet in force on all nodes; see modmirror cluster status",
	importer.Differs:    "stored content never changes; publish the other content as a new version",
	importer.Incomplete: "copy the bundle again, and run the same command",
	importer.Invalid:    "the bundle is damaged or altered; copy it again, or make a new one",
	importer.Refused:    "see the reasons above",
	importer.Failed:     "run the same command again",
}

// Report is the result of importing bundles. In a dry run, Imported counts the valid versions.
type Report struct {
	importer.Report
	Bundles []bundle.Part `json:"bundles"`
	Lists   int           `json:"lists"`
	Rules   string        `json:"rules,omitempty"` // what happened to the last set of rules in the bundles

	// Removals and Blocks count those in the last bundle without rules.
	Removals int `json:"removals,omitzero"`
	Blocks   int `json:"blocks,omitzero"`

	// Warnings describes faults that have left nothing out of the import, but can fail builds.
	Warnings []string `json:"warnings,omitempty"`
}

// The values of Report.Rules.
const (
	rulesAdopted = "adopted"
	rulesOlder   = "older than those of the mirror, which stay"
	rulesValid   = "valid"
)

func (r *Report) add(o importer.Report) {
	r.Versions += o.Versions
	r.Imported += o.Imported
	r.Private += o.Private
	r.NoZip += o.NoZip
	r.Stored += o.Stored
	r.Bytes += o.Bytes
}

// Print writes the report in human-readable form.
func (r Report) Print(w io.Writer) error {
	var b strings.Builder
	verb, stored := "imported", fmt.Sprintf(" %d already stored,", r.Stored)
	if r.DryRun {
		verb, stored = "verified", ""
		b.WriteString("dry run: no mirror was contacted\n")
	}
	fmt.Fprintf(&b, "versions: %d %s (%s),%s %d left out, in %.1f s\n", r.Imported, verb, disk.Size(r.Bytes), stored,
		r.Versions-r.Imported-r.Stored, r.Seconds)

	if r.NoZip > 0 {
		fmt.Fprintf(&b, "go.mod without a zip: %d\n", r.NoZip)
	}
	if r.Private > 0 {
		fmt.Fprintf(&b, "private: %d\n", r.Private)
	}
	if r.Removals+r.Blocks > 0 {
		fmt.Fprintf(&b, "the exporter refuses: %s, %s\n",
			units.Count(r.Removals, "removed version"), units.Count(r.Blocks, "malware block"))
	}
	if r.Rules != "" {
		fmt.Fprintf(&b, "rules: %s\n", r.Rules)
	}
	for _, kind := range slices.Sorted(maps.Keys(r.Counts)) {
		fmt.Fprintf(&b, "%s: %d; %s\n", kind, r.Counts[kind], advice[kind])
	}
	for _, text := range r.Warnings {
		fmt.Fprintf(&b, "warning: %s\n", text)
	}

	_, err := io.WriteString(w, b.String())
	return err
}

// withKind wraps err in an [importer.KindError] that classifies it for the report. It returns nil
// if err is nil.
func withKind(err error) error {
	if err == nil {
		return nil
	}
	return &importer.KindError{Kind: kindOf(err), Reason: err.Error()}
}

func kindOf(err error) importer.Kind {
	switch {
	case errors.Is(err, bundle.ErrMissing):
		return importer.Incomplete
	case errors.Is(err, bundle.ErrAltered), artifact.IsBadData(err):
		return importer.Invalid
	case errors.Is(err, artifact.ErrPolicy):
		return importer.Refused
	}
	return importer.Failed
}
