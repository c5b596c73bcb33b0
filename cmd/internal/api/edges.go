package api

import (
	"fmt"
	"time"
)

// The states of an [Edge].
const (
	EdgeCurrent = "current"
	// EdgeBehind means that the edge is polling, but that its polls fail, or that it is late in applying
	// new rules or uploading its ledger.
	EdgeBehind = "behind"
	// EdgeSilent means that the edge has not polled for a minute, or has not confirmed a revocation or
	// removal, so it may be enforcing outdated rules.
	EdgeSilent = "silent"
	// EdgeStopped means that the edge's instances have reported a shutdown.
	EdgeStopped = "stopped"
	// EdgeUnused means that no edge has used the token yet.
	EdgeUnused = "unused"
)

// Edge is the combined state of all edge processes, called instances, that share one token. It is
// visible to every client.
type Edge struct {
	Name    string `json:"name"`
	State   string `json:"state"`
	Running int    `json:"running"` // number of instances that are actively polling
	Silent  int    `json:"silent"`  // number of instances that fell silent in the last hour
	// Seen is the time of the last poll. It is zero if the edge has not polled, or not since a
	// restore.
	Seen time.Time `json:"seen,omitzero"`
	// Lag is how long the edge's rules may have been out of date, in seconds.
	Lag int64 `json:"lag"`
	// Backlog is how far the edge is behind in uploading its ledger, in seconds.
	Backlog int64 `json:"backlog"`
	// Hits counts the requests that the instances have served locally since they started.
	Hits     int64    `json:"hits"`
	Misses   int64    `json:"misses"`
	Versions []string `json:"versions"` // the releases of the running instances
	// Outdated counts the running instances that speak an older protocol, and so may not allow and
	// refuse the same versions as the centre.
	Outdated int `json:"outdated,omitzero"`
}

// HitRate formats the percentage of requests that the edge served locally. It returns "none" if
// there were no requests.
func (e Edge) HitRate() string {
	if e.Hits+e.Misses == 0 {
		return "none"
	}
	return fmt.Sprintf("%d%%", 100*e.Hits/(e.Hits+e.Misses))
}

// LagText formats e.Lag as a duration, or returns "none" if it is zero.
func (e Edge) LagText() string {
	if e.Lag == 0 {
		return "none"
	}
	return (time.Duration(e.Lag) * time.Second).String()
}

// String describes e in one line, without its name.
func (e Edge) String() string {
	text := e.State
	if e.State == EdgeUnused {
		return text
	}

	if e.Running > 0 {
		text += fmt.Sprintf(", %d running", e.Running)
	}
	if e.Running > 0 && e.Silent > 0 {
		text += fmt.Sprintf(", %d silent", e.Silent)
	}
	if e.Outdated > 0 {
		text += fmt.Sprintf(", %d too old to enforce all rules of the primary mirror (upgrade the edge)", e.Outdated)
	}

	if e.State != EdgeStopped {
		text += ", lag " + e.LagText()
	}
	if e.Running > 0 && e.Backlog > 0 {
		text += fmt.Sprintf(", ledger %v late", time.Duration(e.Backlog)*time.Second)
	}
	return text + ", hit rate " + e.HitRate()
}

// UnreachableEdge says what an edge does while it lacks a change, and what to do about that.
const UnreachableEdge = "it keeps its old rules and tokens, and can serve its stored modules, private ones included, " +
	"until it reaches this mirror again: run modmirror status there, and repair its link or stop it"

// SilenceAdvice says what it means that e has missed a change, and what to do. It is for an edge of
// which some or all instances are silent.
func (e Edge) SilenceAdvice() string {
	const effect = UnreachableEdge + "."
	if e.Running > 0 {
		return fmt.Sprintf("%d of the %d edges with this token did not confirm it. If such an edge is running, %s "+
			"One that is gone is forgotten after an hour.", e.Silent, e.Silent+e.Running, effect)
	}
	return "no confirmation has arrived. If it is running, " + effect +
		" If it is gone for good, retire it: modmirror token revoke " + e.Name
}
