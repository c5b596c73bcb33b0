package ledger

import (
	"context"
	"crypto/sha256"
	"maps"
	"slices"
	"time"

	"modmirror/mirror/base/task"
	"modmirror/mirror/guard/ledger"
	"modmirror/replicate"
)

// Losses knows when download history has left the cluster, with a removed node or in a restore.
//
// The catalog still tells which zips were stored by then, and clients can have downloaded only those.
// So a query names them in place of the lost rows, and a query about other versions is complete.
type Losses struct {
	Replica  *replicate.Node
	IsLeader func() bool
}

// Run records the time of each loss as a mark, until ctx is done.
func (l *Losses) Run(ctx context.Context) {
	const pause = 250 * time.Millisecond // limits the work while the catalog is busy
	marks := l.Replica.Policies
	for task.Sleep(ctx, pause) {
		changed := l.Replica.Wake()
		if l.IsLeader() && marks.CanMark() {
			// After an error, the loss counts as current until the next change of the catalog.
			if _, undated, err := l.read(ctx, nil); err == nil {
				_ = marks.Mark(ctx, undated, marks.Now())
			}
		}
		task.Await(ctx, changed)
	}
}

// read returns the times of the losses, and the marks of those that have none yet. It skips the nodes
// whose ledgers were copied to another node.
func (l *Losses) read(ctx context.Context, copied []string) (times []time.Time, undated []string, _ error) {
	departed, err := l.Replica.Catalog.Departed(ctx)
	if err != nil {
		return nil, nil, err
	}

	var keys []string
	for _, id := range departed {
		if !slices.Contains(copied, id) {
			sum := sha256.Sum256([]byte("lost ledger\n" + id))
			keys = append(keys, string(sum[:16]))
		}
	}

	dated, err := l.Replica.Policies.Marks(ctx, keys)
	undated = slices.DeleteFunc(keys, func(key string) bool { return !dated[key].IsZero() })
	return slices.Collect(maps.Values(dated)), undated, err
}

// last returns the time up to which the given ledgers may lack downloaded versions, or the zero time.
func (l *Losses) last(ctx context.Context, ledgers []ledger.Coverage) (time.Time, error) {
	var copied []string
	times := []time.Time{{}}
	for _, c := range ledgers {
		copied = append(copied, c.Nodes...)
		times = append(times, c.LostUntil)
	}

	dated, undated, err := l.read(ctx, copied)
	if len(undated) > 0 {
		times = append(times, l.Replica.Now())
	}
	return slices.MaxFunc(append(times, dated...), time.Time.Compare), err
}

// addLost completes the result of q with the downloads that the ledgers may have lost.
func (s *Queries) addLost(ctx context.Context, q clusterQuery, a *ledger.Answer, ledgers []ledger.Coverage) error {
	if s.Losses == nil || q.Kind != "" && q.Kind != ledger.Fetched {
		return nil
	}

	until, err := s.Losses.last(ctx, ledgers)
	hasExpired := s.config.Members.Now().Sub(until) > time.Duration(s.config.Keep)
	if err != nil || hasExpired || until.Before(q.Since) {
		return err
	}

	hasRow := ledger.LastUses{}
	for _, row := range a.Rows {
		hasRow.Add(row)
	}

	isAffected := false
	for stored, err := range s.Losses.Replica.Catalog.StoredUntil(ctx, until, q.wantsPath) {
		if err != nil {
			return err
		}
		if !q.keep(stored.Module) {
			continue
		}

		isAffected = true
		if !q.namesLost {
			break
		}
		if mv := stored.Module; hasRow[mv].IsZero() {
			hasRow[mv] = until
			a.Rows = append(a.Rows, ledger.Row{Client: ledger.UnknownClient, Module: mv.Path, Version: mv.Version,
				First: stored.At.Truncate(time.Second), Last: until.UTC().Truncate(time.Second)})
		}
	}

	if isAffected {
		a.Warnings = append(a.Warnings, "clients may be missing: some download history up to "+
			until.UTC().Format(time.RFC3339)+" is lost, as after a restore or the removal of a node")
		*a = ledger.Merge(*a)
	}
	return nil
}
