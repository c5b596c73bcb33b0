package sites

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
	"modmirror/mirror/remote/rules"
	"modmirror/replicate/catalog"
)

const (
	commitTimeout = time.Minute // bounds one call of commit; the next call continues the work
	maxAttempts   = 5           // an attempt fails if another node commits the same rules meanwhile
	parallel      = 32          // commands that are proposed at once, so that they share a log entry
)

// step proposes one command.
type step func(context.Context) error

// commit makes the catalog agree with the rules in force. Any number of nodes can do so at once.
func (s *Site) commit(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()

	if !s.committing.Acquire(ctx) {
		return fmt.Errorf("earlier rules are still being committed: %w", artifact.ErrUnavailable)
	}
	defer s.committing.Release()

	for range maxAttempts {
		err = s.commitOnce(ctx)
		if !errors.Is(err, artifact.ErrStale) {
			break
		}
		if err := s.config.Sync(ctx); err != nil {
			return err
		}
	}
	return err
}

func (s *Site) commitOnce(ctx context.Context) error {
	// Read the decisions before the signed rules, because nodes commit them in the opposite order.
	// Then no decision comes from newer rules than this node knows, so it undoes none by mistake.
	have, _, err := s.config.Replica.Sites.Decisions(ctx)
	if err != nil {
		return err
	}
	stored, err := s.load(ctx)
	if err != nil {
		return err
	}

	a := s.inForce.Load()
	if err := s.commitStatement(ctx, a, stored); err != nil {
		return err
	}

	g, running := errgroup.WithContext(ctx)
	g.SetLimit(parallel)
	next, changed, unreadable := s.nextPolicy(a, have.Policy)
	if changed && unreadable == nil {
		g.Go(func() error { return s.config.Replica.Policies.Apply(running, next) })
	}
	for _, steps := range [][]step{s.removalSteps(a, have), s.blockSteps(a, have), s.ownershipSteps(a, have)} {
		for _, step := range steps {
			g.Go(func() error { return step(running) })
		}
	}
	if err := errors.Join(g.Wait(), unreadable); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.inForce.Load().Digest == a.Digest && s.pending.Swap(false) {
		s.changes.Add(1)
	}
	return nil
}

// commitStatement commits the signed rules. A link brings a new statement with each poll, and its
// nonce prevents a replay. So there, a statement about the same rules is not worth an entry.
func (s *Site) commitStatement(ctx context.Context, a *adoption, stored storedRules) error {
	sameRules := stored.Digest == a.Digest && a.hasSignerOf(stored.signedStatement)
	if sameRules && (a.For != rules.ForBundle || !stored.isOlder(a.signedStatement)) {
		return nil
	}

	row, err := a.row()
	if err != nil {
		return err
	}
	return s.config.Replica.Sites.AdoptRules(ctx, catalog.AdoptRulesCommand{Adopted: row, Replaces: stored.id})
}

// removalSteps returns the steps that add the centre's new removals, and undo its former ones.
func (s *Site) removalSteps(a *adoption, have catalog.Decisions) (steps []step) {
	retention := s.config.Replica.Retention
	want := a.removals()

	for _, r := range have.Removals {
		w, wanted := want[r.Module]
		switch {
		case r.By != byCentre || wanted && w.Reason == r.Reason:
			delete(want, r.Module)
		case !wanted:
			r.Time, r.Reason = now(), "the centre has undone the removal"
			steps = append(steps, func(ctx context.Context) error { return retention.Undo(ctx, r) })
		}
	}

	for _, r := range want {
		if catalog.CheckRemoval(r) != nil { // an alias need not be a valid module, and then it is never served
			continue
		}
		steps = append(steps, func(ctx context.Context) error {
			_, err := retention.Remove(ctx, r)
			return err
		})
	}
	return steps
}

// blockSteps returns the steps that add the centre's new blocks, and lift its former ones.
func (s *Site) blockSteps(a *adoption, have catalog.Decisions) (steps []step) {
	replica := s.config.Replica
	want := map[module.Version]artifact.Block{}
	for _, b := range a.rules.Blocks {
		want[b.At()] = artifact.Block{Module: b.At(), Time: b.Time, Source: byCentre, Reason: b.Reason}
	}

	for _, b := range have.Blocks {
		if _, wanted := want[b.Module]; !wanted && b.Source == byCentre {
			b.Time, b.Reason = now(), "the centre has lifted the block"
			steps = append(steps, func(ctx context.Context) error { return replica.Blocks.Lift(ctx, b) })
		}
		delete(want, b.Module)
	}

	for _, b := range want {
		steps = append(steps, func(ctx context.Context) error {
			// A block concerns a public version, and not a private one with the same name.
			if m, err := replica.Catalog.Manifest(ctx, b.Module); err == nil && m.Record.IsOwn() {
				return nil
			}
			return replica.Blocks.Block(ctx, b)
		})
	}
	return steps
}

// ownershipSteps repeats the centre's decisions about the versions that the site has as public ones.
func (s *Site) ownershipSteps(a *adoption, have catalog.Decisions) (steps []step) {
	replica := s.config.Replica
	for _, d := range a.rules.Shadowed {
		c := catalog.OwnershipCommand{Path: d.Module, Versions: []string{d.Version}, Ownership: artifact.Disowned,
			Time: now(), By: byCentre}
		if d.Adopted {
			c.Ownership = artifact.Adopted
		}
		if have.Ownership[module.Version{Path: d.Module, Version: d.Version}] == c.Ownership {
			continue
		}

		steps = append(steps, func(ctx context.Context) error {
			public, _, err := replica.Catalog.PublicVersions(ctx, d.Module)
			if _, stored := public[d.Version]; err != nil || !stored {
				return err
			}
			return replica.Blocks.Decide(ctx, c)
		})
	}
	return steps
}

// otherBytes is the reason of the removal in ForgetZip. The guard does not see such a removal.
const otherBytes = "the centre has other bytes with the same checksum; the edge fetches them"

// ForgetZip takes the zip out of the manifest of a version, so that other bytes with the same sum
// can be stored. It removes the version and undoes the removal, because a private zip cannot be
// dropped. If the node stops in between, its next commit of the rules undoes the removal.
func (s *Site) ForgetZip(ctx context.Context, mv module.Version) error {
	if !s.committing.Acquire(ctx) {
		return context.Cause(ctx)
	}
	defer s.committing.Release()

	retention := s.config.Replica.Retention
	if err := retention.CheckRemoved(ctx, mv); err != nil {
		return err
	}

	r := artifact.Removal{Module: mv, Time: now(), By: byCentre, Reason: otherBytes}
	if _, err := retention.Remove(ctx, r); err != nil {
		return err
	}
	return retention.Undo(ctx, r)
}
