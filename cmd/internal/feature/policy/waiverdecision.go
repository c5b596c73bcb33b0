package policy

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/policy"
	"modmirror/replicate/catalog"
)

// maxApproveAttempts limits the attempts to commit an approval that conflicts with concurrent
// policy changes.
const maxApproveAttempts = 10

// Approve grants the waiver request that an [api.WaiverDecision] identifies, by committing a new
// version of the policy that contains the waiver. Only the rules and advisories named in the
// request are waived, so rules and advisories that were added later still apply.
func (s Waivers) Approve(r api.Request, q api.WaiverDecision) (api.Waiver, error) {
	ctx := r.Context()
	request, err := s.withDecision(r, q, api.WaiverApproved)
	if err != nil {
		return api.Waiver{}, err
	}
	if err := s.Policies.site.CheckOwnPolicy(); err != nil {
		return api.Waiver{}, err
	}
	if err := s.Policies.guard.CheckRemoved(ctx, request.Module, localOnly); err != nil {
		return api.Waiver{}, err
	}

	waiver, err := s.commitApproval(ctx, request)
	for attempt := 1; errors.Is(err, artifact.ErrStale) && attempt < maxApproveAttempts; attempt++ {
		err = s.Policies.raft.Sync(ctx)
		if err == nil {
			waiver, err = s.commitApproval(ctx, request)
		}
	}
	if err != nil {
		return api.Waiver{}, err
	}
	s.notify("waiver approved", request)

	// The approval is already committed, so a failure of this check must not fail the request.
	remainingRules, err := s.refusingRules(ctx, request.Module)
	if len(remainingRules) > 0 {
		waiver.State = api.WaiverOverruled
		waiver.Warnings = []string{fmt.Sprintf("%s is still refused by: %s; that needs a new request",
			request.Module, strings.Join(remainingRules, ", "))}
	} else if err != nil {
		waiver.Warnings = []string{fmt.Sprintf("%s may still be refused: %s",
			request.Module, artifact.PublicText(err, artifact.MaxReason))}
	}
	return waiver, nil
}

// commitApproval adds the waiver to the current policy, and commits the decision and the new policy
// in one Raft command. It returns [artifact.ErrStale] if the policy has changed in the meantime.
func (s Waivers) commitApproval(ctx context.Context, request catalog.Waiver) (api.Waiver, error) {
	replica := s.Policies.raft.Replica
	current, err := replica.Policies.Policy(ctx, currentPolicy)
	if err != nil {
		return api.Waiver{}, err
	}
	approval, err := s.Policies.approvalOf(ctx, request)
	if err != nil {
		return api.Waiver{}, err
	}

	s.Policies.parseMu.Lock()
	rules, err := policy.Approve(current.Text, approval, request.Decided)
	s.Policies.parseMu.Unlock()
	if err != nil {
		return api.Waiver{}, artifact.Rejected("%v", err)
	}

	waiver := s.view(request, rules)
	waiver.Policy = current.Version + 1
	return waiver, replica.Policies.Decide(ctx, catalog.DecideCommand{
		ID:       request.ID,
		Decision: request.Decision,
		Policy:   catalog.PolicyCommand{Version: waiver.Policy, By: request.By, Text: rules.Text, Keys: rules.Keys()},
	})
}

// approvalOf converts an approved request to the form in which it is added to a policy. If the
// module's alias cannot be read, it returns the other fields together with the error.
func (s *Policies) approvalOf(ctx context.Context, w catalog.Waiver) (policy.Approval, error) {
	alias, err := s.guard.AliasOf(ctx, w.Module)
	return policy.Approval{
		ID:     w.ID,
		Module: w.Module,
		Alias:  alias.Path,
		Rules:  w.Rules,
		Owner:  w.Owner,
		Reason: w.Reason,
		Until:  w.Until,
	}, err
}

// Decline rejects the waiver request that an [api.WaiverDecision] identifies.
func (s Waivers) Decline(r api.Request, q api.WaiverDecision) (api.Waiver, error) {
	request, err := s.withDecision(r, q, api.WaiverDeclined)
	if err != nil {
		return api.Waiver{}, err
	}

	rules, err := s.Policies.Current(r.Context())
	if err != nil {
		return api.Waiver{}, err
	}

	replica := s.Policies.raft.Replica
	command := catalog.DecideCommand{ID: request.ID, Decision: request.Decision}
	if err := replica.Policies.Decide(r.Context(), command); err != nil {
		return api.Waiver{}, err
	}
	s.notify("waiver declined", request)

	waiver := s.view(request, rules)
	s.warnIfWaived(r.Context(), &waiver, rules)
	return waiver, nil
}

// withDecision returns the open waiver request that body identifies, with the decision filled in.
// The newState is [api.WaiverApproved] or [api.WaiverDeclined]. Nothing is committed.
func (s Waivers) withDecision(r api.Request, body api.WaiverDecision, newState string) (catalog.Waiver, error) {
	decision := catalog.Decision{By: r.Actor(body.By), Answer: oneLine(body.Reason), Decided: s.now()}
	if newState == api.WaiverApproved {
		until, err := api.ParseWaiverEnd(body.Until, decision.Decided)
		if err != nil {
			return catalog.Waiver{}, artifact.BadRequest("%v", err)
		}
		decision.Until = until
	}

	if err := s.Policies.raft.Sync(r.Context()); err != nil {
		return catalog.Waiver{}, err
	}
	request, err := s.find(r.Context(), func(w catalog.Waiver) bool { return w.ID == body.ID })
	if err != nil {
		return catalog.Waiver{}, err
	}
	if !request.IsOpen() {
		return catalog.Waiver{}, artifact.Rejected("%s has already decided on request %s",
			request.By, request.ID)
	}

	request.Decision = decision
	if err := request.Check(); err != nil {
		return catalog.Waiver{}, artifact.BadRequest("%v", err)
	}
	return request, nil
}
