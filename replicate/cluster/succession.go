package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/task"
	"modmirror/replicate"
	"modmirror/replicate/peer"
)

// succession gives the node's [replicate.Fence] the evidence that peers have. A node of a restored
// or recovered copy of this cluster says so when it refuses a request.
type succession struct {
	members *Members
	fence   *replicate.Fence

	mu      sync.Mutex     // guards the fields below
	copy    replicate.Copy // the newest known copy; zero if there is none
	address string         // of one of its nodes
	heardAt time.Time
}

func newSuccession(m *Members, fence *replicate.Fence) *succession {
	saved := fence.Peer()
	return &succession{members: m, fence: fence, copy: saved.Copy, address: saved.Address}
}

// hear handles the refusal by a node of a copy.
func (s *succession) hear(address string, c peer.Successor) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.Founded.Before(s.copy.Founded) {
		return
	}

	// If several nodes of the copy answer, stay with one, so that the evidence is stable.
	_, hasMember := s.memberAt(s.address)
	_, isMember := s.memberAt(address)
	if c.Cluster != s.copy.Cluster || isMember && !hasMember {
		s.address = address
	}
	c.Changed = c.Changed || c.Cluster == s.copy.Cluster && s.copy.Changed
	s.copy, s.heardAt = replicate.Copy(c), time.Now()
	s.judge()
}

// poll updates the fence, because the quorum may have come or gone. A follower also takes the
// leader's evidence from the bucket.
func (s *succession) poll(ctx context.Context) {
	lead, _ := s.members.Leader()
	if status, ok := s.members.LeaderStatus(); ok && status.ID == lead.ID {
		s.fence.SetBucket(status.Outdated)
	}

	s.mu.Lock()
	c := s.copy
	s.judge()
	s.mu.Unlock()

	if c.Cluster != "" {
		s.fence.Outlive(ctx, c)
	}
}

const noteServiceEvery = 10 * time.Second

// run records that this node is in service while a member is missing, until ctx is done. An operator
// may be recovering that member by mistake, and an idle cluster leaves no other trace.
func (s *succession) run(ctx context.Context) {
	isMissing := func(m peer.Member) bool {
		seen, _ := s.members.Seen(m.ID)
		return !seen.Healthy
	}

	for task.Sleep(ctx, noteServiceEvery) {
		if slices.ContainsFunc(s.members.Others(), isMissing) && s.hasQuorum() {
			s.fence.NoteService()
		}
	}
}

// judge sets or withdraws the evidence. The caller holds mu.
func (s *succession) judge() {
	if s.copy.Cluster == "" {
		return
	}

	// By removing the member, the operator has decided against the copy.
	member, isMember := s.memberAt(s.address)
	hasQuorum := s.hasQuorum()
	if hasQuorum && !isMember || !s.fence.IsReplacedBy(context.Background(), s.copy, hasQuorum) {
		s.fence.SetPeer(replicate.Evidence{})
		return
	}

	otherwise := "start the other voters of this cluster"
	if hasQuorum {
		otherwise = "stop it and run modmirror cluster remove " + member.Name
	}
	s.fence.SetPeer(replicate.Evidence{
		Address: s.address,
		Copy:    s.copy,
		Cause: fmt.Sprintf("its cluster was restored or recovered without it at %s, as cluster %s",
			s.copy.Founded.Format(time.RFC3339), ShortID(s.copy.Cluster)),
		Remedy: "stop this node, run modmirror cluster reset --keep-blobs on it, and start it with --join; " +
			"if the new cluster is a mistake, " + otherwise,
	})
}

func (s *succession) memberAt(address string) (peer.Member, bool) {
	others := s.members.Others()
	i := slices.IndexFunc(others, func(m peer.Member) bool { return m.Address == address })
	if i < 0 {
		return peer.Member{}, false
	}
	return others[i], true
}

// hasQuorum reports whether most voters answer. It needs no leader, so an election changes nothing.
func (s *succession) hasQuorum() bool {
	var q Quorum
	for id := range s.members.voters() {
		q.Voters++
		if seen, _ := s.members.Seen(id); seen.Healthy || id == s.members.self().ID {
			q.Alive++
		}
	}
	return q.Spare() >= 0
}

// check adds a problem if a copy runs beside this cluster.
func (s *succession) check(l *problem.List) {
	// Do not wait for mu here: judge holds it while it saves the evidence, and the disk may hang.
	if s.fence.Err() != nil {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	member, isMember := s.memberAt(s.address)
	if isMember && time.Since(s.heardAt) < ruleReportTTL {
		l.Add(problem.Link,
			member.Name+" runs a restored or recovered copy of this cluster, and the two share no changes",
			"take one of them out of the load balancer; see \"Outdated nodes\" in docs/backup-and-recovery.md")
	}
}
