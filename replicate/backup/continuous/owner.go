package continuous

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate"
)

// Only one cluster may write below a bucket prefix: the one that wrote the newest log segment. This
// file finds that segment (the tip) and checks whether this cluster may continue from it. A
// matching cluster ID is not enough, because an old copy of a data directory has the same ID, so
// the catalog must also contain the segment's entries.

var (
	// ErrForeign means that the bucket prefix holds a backup that this cluster cannot continue, so
	// it must neither write nor delete there.
	ErrForeign = errors.New("this cluster writes nothing there")

	// ErrUnclaimed means that the prefix is available to this cluster, but the leader has not
	// written a segment yet. It matches [artifact.ErrUnavailable].
	ErrUnclaimed = fmt.Errorf("the leader has not begun the backup to the bucket yet: %w", artifact.ErrUnavailable)
)

// backupMarkerName is the marker object written by "modmirror backup". Such a backup manages its
// own blobs, so it cannot share a prefix with a continuous one.
const backupMarkerName = "modmirror-backup"

// Cluster lets the backup code read and update the cluster's replicated state through the local
// node.
type Cluster struct {
	Replica *replicate.Node
	Sync    func(context.Context) error // waits until the node has applied all earlier commits
}

// Owner returns nil if c owns the backup in the bucket, meaning that it wrote the newest log
// segment. Otherwise it returns an error matching [ErrForeign] or [ErrUnclaimed], or the error from
// a failed bucket request. It can be called on any node and makes three requests.
func Owner(ctx context.Context, store bucket.Store, c Cluster) error {
	t, err := findTip(ctx, store, c)
	if err != nil {
		return err
	}

	if c.Replica.Histories.Facts().IsCloneOf(t.owner, store.String()) {
		return conflict{address: store.String()}
	}
	if t.owner != c.Replica.Cluster() || c.Replica.Histories.Facts().MayBeClone {
		return ErrUnclaimed
	}
	return nil
}

// WrittenBy reports whether the newest log segment in the bucket was written by c or by a copy of
// its data directory. It returns false if the bucket cannot be read.
func WrittenBy(ctx context.Context, store bucket.Store, c Cluster) bool {
	t, _ := findTip(ctx, store, c)
	return t.owner == c.Replica.Cluster()
}

// A tip describes the newest segment in the bucket.
type tip struct {
	number int64  // 0 if there are no segments
	owner  string // the id of the cluster that wrote last
	// markerSegment is the segment number stored in the bucket's marker object, which is updated
	// only periodically and may lag behind.
	markerSegment int64
	lastIntact    *segment // the newest segment that can be read; may be nil
	movedTo       string   // the address at which the backup went on; set only by [Writer.findTip]
}

// rulesVersion changes whenever the tokens, removals or policy in the bucket do.
type rulesVersion struct {
	owner string
	audit AuditFingerprint
}

func (t tip) rules() rulesVersion {
	if t.lastIntact == nil || t.lastIntact.Audit == nil {
		return rulesVersion{owner: t.owner}
	}
	return rulesVersion{t.owner, *t.lastIntact.Audit}
}

// findTip locates the newest segment. The error matches [ErrForeign] unless the segment was written
// by c, or by a cluster from which c was restored or recovered.
func findTip(ctx context.Context, store bucket.Store, c Cluster) (t tip, err error) {
	last, m, err := lastNumber(ctx, store)
	if err != nil {
		return t, err
	}
	if last == 0 {
		return t, checkNoOtherBackup(ctx, store)
	}

	t = tip{number: last, markerSegment: m.Segment, owner: m.Cluster}
	if t.lastIntact, err = newestIntact(ctx, store, 1, last); err != nil {
		return t, err
	}
	if t.lastIntact != nil && t.lastIntact.Number >= m.Segment {
		t.owner = t.lastIntact.Cluster
	}

	switch t.owner {
	case "":
		return t, damaged(store, logPrefix, "no segment can be read, so the owner is unknown; "+
			"if that persists and no other cluster uses the prefix, run modmirror bucket take-over")
	case c.Replica.Cluster():
		return t, checkHistory(ctx, store, c, t.lastIntact)
	}

	if ok, err := c.Replica.Catalog.DescendsFrom(ctx, t.owner); err != nil || ok {
		return t, err
	}
	return t, fmt.Errorf("%s belongs to cluster %.64q, so %w; if this mirror has lost its data, stop all nodes and run "+
		"modmirror restore %[1]s --replace; if it is another mirror, give --bucket another prefix",
		store, t.owner, ErrForeign)
}

// checkNoOtherBackup returns an error matching [ErrForeign] if "modmirror backup" uses the prefix.
func checkNoOtherBackup(ctx context.Context, store bucket.Store) error {
	_, err := store.Stat(ctx, backupMarkerName)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return fmt.Errorf("%s holds a backup made by modmirror backup, so %w; give --bucket another prefix", store, ErrForeign)
}

// checkHistory returns an error if log segment s was written by this cluster but contains Raft or
// audit log entries that the cluster no longer has. That means the cluster has lost commits, such
// as token revocations.
func checkHistory(ctx context.Context, store bucket.Store, c Cluster, s *segment) error {
	if s == nil || s.Cluster != c.Replica.Cluster() {
		return nil
	}

	hasEntries, err := c.hasEntriesOf(ctx, s)
	if err != nil {
		return err
	}
	hasAudit, auditKnown, err := s.Audit.IsIn(ctx, c.Replica.Catalog.Reader)
	if err != nil {
		return err
	}

	if hasEntries && (hasAudit || !auditKnown) {
		return nil
	}
	return fmt.Errorf("%s has commits that this cluster lacks, so %w; see modmirror status", store, ErrForeign)
}

// hasEntriesOf reports whether the cluster has applied the same Raft entries that segment s holds.
// It compares the segment's last entry and its Merkle root, as far as these are available.
func (c Cluster) hasEntriesOf(ctx context.Context, s *segment) (bool, error) {
	local, err := c.Replica.Catalog.Point(ctx)
	if err != nil {
		return false, err
	}
	if local.Index < s.Last { // this node may simply be lagging behind the leader
		if err := c.Sync(ctx); err != nil {
			return false, err
		}
		if local, err = c.Replica.Catalog.Point(ctx); err != nil {
			return false, err
		}
	}

	entry, err := c.Replica.Bucket.Entry(s.Last)
	inRaftLog := err == nil
	// Applying an empty Raft entry does not always advance local.Index, so it is enough to find
	// such an entry in the log.
	isApplied := local.Index >= s.Last || inRaftLog && len(entry.Data) == 0
	sameEntry := !inRaftLog || s.LastSum == "" || entrySum(entry) == s.LastSum
	sameRoot := s.Point == nil || local.Seq > s.Point.Seq || local.Root == s.Point.Root

	// If the entry is no longer in the Raft log and the catalog has grown since, recompute the
	// Merkle root that the catalog had at the time of the segment.
	if !inRaftLog && s.Point != nil && local.Seq > s.Point.Seq {
		root, err := c.Replica.Catalog.RootAt(ctx, s.Point.Seq)
		if err != nil {
			return false, err
		}
		sameRoot = root == s.Point.Root
	}
	return isApplied && sameEntry && sameRoot, nil
}
