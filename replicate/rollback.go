package replicate

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// After an upgrade, a cluster keeps its feature level for a week: the rollback window. It starts
// when the node table shows that all members support a higher level. The leader commits that time,
// so restarts and elections do not move the end.
//
// The previous release does not know the start, and leaves it in the catalog after a rollback. But
// its nodes register with their lower level. So the leader clears the start while the table has such
// a node, and before it registers a node whose level has changed. Each upgrade thus gets a full week.

// rollbackWindow is how long a cluster keeps its feature level after its last node was upgraded.
const rollbackWindow = 7 * 24 * time.Hour

// Rollback describes the rollback window, in which the previous release can take over again.
type Rollback struct {
	Until   time.Time `json:"until"`
	Pending []string  `json:"pending"` // the features that are off until the window ends
}

// String describes the window for the status.
func (r Rollback) String() string {
	return "possible until " + r.Until.Format(time.RFC3339) + ", or until you run modmirror cluster finalize; " +
		"off until then: " + strings.Join(r.Pending, "; ")
}

// upgradeState is what the catalog knows about an upgrade.
type upgradeState struct {
	level      int       // the cluster's
	supported  int       // the highest level that all members have registered; at least level
	hasOldNode bool      // a registered node supports no higher level than the cluster's
	start      time.Time // of the rollback window; zero if none is recorded
}

func (f *Levels) readUpgrade(s catalog.Tx) (u upgradeState, err error) {
	u.level = s.Level()

	peers, err := s.Peers()
	if err != nil {
		return u, err
	}
	u.hasOldNode = slices.ContainsFunc(peers, func(p catalog.Peer) bool { return p.Level <= u.level })

	// This node's row counts too. Until it has registered, that may be the only trace of a rollback.
	if u.supported, err = f.commonLevel(s, ""); err != nil {
		return u, err
	}
	u.start, err = s.RollbackStart()
	return u, err
}

// windowEnd returns the end of the rollback window. One that is about to start counts from now.
func (f *Levels) windowEnd(ctx context.Context, u upgradeState, now time.Time) (time.Time, error) {
	if u.start.IsZero() || u.hasOldNode {
		return now.Add(rollbackWindow), nil
	}
	start, err := f.catalog.ActualTime(ctx, u.start, now)
	return start.Add(rollbackWindow), err
}

func (f *Levels) describeRollback(ctx context.Context, u upgradeState) (*Rollback, error) {
	now, _ := f.now()
	end, err := f.windowEnd(ctx, u, now)
	if err != nil {
		return nil, err
	}
	return &Rollback{Until: end.UTC().Truncate(time.Second), Pending: catalog.FeaturesAbove(u.level)}, nil
}

// prepareRegistration clears the start of the rollback window if node was upgraded or rolled back.
// Only the leader calls it.
func (f *Levels) prepareRegistration(ctx context.Context, p *Proposer, node catalog.Peer) error {
	var start time.Time
	err := f.catalog.View(func(s catalog.Tx) error {
		old, ok, err := s.Peer(node.ID)
		if ok && old.Level != node.Level {
			start, err = s.RollbackStart()
		}
		return err
	})
	if err != nil || start.IsZero() {
		return err
	}
	return p.proposeAsLeader(ctx, catalog.ClearRollbackStart())
}

// FinalizeUpgrade ends the rollback window for an operator, and raises the feature level to the
// newest one. It returns the level as it was, whose Rollback is nil if nothing was left to do.
func (p *Proposer) FinalizeUpgrade(ctx context.Context, actor string, dryRun bool) (Level, error) {
	l, err := AwaitLevel(ctx, p.levels.supported, p.levels.Level)
	switch {
	case err != nil || l.Now >= l.Newest:
		return l, err
	case len(l.Waits) > 0:
		return l, artifact.Rejected("the upgrade is not complete: %s; upgrade every node, and remove lost ones "+
			"with modmirror cluster remove", strings.Join(l.Waits, ", "))
	case l.Rollback == nil:
		return l, p.levels.checkLevel(l.Newest)
	case dryRun:
		return l, nil
	}

	if err := p.auditFinalize(ctx, actor, l.Now, l.Newest); err != nil {
		return l, err
	}
	return l, p.commit(ctx, catalog.LevelCommand{Level: int64(l.Newest), By: p.levels.self})
}

// auditFinalize records the end of the rollback window. It comes before the rise, so its time is one
// to which the previous release can restore the bucket.
func (p *Proposer) auditFinalize(ctx context.Context, actor string, from, to int) error {
	reason := fmt.Sprintf("end the rollback window, and raise the feature level from %d to %d", from, to)
	return p.Audit(ctx, catalog.Audit{Actor: actor, Action: catalog.ActionFinalize, Reason: reason})
}

// windowTimer starts and ends the rollback window during one term of a leader.
type windowTimer struct {
	levels   *Levels
	proposer *Proposer

	start time.Time // the recorded start to which due belongs
	due   time.Time // the end of the window on the monotonic clock
}

// step records or clears the start of the window, or raises the level if the window has ended.
func (w *windowTimer) step(ctx context.Context) error {
	var u upgradeState
	err := w.levels.catalog.View(func(s catalog.Tx) (err error) {
		u, err = w.levels.readUpgrade(s)
		return err
	})
	if err != nil || u.level >= w.levels.supported || !catalog.HasRollbackWindow(u.level) {
		return err
	}

	if u.hasOldNode && !u.start.IsZero() {
		return w.proposer.proposeAsLeader(ctx, catalog.ClearRollbackStart())
	}

	now, isConfirmed := w.levels.now()
	if !isConfirmed || u.supported == u.level {
		return nil
	}
	if u.start.IsZero() {
		return w.begin(ctx, now)
	}

	if ended, err := w.hasEnded(ctx, u, now); err != nil || !ended {
		return err
	}
	if err := w.proposer.auditFinalize(ctx, "node "+w.proposer.name, u.level, u.supported); err != nil {
		return err
	}
	return w.levels.commitLevel(ctx, w.proposer, u.level, u.supported)
}

// begin records the start of the window as a timestamp of the catalog. A clock that is behind then
// cannot put it before the last change, and a time in the future is corrected like any other.
func (w *windowTimer) begin(ctx context.Context, now time.Time) error {
	lastChange, err := w.levels.catalog.Clock(ctx)
	if err != nil {
		return err
	}
	if err := w.proposer.proposeAsLeader(ctx, catalog.ClockCommand{At: now.UnixMicro()}); err != nil {
		return err
	}

	start := time.UnixMicro(max(now.UnixMicro(), lastChange.UnixMicro()+1))
	if err := w.proposer.proposeAsLeader(ctx, catalog.SetRollbackStart(start)); err != nil {
		return err
	}
	w.start, w.due = start, time.Now().Add(rollbackWindow)

	w.levels.log.Info("all nodes are upgraded; a rollback is possible for 7 days, or until modmirror cluster finalize")
	return nil
}

// hasEnded reports whether the window is over. Fewer than three voters cannot outvote a clock that
// jumps ahead, so there the monotonic clock must agree.
func (w *windowTimer) hasEnded(ctx context.Context, u upgradeState, now time.Time) (bool, error) {
	end, err := w.levels.windowEnd(ctx, u, now)
	if err != nil {
		return false, err
	}
	if !w.start.Equal(u.start) {
		w.start, w.due = u.start, time.Now().Add(end.Sub(now))
	}

	canOutvote := len(w.proposer.core.voters()) >= 3
	return !now.Before(end) && (canOutvote || time.Until(w.due) <= 0), nil
}
