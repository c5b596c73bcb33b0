package policy

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/policy"
	"modmirror/replicate/catalog"
)

// An approval adds a waiver to the policy in force, but not to the file that a pipeline applies. So
// that file must not replace the policy unless its author has said what happens to such waivers.

// maxNamedWaivers limits the waivers that an error lists.
const maxNamedWaivers = 5

// successor returns the rules that replace the current policy if q applies a file.
func (s *Policies) successor(ctx context.Context, current api.Policy, file *policy.Policy,
	q api.PolicyRequest) (*policy.Policy, error) {
	s.parseMu.Lock()
	inForce, _ := policy.ParseStored(current.Text) // a missing or unreadable policy has no waivers in force
	s.parseMu.Unlock()

	switch {
	case q.KeepWaivers:
		return s.keepWaivers(ctx, inForce, file)
	case q.Replaces != nil:
		return file, nil // the author has seen the waivers
	}
	return file, s.checkWaiversStay(ctx, inForce, file, current.Version)
}

// withdrawal reports whether w is an approved waiver of current that next lacks, or ends earlier. The
// result lasts as long as in current, where an admin may have shortened it. current may be nil.
func withdrawal(w catalog.Waiver, current, next *policy.Policy, now time.Time) (catalog.Waiver, bool) {
	if end := current.WaivedUntil(w.Module, w.Rules); end.Before(w.Until) {
		w.Until = end
	}
	return w, now.Before(w.Until) && next.WaivedUntil(w.Module, w.Rules).Before(w.Until)
}

// withdrawnWaivers returns each [withdrawal].
func (s *Policies) withdrawnWaivers(ctx context.Context, current, next *policy.Policy) ([]catalog.Waiver, error) {
	now := s.Now()
	all, err := s.raft.Replica.Policies.Waivers(ctx, now)
	if err != nil {
		return nil, err
	}

	var withdrawn []catalog.Waiver
	for _, w := range all {
		if left, ok := withdrawal(w, current, next, now); ok {
			withdrawn = append(withdrawn, left)
		}
	}
	return withdrawn, nil
}

// keepWaivers returns next, with the approved waivers of current that it would withdraw.
func (s *Policies) keepWaivers(ctx context.Context, current, next *policy.Policy) (*policy.Policy, error) {
	withdrawn, err := s.withdrawnWaivers(ctx, current, next)
	if err != nil || len(withdrawn) == 0 {
		return next, err
	}

	// In their present order, an unchanged file gives the text in force, and thus no new version.
	position := func(w catalog.Waiver) int { return strings.Index(current.Text, "# request "+w.ID) }
	slices.SortStableFunc(withdrawn, func(a, b catalog.Waiver) int { return cmp.Compare(position(a), position(b)) })

	approvals := make([]policy.Approval, len(withdrawn))
	for i, w := range withdrawn {
		if approvals[i], err = s.approvalOf(ctx, w); err != nil {
			return nil, err
		}
	}

	s.parseMu.Lock()
	defer s.parseMu.Unlock()
	kept, err := policy.ApproveAll(next.Text, approvals, s.Now())
	if err != nil {
		return nil, artifact.Rejected("the approved waivers cannot be kept: %v", err)
	}
	return kept, nil
}

// checkWaiversStay returns an error if next would withdraw an approved waiver of current.
func (s *Policies) checkWaiversStay(ctx context.Context, current, next *policy.Policy, version int64) error {
	withdrawn, err := s.withdrawnWaivers(ctx, current, next)
	if err != nil || len(withdrawn) == 0 {
		return err
	}

	var versions []string
	for _, w := range withdrawn {
		versions = append(versions, w.Module.String())
	}
	slices.Sort(versions)
	if versions = slices.Compact(versions); len(versions) > maxNamedWaivers {
		versions = append(versions[:maxNamedWaivers], "others")
	}

	// The advice comes first, because a long error is cut off.
	return artifact.Rejected("nothing has changed, because this file would withdraw approved waivers; "+
		"add --keep-waivers to keep them, or --replaces %d to withdraw them: %s", version, strings.Join(versions, ", "))
}
