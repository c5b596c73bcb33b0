package cluster

import (
	"cmp"
	"time"

	"modmirror/mirror/base/report/problem"
)

var stateNames = map[problem.Kind]string{
	problem.Unreachable:  "unreachable",
	problem.NotReady:     "not ready",
	problem.Diverged:     "differs",
	problem.ReadOnly:     "read-only",
	problem.Quorum:       "read-only",
	problem.UpstreamDown: "upstream down",
	problem.Disk:         "disk low",
	problem.Damage:       "damaged",
	problem.MissingBlobs: "behind",
}

// StateName returns the words with which commands and pages label a node that has a problem.
func StateName(kind problem.Kind) string { return cmp.Or(stateNames[kind], "has problems") }

// MaxCurrentAge is the age up to which a time in a node's status is shown as the present. It is
// longer than a peer's status report normally takes to arrive.
const MaxCurrentAge = 15 * time.Second

// IsCurrent reports whether t, a time in a node's status, is shown as the present.
func IsCurrent(now, t time.Time) bool { return !t.IsZero() && now.Sub(t) < MaxCurrentAge }
