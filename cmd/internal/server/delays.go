package server

import (
	"context"
	"sync"
	"time"

	"modmirror/mirror/base/report/problem"
	"modmirror/replicate/cluster"
)

// delay describes background work that is behind. It is reported as a problem once it has lasted
// for gracePeriod, which matches the duration in the corresponding alert rule.
type delay struct {
	kind          problem.Kind
	cause, remedy string
	gracePeriod   time.Duration
}

// delays tracks which background work is behind schedule (see [delay]), and since when. The zero
// value is ready to use.
type delays struct {
	refreshed time.Time // used only by refresh

	mu      sync.Mutex
	current []delay             // guarded by mu
	since   map[delay]time.Time // guarded by mu
}

const (
	delaysEvery = 10 * time.Second // the time between two refreshes
	// maxLag is how many catalog changes a node may trail the leader by before it counts as behind.
	maxLag = 1000
	// maxHeadAge is how long the cluster may go without successfully checking a checksum database
	// for its latest tree head. Nodes normally check every hour.
	maxHeadAge = 2 * time.Hour
)

// refresh calls find to update the list of delayed work, at most once per delaysEvery.
func (d *delays) refresh(find func() []delay) {
	if time.Since(d.refreshed) < delaysEvery {
		return
	}

	d.refreshed = time.Now()
	late := find()
	since := map[delay]time.Time{}

	d.mu.Lock()
	defer d.mu.Unlock()
	for _, l := range late {
		since[l] = d.since[l]
		if since[l].IsZero() {
			since[l] = d.refreshed
		}
	}
	d.current = late
	d.since = since
}

// problems adds the delays that have outlasted their grace period.
func (d *delays) problems(_ context.Context, l *problem.List) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, late := range d.current {
		if time.Since(d.since[late]) >= late.gracePeriod {
			l.Add(late.kind, late.cause, late.remedy)
		}
	}
}

// findDelays returns the background work that is currently behind. A delay's text is part of its
// map key, so the text must stay the same while the delay lasts.
func (r *reporter) findDelays(ctx context.Context) (all []delay) {
	n := r.n
	reportAfter := func(gracePeriod time.Duration, kind problem.Kind, cause, remedy string) {
		all = append(all, delay{kind: kind, cause: cause, remedy: remedy, gracePeriod: gracePeriod})
	}

	if leader, ok := n.members.LeaderStatus(); ok {
		if self, err := n.replica.Status(ctx); err == nil && leader.Seq-self.Seq > maxLag {
			reportAfter(10*time.Minute, problem.Behind,
				"the catalog has been far behind the leader's for 10 minutes", "check the disk and the network")
		}
	}
	if max(n.slowestWrite(), n.replica.Slow()) > 0 {
		reportAfter(5*time.Minute, problem.SlowDisk,
			"writes to the disk have been slow for 5 minutes, so other nodes fetch in its place", "check the disk")
	}

	if n.modules.Fetcher.Backlog().Age() > 10*time.Minute {
		reportAfter(0, problem.Backlog,
			"served files have been uncommitted for 10 minutes, and may exist only on this node",
			"check the quorum, the links to the voters, and the node's log")
	}

	others := n.members.Reachable()
	for _, db := range n.storage.databases {
		st, err := db.Status(ctx)
		// The error is ignored here, because the readiness check reports a damaged catalog.
		if err != nil {
			continue
		}
		if st.Follow.Behind > 0 {
			reportAfter(30*time.Minute, problem.Behind,
				"tiles of "+st.Name+" have been missing for 30 minutes, so lookups can fail in an outage",
				"see the node's log")
		}

		justStarted := time.Since(n.started) < maxHeadAge
		confirmed := time.Since(st.Checked) < maxHeadAge || hasRecentHead(others, st.Name)
		if !st.Offline && !justStarted && !confirmed {
			reportAfter(5*time.Minute, problem.SumDB,
				"no source has confirmed the tree head of "+st.Name+" for 2 hours",
				"modmirror status has the last errors")
		}
	}

	if _, err := n.upkeep.collector.Err(); err != nil {
		reportAfter(6*time.Hour, problem.Room,
			"garbage collection has failed for 6 hours", "modmirror status on this node has the reason")
	}
	if n.upkeep.evictor.IsOver() {
		reportAfter(6*time.Hour, problem.Room, "the zips have exceeded --max-size for 6 hours",
			"see the node's log")
	}
	if n.backup.HasCache() && n.backup.Cache.Status().Over != "" {
		reportAfter(5*time.Minute, problem.Room,
			"the zips have exceeded --cache-size for 5 minutes, because they are not safe in the bucket",
			"see modmirror status on this node")
	}
	if n.upkeep.eraser.Left() > 0 {
		reportAfter(12*time.Hour, problem.Room,
			"removed or evicted zips have not been deleted for 12 hours", "see the node's log")
	}
	return all
}

// hasRecentHead reports whether any of the nodes has confirmed the tree head of the checksum
// database within maxHeadAge.
func hasRecentHead(nodes []cluster.Status, database string) bool {
	for _, node := range nodes {
		for _, head := range node.Heads {
			if head.Database == database && time.Since(head.Checked) < maxHeadAge {
				return true
			}
		}
	}
	return false
}
