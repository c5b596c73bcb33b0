package history

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// This file words the problem that a node reports for a second history.

// ShortID returns the part of a cluster id by which messages and commands name a history.
func ShortID(cluster string) string { return cluster[:min(8, len(cluster))] }

func (f Facts) cause(s Sighting, r Rival) string {
	var text string
	switch {
	case s.Prefix.Emptied:
		text = s.Prefix.Address + " is empty now, but had a second history"
	case s.isInBucket():
		text = cmp.Or(s.Prefix.Newest, s.Prefix.Address) + " has a second history"
	case len(r.Nodes) > 1:
		text = r.nodeNames() + " run a second history"
	default:
		text = r.nodeNames() + " runs a second history"
	}

	if s.Cluster == f.Self.Cluster {
		text += " of this cluster"
	} else if s.Cluster != "" {
		text += ", cluster " + ShortID(s.Cluster)
	}
	if s.Prefix.Running {
		text += ", which was still running when this one started"
	}
	if changes := r.Theirs.Summary(s.Prefix.Versions); changes != "" {
		text += ", with changes that this one lacks (" + changes + ")"
	}

	switch {
	case f.Self.NoQuorum:
		return text
	case r.Incomplete && (s.Prefix.Unreadable || !s.cameFirst(f.Self)):
		return text + "; its revocations cannot all be read, so tokens that it has revoked may work here"
	}

	text += "; this cluster enforces its revocations and removals"
	if r.Theirs.Policy > 0 {
		text += ", but not its policy"
	}
	if r.Theirs.SigningKey {
		text += ", and still signs with the older key"
	}
	return text
}

// remedy names both choices, beginning with the one that loses least.
func (f Facts) remedy(s Sighting, r Rival) string {
	const lostTakeOver = "run modmirror bucket take-over, and repeat its revocations and removals"
	switch {
	case s.isInBucket() && f.NoBucket:
		return "start the nodes with that --bucket, or give up that history with modmirror cluster remove " + ShortID(s.Cluster)
	case s.Prefix.Emptied:
		return "if no other cluster or backup has that history, " + lostTakeOver
	case s.Prefix.Unreadable && s.cameFirst(f.Self):
		return "make that backup readable; if it is lost, " + lostTakeOver
	}

	keepOurs, keepTheirs := f.keepOurs(s, r), f.keepTheirs(s)
	if lost := r.Ours.Summary(0); lost != "" {
		keepTheirs += ", which can undo changes of this cluster (" + lost + ")"
	}

	choices := []string{"to keep this cluster, " + keepOurs, "to keep the other, " + keepTheirs}
	if !r.KeepOurs {
		choices = []string{"to keep that history, " + keepTheirs, "to keep this cluster, " + keepOurs}
	}
	if f.Self.NoQuorum { // it cannot tell a partition from the loss of its cluster, and may lack changes
		choices = slices.Insert(choices, 0, "reconnect this node if it is only cut off, and decide on a node with a quorum")
	}
	if s.Prefix.Running {
		choices = slices.Insert(choices, 0, "if this is a test, set --bucket-read-only")
	}
	return strings.Join(choices, "; ")
}

func (f Facts) keepOurs(s Sighting, r Rival) string {
	var steps []string
	if f.Self.NoQuorum {
		steps = append(steps, "start its other voters")
	}

	switch {
	case s.isInBucket():
		steps = append(steps, "stop the other if it runs", "run modmirror bucket take-over")
	case len(r.Members) > 0:
		steps = append(steps, "stop "+r.nodeNames(), "run modmirror cluster remove "+r.Members[0])
	default: // a member may have the same name as one of its nodes
		steps = append(steps, "stop the other", "run modmirror cluster remove "+ShortID(s.Cluster))
	}
	return strings.Join(steps, ", then ")
}

func (f Facts) keepTheirs(s Sighting) string {
	reset := "stop this cluster's nodes, run modmirror cluster reset --keep-blobs"
	if len(f.Others) == 0 {
		reset += " --force"
	}
	reset += " on each, and start them with --join"
	if s.NoQuorum {
		reset = "give it a quorum, then " + reset
	}
	if !s.isInBucket() {
		return reset
	}

	restore := fmt.Sprintf("run modmirror restore %s --replace", cmp.Or(s.Prefix.Newest, s.Prefix.Address))
	if s.Prefix.Newest != "" {
		restore += ", and use that address as --bucket"
	}
	if mayRun := s.Prefix.Running || len(s.Nodes) > 0 || !s.cameFirst(f.Self); mayRun {
		return reset + ", or if it is lost, " + restore
	}
	return "stop all nodes and " + restore
}

func (r Rival) nodeNames() string {
	var names []string
	for _, n := range r.Nodes {
		names = append(names, cmp.Or(n.Name, "a peer"))
	}
	return strings.Join(names, ", ")
}
