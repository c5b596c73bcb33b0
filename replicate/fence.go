package replicate

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/replicate/catalog"
)

// Fence holds a node's evidence that its cluster's history is outdated. While it has any, the node
// commits no data, is not ready, and serves nothing that depends on tokens, removals or the policy.
//
// Package cluster gets evidence from peers, and package continuous from buckets. An unreachable
// peer or bucket neither gives evidence nor withdraws it, so the evidence is saved:
//
//	outdated.json   {"node":"…","cluster":"…","peer":{…},"bucket":{…},"served":[…]}
//
// The file is ignored unless both ids match, so a reset, a restore or a recovery ends its effect.
type Fence struct {
	dir      *dataDir
	proposer *Proposer
	log      *slog.Logger
	started  time.Time

	mu       sync.Mutex // held while state is replaced
	saveMu   sync.Mutex // held while the file is written
	state    atomic.Pointer[fenceState]
	epoch    atomic.Uint64
	outlived atomic.Int64 // founding time of the last copy that Outlive recorded, in Unix microseconds
}

const fenceName = "outdated.json"

type fenceState struct {
	Node    string   `json:"node"`
	Cluster string   `json:"cluster"`
	Peer    Evidence `json:"peer,omitzero"`
	Bucket  Evidence `json:"bucket,omitzero"`
	Served  []period `json:"served,omitempty"` // see [Fence.NoteService]; oldest first
}

// A period runs from the start of a boot to a time at which that boot was in service with a quorum.
type period struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

const maxPeriods = 100

// Evidence describes a history that is newer than this node's. The zero value means that there is
// none. Its texts name no module.
type Evidence struct {
	Address string `json:"address"` // of the peer or the bucket
	Cause   string `json:"cause"`
	Remedy  string `json:"remedy"`
	Copy    Copy   `json:"copy,omitzero"` // the peer's cluster
}

// IsZero reports whether there is no evidence.
func (e Evidence) IsZero() bool { return e.Cause == "" }

// Copy describes a cluster that was restored or recovered from this cluster's data. It may be a
// replacement, a test restore or a mistake.
type Copy struct {
	Cluster string    `json:"cluster"`
	Founded time.Time `json:"founded"`
	Changed bool      `json:"changed"` // it has made restrictions since, such as a revocation
}

// ErrOutdated means that the node's [Fence] has evidence.
var ErrOutdated = fmt.Errorf("this node's data is outdated; use another node, and see modmirror status on this one: %w",
	artifact.ErrUnavailable)

// Evidence returns the evidence that the operator should act on. f may be nil.
func (f *Fence) Evidence() Evidence {
	if f == nil {
		return Evidence{}
	}
	return f.state.Load().evidence()
}

func (s *fenceState) evidence() Evidence {
	if !s.Peer.IsZero() {
		return s.Peer
	}
	return s.Bucket
}

// Err returns [ErrOutdated] while there is evidence. f may be nil.
func (f *Fence) Err() error {
	if f.Evidence().IsZero() {
		return nil
	}
	return ErrOutdated
}

// Epoch returns a counter that grows whenever the evidence changes. f may be nil.
func (f *Fence) Epoch() uint64 {
	if f == nil {
		return 0
	}
	return f.epoch.Load()
}

// Peer returns the evidence from a peer.
func (f *Fence) Peer() Evidence { return f.state.Load().Peer }

// Bucket returns the evidence from a bucket.
func (f *Fence) Bucket() Evidence { return f.state.Load().Bucket }

// SetPeer replaces the evidence from a peer.
func (f *Fence) SetPeer(e Evidence) { f.update(func(s *fenceState) { s.Peer = e }) }

// SetBucket replaces the evidence from a bucket.
func (f *Fence) SetBucket(e Evidence) { f.update(func(s *fenceState) { s.Bucket = e }) }

// update puts new evidence in force before it waits for the disk, which may hang.
func (f *Fence) update(change func(*fenceState)) {
	old, s := f.swap(change)
	if s.Peer == old.Peer && s.Bucket == old.Bucket {
		return
	}
	f.epoch.Add(1)
	f.logState()

	if err := f.save(); err != nil {
		f.log.Error("a restart will forget whether this node is outdated", "err", err)
	}
}

// swap changes the state in memory.
func (f *Fence) swap(change func(*fenceState)) (old, changed fenceState) {
	f.mu.Lock()
	defer f.mu.Unlock()

	old = *f.state.Load()
	s := old
	change(&s)
	f.state.Store(&s)
	return old, s
}

// save writes the current state to the file.
func (f *Fence) save() error {
	f.saveMu.Lock()
	defer f.saveMu.Unlock()

	s := *f.state.Load()
	s.Node, s.Cluster = f.proposer.core.id, f.dir.clusterID()
	write := func() error { return disk.ReplaceJSON(filepath.Join(f.dir.path, fenceName), s) }
	return f.proposer.core.guard.write("save "+fenceName, write)
}

// NoteService saves that this boot is still in service. The caller must have seen a quorum. If a
// later boot meets a copy from this period, it knows that the copy is no replacement.
func (f *Fence) NoteService() {
	now := time.Now() // before the check, so that the period ends before any evidence
	if f.Err() != nil {
		return
	}

	f.swap(func(s *fenceState) {
		earlier := slices.DeleteFunc(slices.Clone(s.Served), func(p period) bool { return p.From.Equal(f.started) })
		s.Served = append(earlier, period{From: f.started, To: now})
		s.Served = s.Served[max(0, len(s.Served)-maxPeriods):]
	})

	_ = f.save() // the guard reports a disk fault, and the next call retries
}

func (f *Fence) logState() {
	if e := f.Evidence(); !e.IsZero() {
		f.log.Error("this node is outdated, and out of service", "cause", e.Cause, "remedy", e.Remedy)
	} else {
		f.log.Info("this node is no longer outdated")
	}
}

func readFence(dir string) (s fenceState, err error) {
	path := filepath.Join(dir, fenceName)
	if _, err := disk.ReadJSON(path, &s); err != nil {
		return s, fmt.Errorf("%s: %w; the file says whether this data directory is outdated: "+
			"delete it, and start the node while its peers and its bucket are reachable", path, err)
	}
	return s, nil
}

// SavedEvidence returns the evidence of the stopped node in dir, whose catalog belongs to cluster.
func SavedEvidence(dir, cluster string) (Evidence, error) {
	s, err := readFence(dir)
	if err != nil || s.Cluster != cluster {
		return Evidence{}, err
	}
	return s.evidence(), nil
}

// load reads the evidence of an earlier boot.
func (f *Fence) load() error {
	s, err := readFence(f.dir.path)
	if err != nil {
		return err
	}

	if s.Node == f.dir.id.Node && s.Cluster == cmp.Or(f.dir.clusterID(), f.dir.id.Cluster) {
		f.state.Store(&s)
	}
	if f.Err() != nil {
		f.logState()
	}
	return nil
}

// IsReplacedBy reports whether this node must step back for a copy of its cluster. A cluster that
// was in service after the copy was made never does, because the copy is then a test or a mistake.
// A cluster that was down steps back if it lacks a quorum, or the copy's changes.
func (f *Fence) IsReplacedBy(ctx context.Context, c Copy, hasQuorum bool) bool {
	switch {
	case f.wasUsedSince(ctx, c.Founded):
		return false
	case !hasQuorum:
		return true
	}
	return c.Changed && !f.servedThrough(c)
}

// servedThrough reports whether this boot or an earlier one was in service when c was made.
func (f *Fence) servedThrough(c Copy) bool {
	covers := func(p period) bool { return p.From.Before(c.Founded) && c.Founded.Before(p.To) }
	if slices.ContainsFunc(f.state.Load().Served, covers) {
		return true
	}
	return f.started.Before(c.Founded) && f.Err() == nil
}

// RestrictedSince reports whether the cluster may have made a restriction after t, such as a
// revocation.
func (f *Fence) RestrictedSince(ctx context.Context, t time.Time) bool {
	rows, complete := f.auditsSince(ctx, t)
	return !complete || slices.ContainsFunc(rows, func(a catalog.Audit) bool { return catalog.Restricts(a.Action) })
}

// wasUsedSince reports whether the cluster has made any audited change after t.
func (f *Fence) wasUsedSince(ctx context.Context, t time.Time) bool {
	rows, _ := f.auditsSince(ctx, t)
	return len(rows) > 0
}

// auditsSince returns the newest audit rows after t, and whether these are all.
func (f *Fence) auditsSince(ctx context.Context, t time.Time) (rows []catalog.Audit, complete bool) {
	rows, _ = f.dir.catalog.SearchAudits(ctx, catalog.AuditFilter{Limit: 1000}) // the catalog reports its own damage
	isEarlier := func(a catalog.Audit) bool { return a.Time.UnixMicro() <= t.UnixMicro() }
	complete = len(rows) == 0 || isEarlier(rows[0])
	return slices.DeleteFunc(rows, isEarlier), complete
}

// Outlive commits an audit row if this node was in service when the copy was made. By the
// time of that row, [Fence.IsReplacedBy] knows this on all nodes, and after restarts.
func (f *Fence) Outlive(ctx context.Context, c Copy) {
	// If the copy's clock is ahead, a row would not count yet. The caller's next check tries again.
	if time.Now().Before(c.Founded) {
		return
	}
	if !f.servedThrough(c) || f.outlived.Load() == c.Founded.UnixMicro() || f.wasUsedSince(ctx, c.Founded) {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	row := catalog.Audit{
		Time:   time.Now(),
		Actor:  "node " + f.proposer.core.id,
		Action: catalog.ActionClusterCopy,
		Reason: fmt.Sprintf("%.64q was restored or recovered while this cluster was in service", c.Cluster),
	}
	if f.proposer.Audit(ctx, row) == nil { // otherwise the caller's next check tries again
		f.outlived.Store(c.Founded.UnixMicro())
	}
}

type catchingUpKey struct{}

// CatchingUp returns a context in which an outdated leader may commit changes of the newer history.
func CatchingUp(ctx context.Context) context.Context {
	return context.WithValue(ctx, catchingUpKey{}, true)
}

// check returns an error if the fence stops c. Commands that a node needs to start, or an operator
// to resolve the conflict, always pass.
func (f *Fence) check(ctx context.Context, c catalog.Command) error {
	switch c := c.(type) {
	case catalog.ClusterCommand, catalog.RegisterCommand, catalog.LevelCommand, catalog.TrustCommand,
		catalog.ForgetCommand, catalog.HoldCommand, catalog.RebalanceCommand, catalog.BucketCommand:
		return nil
	case catalog.AuditCommand:
		if c.Audit.Action == catalog.ActionBucketTakeOver {
			return nil
		}
	}

	if err := f.Err(); err != nil && ctx.Value(catchingUpKey{}) == nil {
		return err
	}
	return nil
}
