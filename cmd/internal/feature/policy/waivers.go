package policy

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/policy"
	"modmirror/replicate/catalog"
)

// Waivers provides the API handlers for waivers. A waiver is a temporary exception that lets
// clients download one module version although the policy refuses it.
//
// For example, a developer needs example.com/m@v1.2.3, which a rule refuses. [Waivers.Ask] stores
// an open request that names the version, the rule, and the developer as its owner. An admin then
// calls [Waivers.Decline], or [Waivers.Approve], which adds the waiver to the policy.
//
// The catalog stores only the request and the decision. The state of a waiver is derived when it is
// read, because it also depends on the time and on the current policy.
type Waivers struct {
	Policies *Policies
	// Mirror is used to check that the caller may read a module and its source repository.
	Mirror  *mirror.Mirror
	Private *private.List
}

// Values for the lookUp argument of the guard's methods. That argument controls whether the guard
// may ask the module's source for facts that this node has not stored, such as the age of a
// version.
const (
	askSource = true
	localOnly = false
)

// List returns the waiver requests, newest first. Admins see all requests, and other callers see
// only their own.
func (s Waivers) List(r api.Request, _ api.None) ([]api.Waiver, error) {
	ctx := r.Context()
	// Catch up first, because another node may just have accepted a request. If there is no leader,
	// return a possibly stale list.
	_ = syncOrWarn(ctx, s.Policies.raft)
	requests, err := s.Policies.waiverRequests(ctx)
	if err != nil {
		return nil, err
	}
	rules, err := s.Policies.Current(ctx)
	if err != nil {
		return nil, err
	}

	visible := []api.Waiver{}
	for _, w := range requests {
		if r.Caller.Admin || w.Owner == r.Caller.Name {
			waiver := s.view(w, rules)
			if w.IsOpen() {
				s.warnIfWaived(ctx, &waiver, rules)
			}
			if err := s.markIfOverruled(ctx, &waiver); err != nil {
				return nil, err
			}
			visible = append(visible, waiver)
		}
	}
	return visible, nil
}

// waiverRequests returns the waiver requests in this node's catalog, newest first.
func (s *Policies) waiverRequests(ctx context.Context) ([]catalog.Waiver, error) {
	return s.raft.Replica.Policies.Waivers(ctx, s.Now())
}

// view converts a stored request to its API form. It uses rules, the current policy, to tell
// whether an approved waiver was withdrawn. For an open or declined request, rules may be nil.
func (s Waivers) view(req catalog.Waiver, rules *policy.Policy) api.Waiver {
	waiver := api.Waiver{
		ID:      req.ID,
		State:   api.WaiverApproved,
		Module:  req.Module.Path,
		Version: req.Module.Version,
		Rules:   req.Rules,
		Owner:   req.Owner,
		Reason:  req.Reason,
		Asked:   req.Asked,
		By:      req.By,
		Answer:  req.Answer,
		Decided: req.Decided,
		Until:   req.Until,
	}

	now := s.Policies.Now()
	switch {
	case req.IsOpen():
		waiver.State = api.WaiverOpen
	case req.Until.IsZero():
		waiver.State = api.WaiverDeclined
	case !now.Before(req.Until):
		waiver.State = api.WaiverEnded
	case !rules.Waives(req.Module, req.Rules, now):
		waiver.State = api.WaiverWithdrawn
	}
	return waiver
}

// warnIfWaived adds a warning to an open or declined request if another waiver has the same effect.
// The request names the rules of its time, so only the guard knows whether the version is allowed.
func (s Waivers) warnIfWaived(ctx context.Context, request *api.Waiver, rules *policy.Policy) {
	mv := module.Version{Path: request.Module, Version: request.Version}
	if !rules.Waives(mv, request.Rules, s.Policies.Now()) {
		return
	}

	refusals, err := s.Policies.guard.Refusals(ctx, mv, localOnly)
	var warning string
	switch {
	case guard.IsRefusal(err), err == nil && len(refusals) > 0:
		warning = mv.String() + " is refused by a removal, or by a rule that is new or has changed since this request"
	case err != nil:
		warning = "another waiver covers the rules of this request, but other rules may refuse " + mv.String()
	default:
		warning = "another waiver is in force, so these rules do not refuse " + mv.String() + " now"
	}
	request.Warnings = append(request.Warnings, warning+"; see modmirror policy show")
}

// markIfOverruled sets the state of an approved waiver to [api.WaiverOverruled] if its version is
// still refused. It uses only local data, and returns an error only if ctx is done.
func (s Waivers) markIfOverruled(ctx context.Context, waiver *api.Waiver) error {
	if waiver.State != api.WaiverApproved {
		return nil
	}

	mv := module.Version{Path: waiver.Module, Version: waiver.Version}
	refusals, err := s.Policies.guard.Refusals(ctx, mv, localOnly)
	refusalCount := len(refusals)
	if errors.Is(err, guard.ErrAgeUnknown) {
		// The guard does not know the version's age, so it has listed the rule against new versions
		// as a precaution. The version may be old enough, so do not count that refusal.
		refusalCount--
		err = nil
	}

	switch {
	case refusalCount > 0 || guard.IsRefusal(err):
		waiver.State = api.WaiverOverruled
	case err != nil && ctx.Err() == nil:
		// Only warn, so that a fault such as a missing advisory feed does not fail the whole list.
		waiver.Warnings = append(waiver.Warnings, "other rules were not checked: "+artifact.PublicText(err, artifact.MaxReason))
	}
	return ctx.Err()
}

// Ask handles an [api.WaiverRequest]. If the caller already has an open request for the version,
// Ask returns the existing request. For a version that is allowed today, see [Waivers.futureRules].
func (s Waivers) Ask(r api.Request, body api.WaiverRequest) (api.Waiver, error) {
	ctx := r.Context()
	mv, err := names.ParseVersion(body.Module + "@" + body.Version)
	if err != nil {
		return api.Waiver{}, artifact.BadRequest("%v", err)
	}

	if body.NoProxy && !s.Private.IsHidden(mv.Path) {
		return api.Waiver{}, artifact.BadRequest("the module matches your GOPRIVATE or GONOPROXY, so your go command " +
			"does not get it from this mirror; if it is public, take it out of that list")
	}

	if !r.Caller.Admin {
		// Status fails if the caller is not allowed to read the module.
		if _, err := s.Mirror.Viewer().Status(r.Request, mv); err != nil {
			return api.Waiver{}, err
		}
	}
	if err := s.Policies.site.CheckOwnPolicy(); err != nil {
		return api.Waiver{}, err
	}

	newRequest := catalog.Waiver{
		ID:     newWaiverID(),
		Module: mv,
		Owner:  r.Actor(body.By),
		Reason: oneLine(body.Reason),
		Asked:  s.now(),
	}

	if err := s.Policies.raft.Sync(ctx); err != nil {
		return api.Waiver{}, err
	}
	newRequest.Rules, err = s.refusingRules(ctx, mv)
	if err == nil && len(newRequest.Rules) == 0 {
		newRequest.Rules, err = s.futureRules(ctx, mv)
	}
	if err != nil {
		return api.Waiver{}, err
	}
	if len(newRequest.Rules) == 0 {
		return api.Waiver{}, artifact.BadRequest("no rule refuses %s, so it needs no waiver", mv)
	}
	if err := newRequest.Check(); err != nil {
		return api.Waiver{}, artifact.BadRequest("%v", err)
	}

	return s.commitRequest(ctx, newRequest)
}

// commitRequest adds a waiver request to the catalog. If its owner already has an open request for
// the same version, the catalog keeps only that earlier request, and commitRequest returns it.
func (s Waivers) commitRequest(ctx context.Context, request catalog.Waiver) (api.Waiver, error) {
	replica := s.Policies.raft.Replica
	if err := replica.Policies.Ask(ctx, request); err != nil {
		return api.Waiver{}, err
	}

	committed, err := s.find(ctx, func(w catalog.Waiver) bool {
		isDuplicate := w.IsOpen() && w.Owner == request.Owner && w.Module == request.Module
		return w.ID == request.ID || isDuplicate
	})
	if committed.ID == request.ID {
		s.notify("waiver requested", request)
	}
	return s.view(committed, nil), err
}

func newWaiverID() string {
	var id [4]byte
	rand.Read(id[:])
	return hex.EncodeToString(id[:])
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

func (s Waivers) now() time.Time { return s.Policies.Now().UTC().Truncate(time.Second) }

// refusingRules returns the [policy.WaiverKey] of each rule that refuses the version.
func (s Waivers) refusingRules(ctx context.Context, mv module.Version) ([]string, error) {
	return waiverKeys(s.Policies.guard.Refusals(ctx, mv, askSource))
}

// futureRules is like refusingRules, for the time when the version's waivers have ended, or when no
// cooldown delays its fix any more.
func (s Waivers) futureRules(ctx context.Context, mv module.Version) ([]string, error) {
	keys, err := waiverKeys(s.Policies.guard.WaivedRefusals(ctx, mv, askSource))
	if err != nil {
		return nil, err
	}
	rules, err := s.Policies.Current(ctx)
	if err != nil || !mayDelayRefusals(rules) {
		return keys, err
	}

	later := s.Policies.afterCooldowns(rules.WithoutWaivers(), s.Policies.Facts)
	delayed, err := waiverKeys(later.Guard().Refusals(ctx, mv, askSource))
	for _, key := range delayed {
		if !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	return keys, err
}

func waiverKeys(refusals []*artifact.PolicyError, err error) (keys []string, _ error) {
	if guard.IsRefusal(err) {
		return nil, artifact.Rejected("no waiver can allow this version: %v", err)
	}
	for _, e := range refusals {
		keys = append(keys, policy.WaiverKey(e))
	}
	return keys, err
}

// find returns the newest waiver request that satisfies match, or an error if there is none.
func (s Waivers) find(ctx context.Context, match func(catalog.Waiver) bool) (catalog.Waiver, error) {
	requests, err := s.Policies.waiverRequests(ctx)
	if err != nil {
		return catalog.Waiver{}, err
	}
	if i := slices.IndexFunc(requests, match); i >= 0 {
		return requests[i], nil
	}
	return catalog.Waiver{}, artifact.Rejected("there is no such request; see modmirror waiver list")
}

func (s Waivers) notify(event string, w catalog.Waiver) {
	s.Policies.ledger.AnnounceWaiver(event, w, s.now())
}
