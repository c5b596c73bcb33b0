package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/units"
	"modmirror/replicate/peer"
)

// IsOutdated reports whether the node that made the view sees a second history, and has no quorum.
func (v View) IsOutdated() bool {
	return slices.ContainsFunc(v.Nodes, func(m MemberView) bool {
		return m.ID == v.From && m.Problems.Has(problem.Outdated)
	})
}

// findProblems returns the problems that the view shows. It omits the mere consequences of a listed
// problem, so that each cause appears once.
func findProblems(v View) problem.List {
	// An outdated node describes a cluster of the past, so its other advice could do harm.
	if v.IsOutdated() {
		return slices.DeleteFunc(reportedProblems(v), func(p problem.Problem) bool { return p.Kind != problem.Outdated })
	}

	found := slices.Concat(quorumProblems(v), zoneRisks(v))
	for _, m := range v.Nodes {
		isExplained := found.Has(m.ReadOnlyFor) || m.Problems.Has(m.ReadOnlyFor)
		found = append(found, memberProblems(v, m, isExplained)...)
	}
	found = foldUnreachable(v, slices.Concat(found, upstreamProblems(v), reportedProblems(v), laggingZones(v)))

	// The choice between two histories comes first, because it also resolves the problems that they
	// cause. The same goes for the observer's disk.
	isOwnDisk := func(p problem.Problem) bool {
		stopsWrites := p.Kind == problem.NotReady || p.Kind == problem.ReadOnly
		return v.DiskFailed && stopsWrites && slices.Contains(p.Nodes, v.From)
	}
	slices.SortStableFunc(found, func(a, b problem.Problem) int {
		return cmp.Or(
			cmp.Compare(lastIf(a.Kind != problem.SecondHistory), lastIf(b.Kind != problem.SecondHistory)),
			cmp.Compare(lastIf(!isOwnDisk(a)), lastIf(!isOwnDisk(b))),
		)
	})
	return found
}

// foldUnreachable turns an unreachable member into a detail of the problem with the same cause: the
// observer's broken link to it, or the quorum that lacks its vote.
func foldUnreachable(v View, found problem.List) problem.List {
	for _, m := range v.Nodes {
		from := slices.IndexFunc(found, func(p problem.Problem) bool {
			return p.Kind == problem.Unreachable && slices.Contains(p.Nodes, m.ID)
		})
		into := slices.IndexFunc(found, func(p problem.Problem) bool {
			if p.Kind == problem.Quorum {
				return m.Voter && v.Quorum().IsLost()
			}
			return p.Kind == problem.Link && slices.Contains(p.Nodes, v.From) && v.hasBrokenLinkTo(m.ID)
		})
		if from < 0 || into < 0 {
			continue
		}

		p := &found[into]
		if p.Detail != "" {
			p.Detail += ", "
			p.PublicDetail += ", "
		}
		p.Detail += nameWithError(m.Name, cmp.Or(m.networkError, m.Error))
		p.PublicDetail += nameWithError(m.Name, m.publicError)
		p.Nodes = append(p.Nodes, m.ID)
		found = slices.Delete(found, from, from+1)
	}
	return found
}

func nameWithError(name, errText string) string {
	if errText == "" {
		return name
	}
	return name + " (" + errText + ")"
}

// hasBrokenLinkTo reports whether the observer cannot reach a member that it knows to be running.
func (v View) hasBrokenLinkTo(id string) bool {
	isLink := func(p problem.Problem) bool { return p.Kind == problem.Link && slices.Contains(p.Nodes, id) }
	return slices.ContainsFunc(v.Nodes, func(m MemberView) bool {
		return m.ID == v.From && slices.ContainsFunc(m.Problems, isLink)
	})
}

// quorumProblems returns a problem if the cluster, or at least the observer, cannot commit.
func quorumProblems(v View) problem.List {
	q := v.Quorum()
	p := problem.Problem{Kind: problem.Quorum}

	switch {
	case v.DiskFailed && !q.IsLost() && !q.LacksWriters():
		return nil // a node that cannot write loses its leader, however good its links are
	case q.OthersMayCommit && !v.DiskFailed:
		p.Cause = v.NameOf(v.From) + " cannot commit, because it has no working link to the leader or to a quorum"
		p.Remedy = "check firewalls and the MTU, and run modmirror cluster status on the other voters"
	case q.Voters > 0 && q.IsLost():
		p.Cause = fmt.Sprintf("%s cannot commit, because it cannot reach %d of %s",
			v.NameOf(v.From), q.Voters-q.Alive, units.Count(q.Voters, "voter"))
		p.Remedy = "start them, check firewalls and the MTU, or see modmirror cluster recover if they are lost permanently"
	case q.Voters > 1 && q.LacksWriters():
		p.Cause = fmt.Sprintf("nothing new is committed, because only %d of %d voters can write", q.Writers(), q.Voters)
		p.Remedy = "fix the problems of the other voters"
	case v.Leader == "":
		p.Cause = v.NameOf(v.From) + " cannot commit, because there is no leader"
		p.Remedy = "if this lasts, run modmirror cluster status on each voter"
	default:
		return nil
	}
	return problem.List{p}
}

// memberProblems returns the problems that follow from a member's state. isExplained means that
// another problem says why the member is read-only.
func memberProblems(v View, m MemberView, isExplained bool) (found problem.List) {
	add := func(kind problem.Kind, cause string) {
		found = append(found, problem.Problem{Kind: kind, Nodes: []string{m.ID}, Cause: cause})
	}

	health := m.Health()
	switch {
	case health == Unreachable:
		add(problem.Unreachable, m.Name+" does not respond")
		found[0].Detail = cmp.Or(m.networkError, m.Error)
		found[0].PublicDetail = m.publicError
	case m.Roots == RootsDiffer:
		add(problem.Diverged, fmt.Sprintf("%s has a different catalog than %s: their roots differ at the same change",
			m.Name, v.NameOf(v.From)))
	case health == NotReady:
		add(problem.NotReady, m.Name+": "+m.Ready)
	case health == ReadOnly && !isExplained:
		add(problem.ReadOnly, m.Name+" takes no new artifacts: "+m.Writes)
	}

	if m.lacksBlobs() {
		add(problem.MissingBlobs,
			fmt.Sprintf("%s has been missing %s for %s", m.Name, units.Count(m.Missing, "blob"), Roughly(*m.MissingFor)))
	}
	return found
}

func (m MemberView) lacksBlobs() bool {
	return m.Alive && m.MissingFor != nil && *m.MissingFor > lagWarningAge
}

// publicError describes a failed request to a member for viewers who may not see the error itself.
func publicError(err error) string {
	if r, ok := errors.AsType[*peer.Refusal](err); ok {
		if isAboutIdentity(r) {
			// The advice deletes data, so it must stay with the name of the node that it is for.
			return r.Error()
		}
		return fmt.Sprintf("refused (%s); modmirror cluster status has the reason", r.Class)
	}
	return cmp.Or(networkError(err), "modmirror cluster status has the error")
}

// networkError returns the cause of a failed connection in a few words, or "" for other errors.
func networkError(err error) string {
	if errors.As(err, new(*peer.Refusal)) {
		return ""
	}

	if errors.As(err, new(*net.DNSError)) {
		return "its host name cannot be resolved"
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno.Error()
	}
	if e, ok := errors.AsType[net.Error](err); ok && e.Timeout() {
		return "timed out"
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, net.ErrClosed) {
		return "connection closed"
	}
	return ""
}

// upstreamProblems returns one problem for all members whose upstream is down.
func upstreamProblems(v View) problem.List {
	var ids []string
	var reason string
	for _, m := range v.Nodes {
		if m.Alive && m.Silent != "" {
			ids = append(ids, m.ID)
			reason = cmp.Or(reason, artifact.PublicText(errors.New(m.Silent), artifact.MaxReason))
		}
	}
	if len(ids) == 0 {
		return nil
	}

	state := " does not fetch, its upstream is unreachable: "
	if len(ids) > 1 {
		state = " do not fetch, their upstream is unreachable: "
	}
	return problem.List{{Kind: problem.UpstreamDown, Nodes: ids, Cause: v.namesOf(ids) + state + reason}}
}

// reportedProblems returns the problems that reachable members report. Each distinct problem is
// listed once, prefixed with the names of the affected members.
func reportedProblems(v View) (found problem.List) {
	for _, m := range v.Nodes {
		if !m.Alive {
			continue
		}
		for _, p := range m.Problems {
			p.Nodes = []string{m.ID}
			if i := found.Index(p); i >= 0 {
				found[i].Nodes = append(found[i].Nodes, m.ID)
			} else if p.Kind == problem.BucketOwner {
				// List this problem first, because fixing it also resolves others that it causes.
				found = slices.Insert(found, 0, p)
			} else {
				found = append(found, p)
			}
		}
	}

	for i, p := range found {
		found[i].Cause = v.namesOf(p.Nodes) + ": " + p.Cause
	}
	return found
}

func (v View) namesOf(ids []string) string {
	var names []string
	for _, id := range ids {
		names = append(names, v.NameOf(id))
	}
	return strings.Join(names, ", ")
}

// zoneRisks returns a warning for each zone whose loss would cost the cluster its quorum. It
// returns none for a single-zone cluster, or with --voters 1.
func zoneRisks(v View) (out problem.List) {
	zones, voters := map[string]bool{}, map[string]int{}
	for _, m := range v.Nodes {
		zones[m.Zone] = true
		if m.Voter {
			voters[m.Zone]++
		}
	}
	if len(zones) < 2 || v.Wanted < 2 {
		return nil
	}

	q := v.Quorum()
	for _, zone := range slices.Sorted(maps.Keys(voters)) {
		if q.Voters-voters[zone] < q.Needed() {
			out.Add(problem.ZoneRisk, fmt.Sprintf("zone %s has %d of %s: its loss stops commits",
				cmp.Or(zone, "(none)"), voters[zone], units.Count(q.Voters, "voter")), "")
		}
	}
	return out
}

// laggingZones returns a problem for each zone that is behind, unless a member's missing blobs
// explain it.
func laggingZones(v View) (found problem.List) {
	for _, z := range v.Zones {
		known := v.Leader != "" && z.Alive > 0 && !z.Complete.IsZero()
		explains := func(m MemberView) bool { return m.Zone == z.Zone && m.lacksBlobs() }
		if known && v.At.Sub(z.Complete) > lagWarningAge && !slices.ContainsFunc(v.Nodes, explains) {
			cause := fmt.Sprintf("zone %s is complete only through %s", cmp.Or(z.Zone, "-"), z.Complete.Format(time.RFC3339))
			found = append(found, problem.Problem{Kind: problem.ZoneBehind, Cause: cause})
		}
	}
	return found
}

// lagWarningAge is how long a blob may be missing before that is reported as a problem. It is
// generous because large zips take minutes on a slow link.
const lagWarningAge = 30 * time.Minute

// Roughly formats d as a whole number of a single unit, such as 45m or 3d.
func Roughly(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%dd", d/(24*time.Hour))
	case d >= 2*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	case d >= 2*time.Minute:
		return fmt.Sprintf("%dm", d/time.Minute)
	}
	return fmt.Sprintf("%ds", max(d, 0)/time.Second)
}
