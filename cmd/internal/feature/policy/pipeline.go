package policy

import (
	"context"
	"fmt"
	"slices"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/guard/policy"
	"modmirror/replicate/catalog"
)

// In an incident, an admin restricts the policy by hand, and the file in git lacks that change. The
// next run of the pipeline must not undo it. But a rule that the file itself has dropped must go. So
// the catalog notes which version had the rules of each pipeline's file, and only later restrictions
// are protected.

// isPipeline reports whether q applies a file whose author has not looked at the policy in force.
func isPipeline(q api.PolicyRequest) bool { return q.KeepWaivers && q.Replaces == nil }

// checkRestrictionsStay returns an error if file would lift a restriction that was made since the
// caller's last run.
func (s *Policies) checkRestrictionsStay(ctx context.Context, caller string, current api.Policy,
	file *policy.Policy) error {
	if current.Version == 0 {
		return nil
	}
	lastRun, err := s.raft.Replica.Policies.LastRun(ctx, caller)
	if err != nil {
		return err
	}
	if lastRun == current.Version {
		return nil
	}

	edits, err := s.editsSince(ctx, lastRun, current.Version, file)
	if err != nil {
		return err
	}
	if len(edits) == 0 {
		return nil
	}

	return &liftError{inForce: current.Version, edits: edits}
}

// liftError refuses a file that would lift restrictions.
type liftError struct {
	inForce int64 // the version of the policy
	edits   []policy.Edit
}

func (e *liftError) Error() string {
	return fmt.Sprintf("nothing has changed, because this file would lift restrictions that were made outside it "+
		"(see modmirror policy history); to lift them, add --replaces %d; to keep them, edit the file:%s",
		e.inForce, listEdits(e.edits))
}

func (*liftError) Unwrap() error { return artifact.ErrPolicy }

// Verbatim returns the message for the client port, which would otherwise join its lines, shorten it,
// and redact its URLs. Only an admin gets it, and must be able to copy the lines.
func (e *liftError) Verbatim() string { return e.Error() }

// editsSince returns the edits that file needs to keep the restrictions that were made after the
// version since. If the catalog lacks that version, all restrictions count.
func (s *Policies) editsSince(ctx context.Context, since, current int64, file *policy.Policy) ([]policy.Edit, error) {
	inForce, err := s.stored(ctx, current)
	if err != nil {
		return nil, err
	}
	base, err := s.stored(ctx, since)
	if err != nil {
		return nil, err
	}
	edits := inForce.LostRules(base, file)

	now := s.Now()
	added := file.PermitsBeyond(inForce, now)
	for version := current - 1; version >= since && !added.IsEmpty(); version-- {
		earlier, err := s.stored(ctx, version)
		if err != nil {
			return nil, err
		}
		if earlier == nil {
			break
		}

		for _, edit := range added.Restoring(earlier.PermitsBeyond(inForce, now)) {
			if !slices.Contains(edits, edit) {
				edits = append(edits, edit)
			}
		}
	}
	return edits, nil
}

// stored returns a version of the policy, or nil if the catalog does not have it.
func (s *Policies) stored(ctx context.Context, version int64) (*policy.Policy, error) {
	if version == 0 {
		return nil, nil
	}
	p, err := s.raft.Replica.Policies.Policy(ctx, version)
	if err != nil {
		return nil, err
	}
	if p.Version == 0 {
		return nil, nil
	}

	s.parseMu.Lock()
	defer s.parseMu.Unlock()
	rules, err := policy.ParseStored(p.Text)
	if err != nil {
		return nil, artifact.Rejected("nothing has changed, because policy %d cannot be compared with this file; "+
			"check modmirror policy show, and add --replaces: %v", version, err)
	}
	return rules, nil
}

// maxEditBytes keeps the list of edits within the length of an error that reaches the caller.
const maxEditBytes = 1600

// listEdits returns the first edits, each on a line of its own.
func listEdits(edits []policy.Edit) string {
	text := ""
	for i, edit := range edits {
		line := "\n  " + printable.Text(edit.String())
		if len(text)+len(line) > maxEditBytes {
			return text + fmt.Sprintf("\n  make %d more edits; compare the file with modmirror policy show", len(edits)-i)
		}
		text += line
	}
	return text
}

// noteRun records that a version of the policy has the rules of the caller's file.
func (s *Policies) noteRun(ctx context.Context, run catalog.PipelineRun) error {
	last, err := s.raft.Replica.Policies.LastRun(ctx, run.Caller)
	if err != nil {
		return err
	}
	if last == run.Policy {
		return nil
	}

	entry := catalog.Audit{
		Actor:  run.Caller,
		Action: catalog.ActionPolicyPipeline,
		Reason: fmt.Sprintf("version %d has the rules of its file", run.Policy),
	}
	if err := s.raft.Replica.Proposer.AuditWith(ctx, entry, run.Facts()); err != nil {
		return fmt.Errorf("policy %d is in force, but this run is not recorded; repeat it: %w", run.Policy, err)
	}
	return nil
}
