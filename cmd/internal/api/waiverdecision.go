package api

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/units"
	"modmirror/mirror/guard/policy"
	"modmirror/replicate/catalog"
)

// WaiverDecision is the body of POST /v1/waivers/approve and /v1/waivers/decline.
type WaiverDecision struct {
	ID string `json:"id"`
	// Until is when an approved waiver expires. It can be a date (the last valid day, in UTC), an
	// RFC 3339 time, or a duration.
	Until  string `json:"until,omitempty"`
	Reason string `json:"reason,omitempty"` // required to decline
	By     string `json:"by"`
}

const maxWaiverTime = 366 * 24 * time.Hour

// maxApproveAttempts limits the attempts to commit an approval that conflicts with concurrent
// policy changes.
const maxApproveAttempts = 10

// Approve grants the waiver request that a [WaiverDecision] identifies, by committing a new version
// of the policy that contains the waiver. Only the rules and advisories named in the request are
// waived, so rules and advisories that were added later still apply.
func (s Waivers) Approve(r Request) (any, error) {
	ctx := r.Context()
	request, err := s.readDecision(r, WaiverApproved)
	if err != nil {
		return nil, err
	}
	if err := s.Policies.site.CheckOwnPolicy(); err != nil {
		return nil, err
	}
	if err := s.Policies.guard.CheckRemoved(ctx, request.Module, localOnly); err != nil {
		return nil, err
	}

	waiver, err := s.commitApproval(ctx, request)
	for attempt := 1; errors.Is(err, artifact.ErrStale) && attempt < maxApproveAttempts; attempt++ {
		err = s.Policies.raft.Sync(ctx)
		if err == nil {
			waiver, err = s.commitApproval(ctx, request)
		}
	}
	if err != nil {
		return nil, err
	}
	s.notify("waiver approved", request)

	// The approval is already committed, so a failure of this check must not fail the request.
	remainingRules, _ := s.refusingRules(ctx, request.Module)
	if len(remainingRules) > 0 {
		waiver.State = WaiverOverruled
		waiver.Warnings = []string{fmt.Sprintf("%s is still refused by: %s; that needs a new request",
			request.Module, strings.Join(remainingRules, ", "))}
	}
	return waiver, nil
}

// commitApproval adds the waiver to the current policy, and commits the decision and the new policy
// in one Raft command. It returns [artifact.ErrStale] if the policy has changed in the meantime.
func (s Waivers) commitApproval(ctx context.Context, request catalog.Waiver) (*Waiver, error) {
	replica := s.Policies.raft.Replica
	current, err := replica.Policies.Policy(ctx, currentPolicy)
	if err != nil {
		return nil, err
	}
	approval, err := s.Policies.approvalOf(ctx, request)
	if err != nil {
		return nil, err
	}

	s.Policies.parseMu.Lock()
	rules, err := policy.Approve(current.Text, approval, request.Decided)
	s.Policies.parseMu.Unlock()
	if err != nil {
		return nil, fmt.Errorf("%v: %w", err, artifact.ErrPolicy)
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

// Decline rejects the waiver request that a [WaiverDecision] identifies.
func (s Waivers) Decline(r Request) (any, error) {
	request, err := s.readDecision(r, WaiverDeclined)
	if err != nil {
		return nil, err
	}

	replica := s.Policies.raft.Replica
	command := catalog.DecideCommand{ID: request.ID, Decision: request.Decision}
	if err := replica.Policies.Decide(r.Context(), command); err != nil {
		return nil, err
	}
	s.notify("waiver declined", request)
	return s.view(request, nil), nil
}

// readDecision decodes a [WaiverDecision] from r, and returns the open waiver request with that
// decision filled in. The newState is [WaiverApproved] or [WaiverDeclined]. Nothing is committed.
func (s Waivers) readDecision(r Request, newState string) (catalog.Waiver, error) {
	var body WaiverDecision
	if err := r.decode(maxWaiverBody, &body); err != nil {
		return catalog.Waiver{}, err
	}

	decision := catalog.Decision{By: r.actor(body.By), Answer: oneLine(body.Reason), Decided: s.now()}
	if newState == WaiverApproved {
		until, err := ParseWaiverEnd(body.Until, decision.Decided)
		if err != nil {
			return catalog.Waiver{}, badRequest(err)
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
		return catalog.Waiver{}, fmt.Errorf("%s has already decided on request %s: %w",
			request.By, request.ID, artifact.ErrPolicy)
	}

	request.Decision = decision
	if err := request.Check(); err != nil {
		return catalog.Waiver{}, badRequest(err)
	}
	return request, nil
}

// ParseWaiverEnd parses the field Until of a [WaiverDecision].
func ParseWaiverEnd(text string, now time.Time) (time.Time, error) {
	end, err := policy.ParseEnd(strings.TrimSpace(text))
	if d, durationErr := units.ParseDuration(text); err != nil && durationErr == nil {
		end, err = now.Add(d), nil
	}

	end = end.UTC().Truncate(time.Second)
	if err != nil || !end.After(now) || end.Sub(now) > maxWaiverTime+24*time.Hour {
		return end, fmt.Errorf("the end %.40q is not a date within the next year, such as %s, or a duration such as 14d",
			text, now.AddDate(0, 0, 14).Format(time.DateOnly))
	}
	return end, nil
}
