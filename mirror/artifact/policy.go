package artifact

import (
	"cmp"
	"strconv"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/printable"
)

// Policy is one version of the cluster's rule file. Package policy interprets it.
type Policy struct {
	Version int64 // counts from 1; 0 if no policy was ever applied
	Time    time.Time
	By      string
	Text    string
	Rules   []RuleStart
}

// RuleStart records when a policy rule was added or last changed.
type RuleStart struct {
	Key   string // a short hash of the rule
	Since time.Time
}

// These limits ensure that a [Policy] fits into a single Raft log entry.
const (
	MaxPolicyText  = 256 << 10
	MaxPolicyRules = 10000
)

// PolicyError reports that a policy rule refuses a module version. It matches [ErrPolicy].
type PolicyError struct {
	Module module.Version
	Policy int64  // the version of the policy; 0 if none is in force
	Rule   string // the rule, such as "deny example.com/m <v1.2.0" or "advisory MAL-2026-1"
	// Waiver is the value to put in a waiver's "rule" field to override only this rule. If it is
	// empty, the waiver must give the kind of rule instead, such as "hold".
	Waiver  string
	Reason  string
	Contact string
	Since   time.Time
	Until   time.Time // the time from which the version is allowed; zero if unknown
	Newest  string    // the newest allowed version; empty if unknown
	// OnlyCode is true for a vulnerability or a licence. These do not matter to a project that has
	// the version only in its module graph.
	OnlyCode bool
}

func (e *PolicyError) Error() string {
	return printable.Truncate(e.Module.String(), 300) + " is refused by the rule " + e.Rule + ": " + e.Reason
}

func (e *PolicyError) Unwrap() error { return ErrPolicy }

// Explain returns a multi-line explanation for developers, without a trailing newline. The go
// command shows at most 8 lines and 648 bytes, so a long reason is truncated to keep the other
// lines visible. A downstream mirror forwards only the first line.
//
// It appends up to two of the given lines, each if it leaves enough room for the reason.
func (e *PolicyError) Explain(lines ...string) string {
	const (
		layout    = "2006-01-02 15:04 UTC"
		maxLen    = 600 // maximum length of the explanation in bytes
		minReason = 40  // bytes reserved for the reason
	)

	footer := "\nsince: " + e.Since.UTC().Format(layout)
	if e.Policy > 0 {
		footer += " (policy " + strconv.FormatInt(e.Policy, 10) + ")"
	}
	if !e.Until.IsZero() {
		roundedUp := e.Until.Add(time.Minute - 1) // the layout omits the seconds
		separator := "\n"
		if len(lines) > 1 {
			separator = "; " // the request id must still fit into the 8 lines
		}
		footer += separator + "allowed from: " + roundedUp.UTC().Format(layout)
	}
	footer += "\nnewest allowed version: " + printable.Truncate(cmp.Or(e.Newest, "none found"), 60)
	footer += "\ncontact: " + printable.Truncate(cmp.Or(e.Contact, "the operator of this mirror"), 100)

	header := printable.Truncate(e.Module.Version, 60) + " is refused by the rule: " +
		printable.Truncate(e.Rule, 120) + "\nreason: "
	for _, line := range lines {
		if len(header)+len(footer)+len(line) < maxLen-minReason {
			footer += "\n" + line
		}
	}

	reason := printable.Line(e.Reason)
	return header + printable.Truncate(reason, maxLen-len(header)-len(footer)) + footer
}
