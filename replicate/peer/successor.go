package peer

import (
	"encoding/json"
	"time"
)

// successorHeader carries [Refusal.Successor] as JSON. Older releases neither send nor read it.
const successorHeader = "Modmirror-Successor"

// Successor describes a cluster that was restored or recovered from another one.
type Successor struct {
	Cluster string    `json:"cluster"`
	Founded time.Time `json:"founded"`
	Changed bool      `json:"changed"` // it has made restrictions since, such as a revocation
}

// OnSuccessor makes the link call f whenever a node of a successor of this node's cluster refuses a
// request. The request returns after f does.
func (l *Link) OnSuccessor(f func(addr string, s Successor)) { l.onSuccessor.Store(&f) }

// refusePredecessor returns a refusal if this node's cluster is a successor of the caller's. Only
// the caller knows whether it must step back, so the text has no advice that discards data.
func (l *Link) refusePredecessor(h, self Hello) *Refusal {
	if h.Cluster == "" || h.Cluster == self.Cluster || l.config.Succeeds == nil {
		return nil
	}
	s, ok := l.config.Succeeds(h.Cluster)
	if !ok {
		return nil
	}

	r := Refuse(ForeignCluster, "%v belongs to cluster %s, which was recovered without it on %s, as cluster %s, "+
		"to which %v belongs; see modmirror status on %[1]v, and docs/backup-and-recovery.md",
		h, short(h.Cluster), s.Founded.UTC().Format(time.DateOnly), short(self.Cluster), self)
	r.Successor = &s
	return r
}

// readSuccessor completes a received refusal from its successorHeader, if that is valid.
func (l *Link) readSuccessor(r *Refusal, header string) {
	var s Successor
	if json.Unmarshal([]byte(header), &s) != nil || !isID(s.Cluster) {
		return
	}

	s.Founded = s.Founded.UTC()
	r.Successor = &s
	if f := l.onSuccessor.Load(); f != nil {
		(*f)(r.By, s)
	}
}
