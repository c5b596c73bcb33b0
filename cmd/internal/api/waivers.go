package api

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/units"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/guard/policy"
	"modmirror/replicate/catalog"
)

// WaiverRequest is the body of POST /v1/waivers.
type WaiverRequest struct {
	Module  string `json:"module"`
	Version string `json:"version"`
	Reason  string `json:"reason"`
	// By is the requester's name. On the client port, the token's name is used instead.
	By string `json:"by"`
}

// WaiverDecision is the body of POST /v1/waivers/approve and /v1/waivers/decline.
type WaiverDecision struct {
	ID string `json:"id"`
	// Until is when an approved waiver expires. It can be a date (the last valid day, in UTC), an
	// RFC 3339 time, or a duration.
	Until  string `json:"until,omitempty"`
	Reason string `json:"reason,omitempty"` // required to decline
	By     string `json:"by"`
}

// The states of a request for a waiver.
const (
	WaiverOpen     = "open"
	WaiverApproved = "approved"
	WaiverDeclined = "declined"
	WaiverEnded    = "ended"
	// WaiverWithdrawn means that the waiver was approved, but a later policy no longer contains it.
	WaiverWithdrawn = "withdrawn"
	// WaiverOverruled means that the waiver was approved, but the version is still refused by
	// another rule, a malware block or a removal.
	WaiverOverruled = "overruled"
)

// Waiver is the API representation of a waiver request.
type Waiver struct {
	ID      string    `json:"id"`
	State   string    `json:"state"`
	Module  string    `json:"module"`
	Version string    `json:"version"`
	Rules   []string  `json:"rules"` // the rules that refused the version; an approval waives only these
	Owner   string    `json:"owner"`
	Reason  string    `json:"reason"`
	Asked   time.Time `json:"asked"`

	By      string    `json:"by,omitempty"` // the admin who approved or declined the request
	Answer  string    `json:"answer,omitempty"`
	Decided time.Time `json:"decided,omitzero"`
	Until   time.Time `json:"until,omitzero"`
	// Policy is the number of the policy version that an approval created. It is set only in the
	// response to that approval.
	Policy   int64    `json:"policy,omitzero"`
	Warnings []string `json:"warnings,omitempty"`

	Confirmation
}

const (
	maxWaiverTime = 366 * 24 * time.Hour
	approveTries  = 10 // an approval is retried if the policy changed meanwhile
)

// Waivers provides the API handlers for requesting, approving and declining waivers.
type Waivers struct {
	Policies *Policies
	// Mirror is used to check that the caller may read a module and its source repository.
	Mirror *mirror.Mirror
}

// List returns the requests, newest first. Only admins see those of other owners.
func (s Waivers) List(r Request) (any, error) {
	// Catch up first, because another node may just have accepted a request. If there is no leader,
	// return a possibly stale list.
	_ = syncWarnings(r.Context(), s.Policies.log)
	stored, err := s.Policies.log.Replica.Policies.Waivers(r.Context(), s.Policies.Now())
	rules, unread := s.Policies.Current(r.Context())

	all := []*Waiver{}
	for _, w := range stored {
		if r.Caller.Admin || w.Owner == r.Caller.Name {
			v := s.view(w, rules)
			err = cmp.Or(err, s.checkInForce(r.Context(), v))
			all = append(all, v)
		}
	}
	return all, cmp.Or(err, unread)
}

func (s Waivers) view(w catalog.Waiver, rules *policy.Policy) *Waiver {
	v := &Waiver{ID: w.ID, State: WaiverApproved, Module: w.Module.Path, Version: w.Module.Version, Rules: w.Rules,
		Owner: w.Owner, Reason: w.Reason, Asked: w.Asked, By: w.By, Answer: w.Answer, Decided: w.Decided, Until: w.Until}

	switch now := s.Policies.Now(); {
	case w.IsOpen():
		v.State = WaiverOpen
	case w.Until.IsZero():
		v.State = WaiverDeclined
	case !now.Before(w.Until):
		v.State = WaiverEnded
	case !rules.Waives(w.Module, w.Rules, now):
		v.State = WaiverWithdrawn
	}
	return v
}

// checkInForce marks an approved waiver as overruled if its version is still refused. It uses only
// local data.
func (s Waivers) checkInForce(ctx context.Context, v *Waiver) error {
	if v.State != WaiverApproved {
		return nil
	}

	refusals, err := s.Policies.guard.Refusals(ctx, module.Version{Path: v.Module, Version: v.Version}, false)
	certain := len(refusals)
	if errors.Is(err, guard.ErrUndated) {
		// The version's age is unknown, so the list includes a refusal for being too new that may
		// no longer apply. Do not count that one.
		certain, err = certain-1, nil
	}

	switch {
	case certain > 0 || guard.IsRefusal(err):
		v.State = WaiverOverruled
	case err != nil && ctx.Err() == nil: // a missing feed must not hide the open requests
		v.Warnings = append(v.Warnings, "other rules were not checked: "+artifact.PublicText(err, artifact.MaxReason))
	}
	return ctx.Err()
}

// Ask answers a [WaiverRequest]. If the caller has an open request for the version, it returns that.
func (s Waivers) Ask(r Request) (any, error) {
	ctx := r.Context()
	var q WaiverRequest
	if err := r.decode(16<<10, &q); err != nil {
		return nil, err
	}
	mv, err := names.ParseVersion(q.Module + "@" + q.Version)
	if err != nil {
		return nil, badRequest(err)
	}

	if !r.Caller.Admin {
		if _, err := s.Mirror.Viewer().Status(r.Request, mv); err != nil {
			return nil, err
		}
	}
	if err := s.Policies.site.CheckOwnPolicy(); err != nil {
		return nil, err
	}

	var id [4]byte
	rand.Read(id[:])
	w := catalog.Waiver{ID: hex.EncodeToString(id[:]), Module: mv, Owner: r.actor(q.By), Reason: oneLine(q.Reason),
		Asked: s.now()}

	if err := s.Policies.log.Sync(ctx); err != nil {
		return nil, err
	}
	if w.Rules, err = s.refusing(ctx, mv); err != nil {
		return nil, err
	}
	if len(w.Rules) == 0 {
		return nil, fmt.Errorf("no rule refuses %s, so it needs no waiver: %w", mv, artifact.ErrBadRequest)
	}
	if err := w.Check(); err != nil {
		return nil, badRequest(err)
	}

	if err := s.Policies.log.Replica.Policies.Ask(ctx, w); err != nil {
		return nil, err
	}
	made, err := s.find(ctx, func(o catalog.Waiver) bool {
		return o.ID == w.ID || o.IsOpen() && o.Owner == w.Owner && o.Module == mv
	})
	if made.ID == w.ID {
		s.notify("waiver requested", w)
	}
	// Only a pointer implements [Change]. Return a value, because a request changes no rule that
	// other nodes would have to confirm.
	return *s.view(made, nil), err
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

func (s Waivers) now() time.Time { return s.Policies.Now().UTC().Truncate(time.Second) }

// refusing returns the [policy.WaiverKey] of each rule that refuses the version.
func (s Waivers) refusing(ctx context.Context, mv module.Version) (keys []string, err error) {
	refusals, err := s.Policies.guard.Refusals(ctx, mv, true)
	if guard.IsRefusal(err) {
		return nil, fmt.Errorf("no waiver can open this version: %v: %w", err, artifact.ErrPolicy)
	}
	for _, e := range refusals {
		keys = append(keys, policy.WaiverKey(e))
	}
	return keys, err
}

func (s Waivers) find(ctx context.Context, match func(catalog.Waiver) bool) (catalog.Waiver, error) {
	all, err := s.Policies.log.Replica.Policies.Waivers(ctx, s.Policies.Now())
	if i := slices.IndexFunc(all, match); i >= 0 {
		return all[i], err
	}
	return catalog.Waiver{}, cmp.Or(err,
		fmt.Errorf("there is no such request; see modmirror waiver list: %w", artifact.ErrPolicy))
}

// decision decodes a [WaiverDecision] from r, and returns the pending waiver request with that
// decision filled in. It commits nothing.
func (s Waivers) decision(r Request, approve bool) (w catalog.Waiver, err error) {
	var q WaiverDecision
	if err := r.decode(16<<10, &q); err != nil {
		return w, err
	}

	d := catalog.Decision{By: r.actor(q.By), Answer: oneLine(q.Reason), Decided: s.now()}
	if approve {
		if d.Until, err = ParseWaiverEnd(q.Until, d.Decided); err != nil {
			return w, badRequest(err)
		}
	}

	if err := s.Policies.log.Sync(r.Context()); err != nil {
		return w, err
	}
	if w, err = s.find(r.Context(), func(w catalog.Waiver) bool { return w.ID == q.ID }); err != nil {
		return w, err
	}
	if !w.IsOpen() {
		return w, fmt.Errorf("%s has already decided on request %s: %w", w.By, w.ID, artifact.ErrPolicy)
	}

	w.Decision = d
	if err := w.Check(); err != nil {
		return w, badRequest(err)
	}
	return w, nil
}

// ParseWaiverEnd parses the field Until of a [WaiverDecision].
func ParseWaiverEnd(text string, now time.Time) (time.Time, error) {
	end, err := policy.ParseEnd(strings.TrimSpace(text))
	if d, notDuration := units.ParseDuration(text); err != nil && notDuration == nil {
		end, err = now.Add(d), nil
	}

	end = end.UTC().Truncate(time.Second)
	if err != nil || !end.After(now) || end.Sub(now) > maxWaiverTime+24*time.Hour {
		return end, fmt.Errorf("the end %.40q is not a date within the next year, such as %s, or a duration such as 14d",
			text, now.AddDate(0, 0, 14).Format(time.DateOnly))
	}
	return end, nil
}

// Decline rejects the waiver request that a [WaiverDecision] identifies.
func (s Waivers) Decline(r Request) (any, error) {
	w, err := s.decision(r, false)
	if err == nil {
		err = s.Policies.log.Replica.Policies.Decide(r.Context(), catalog.DecideCommand{ID: w.ID, Decision: w.Decision})
	}
	if err != nil {
		return nil, err
	}
	s.notify("waiver declined", w)
	return s.view(w, nil), nil
}

// Approve handles a [WaiverDecision]. It waives only the rules and advisories named in the request,
// so those added later still apply.
func (s Waivers) Approve(r Request) (any, error) {
	ctx := r.Context()
	w, err := s.decision(r, true)
	if err == nil {
		err = s.Policies.site.CheckOwnPolicy()
	}
	if err == nil {
		err = s.Policies.guard.CheckRemoved(ctx, w.Module, false)
	}
	if err != nil {
		return nil, err
	}

	v, err := s.approve(ctx, w)
	for try := 1; errors.Is(err, artifact.ErrStale) && try < approveTries; try++ {
		err = s.Policies.log.Sync(ctx)
		if err == nil {
			v, err = s.approve(ctx, w)
		}
	}
	if err != nil {
		return nil, err
	}

	s.notify("waiver approved", w)
	if left, _ := s.refusing(ctx, w.Module); len(left) > 0 { // an error only loses this hint; the approval stands
		v.State = WaiverOverruled
		v.Warnings = []string{fmt.Sprintf("%s is still refused by: %s; that needs a new request",
			w.Module, strings.Join(left, ", "))}
	}
	return v, nil
}

// approve adds the waiver to the policy in force, and commits both.
func (s Waivers) approve(ctx context.Context, w catalog.Waiver) (*Waiver, error) {
	policies := s.Policies.log.Replica.Policies
	last, err := policies.Policy(ctx, 0)
	a, unread := s.Policies.approvalOf(ctx, w)
	if err := cmp.Or(err, unread); err != nil {
		return nil, err
	}

	s.Policies.parsing.Lock()
	rules, err := policy.Approve(last.Text, a, w.Decided)
	s.Policies.parsing.Unlock()
	if err != nil {
		return nil, fmt.Errorf("%v: %w", err, artifact.ErrPolicy)
	}

	v := s.view(w, rules)
	v.Policy = last.Version + 1
	return v, policies.Decide(ctx, catalog.DecideCommand{ID: w.ID, Decision: w.Decision,
		Policy: catalog.PolicyCommand{Version: v.Policy, By: w.By, Text: rules.Text, Keys: rules.Keys()}})
}

func (s *Policies) approvalOf(ctx context.Context, w catalog.Waiver) (policy.Approval, error) {
	alias, err := s.guard.AliasOf(ctx, w.Module)
	return policy.Approval{ID: w.ID, Module: w.Module, Alias: alias.Path, Rules: w.Rules, Owner: w.Owner,
		Reason: w.Reason, Until: w.Until}, err
}

// droppedWaivers returns a warning for each active waiver that the proposed policy omits, or
// overrides with a new deny rule.
func (s *Policies) droppedWaivers(ctx context.Context, next *policy.Policy) (warnings []string) {
	now, noFeeds := s.Now(), policy.FactsOf(nil, s.Now)
	current, _ := s.Current(ctx) // an unreadable policy has no waivers in force
	all, err := s.log.Replica.Policies.Waivers(ctx, now)
	if err != nil {
		return []string{fmt.Sprintf("the approved waivers were not checked: %v", err)}
	}

	for _, w := range all {
		if !now.Before(w.Until) || !current.Waives(w.Module, w.Rules, now) {
			continue
		}

		if !next.Waives(w.Module, w.Rules, now) {
			// On error, the suggested policy line just lacks the module's alias, and is still
			// useful.
			a, _ := s.approvalOf(ctx, w)
			for _, line := range a.Lines() {
				warnings = append(warnings, fmt.Sprintf("this file withdraws the waiver for %s that %s approved; "+
					"to keep it, add under waivers: - %s", w.Module, w.By, line))
			}
		} else if e := next.Decide(w.Module, noFeeds).Refusal; e != nil && current.Decide(w.Module, noFeeds).Refusal == nil {
			warnings = append(warnings, fmt.Sprintf("this file refuses %s again: the waiver that %s approved "+
				"does not open the new or changed rule %q", w.Module, w.By, policy.WaiverKey(e)))
		}
	}
	return limitNotes(warnings, "approved waivers are withdrawn")
}

// notify sends a waiver event to the --refusals-to receivers. It omits the free-text reason, which
// may mention private modules.
func (s Waivers) notify(event string, w catalog.Waiver) {
	l := s.Policies.ledger
	e := ledger.Refusal{Time: s.now(), Node: l.config.Node, Client: w.Owner, Module: "(private)",
		Event: event, Request: w.ID}
	if !l.config.Private(w.Module.Path) {
		e.Module, e.Version, e.Rule = w.Module.Path, w.Module.Version, strings.Join(w.Rules, ", ")
	}
	for _, n := range l.notifiers {
		n.Notify(e)
	}
}
