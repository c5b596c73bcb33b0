package replicate

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// maxReports is how many reported roots are kept per peer. A history is needed because peers report
// at different times, and only roots at the same seq can be compared.
const maxReports = 64

// Roots compares the Merkle root of this node's catalog with those of its peers. Changes to the
// catalog are numbered by a sequence number, the seq. All nodes apply the same changes in the same
// order, so their roots must be equal at any given seq.
type Roots struct {
	catalog *catalog.DB
	core    *raftCore
	log     *slog.Logger
	own     catalog.Roots

	mu      sync.Mutex
	reports map[string][]rootReport // recent roots by node id, oldest first; guarded by mu
}

type rootReport struct {
	seq  int64
	root tlog.Hash
}

// Compare records the root that a peer reports for seq. If a quorum of the voters agrees on a root
// that differs from this node's, the local catalog has diverged. The node then leaves the cluster,
// and all reads of the catalog fail.
func (r *Roots) Compare(id string, seq int64, root tlog.Hash) {
	if id == r.core.id {
		return
	}

	r.mu.Lock()
	list := r.reports[id]
	latest := rootReport{seq: seq, root: root}
	if len(list) == 0 || list[len(list)-1] != latest {
		list = append(list, latest)
		r.reports[id] = list[max(0, len(list)-maxReports):]
	}
	r.mu.Unlock()

	r.compareAll()
}

// compareAll checks whether a quorum of the voters has reported a Merkle root that differs from
// this node's at the same seq. If so, it marks the catalog as diverged.
func (r *Roots) compareAll() {
	r.mu.Lock()
	if len(r.reports) == 0 {
		r.mu.Unlock()
		return
	}

	voters := r.core.voters()
	votes := map[rootReport]int{}
	for _, id := range voters {
		counted := map[rootReport]bool{}
		for _, rep := range r.reports[id] {
			if !counted[rep] {
				votes[rep]++
			}
			counted[rep] = true
		}
	}
	r.mu.Unlock()

	r.update()
	for rep, count := range votes {
		// Check the count before looking up this node's root, which is more expensive. The loop
		// runs about a hundred times for each applied entry.
		if count <= len(voters)/2 {
			continue
		}
		if own, ok := r.own.At(rep.seq); ok && own != rep.root {
			r.markDiverged(fmt.Errorf("after %d changes this node's catalog has the root %v, but %d of %d voters have %v: move the data directory away and start as a new node: %w",
				rep.seq, own, count, len(voters), rep.root, artifact.ErrDamaged))
			return
		}
	}
}

// Agrees reports whether a peer had the same root as this node, at the newest seq for which both
// roots are known. known is false if there is no such seq, as happens when one node is far behind.
func (r *Roots) Agrees(id string) (same, known bool) {
	r.update()
	r.mu.Lock()
	reports := slices.Clone(r.reports[id])
	r.mu.Unlock()

	for _, rep := range slices.Backward(reports) {
		if own, ok := r.own.At(rep.seq); ok {
			return own == rep.root, true
		}
	}
	return false, false
}

func (r *Roots) markDiverged(err error) {
	if !r.catalog.Diverge(err) {
		return
	}
	r.log.Error("this node has a different catalog than its cluster: it has stopped serving", "err", err)
	r.core.refusal.refuse(err)
}

// update computes this node's Merkle root for each catalog change applied since the last call.
func (r *Roots) update() {
	if err := r.own.Follow(r.catalog); err != nil && !errors.Is(err, artifact.ErrUnavailable) {
		r.log.Error("compute the roots of the catalog", "err", err)
	}
}
