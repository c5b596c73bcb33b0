package offer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
	"modmirror/mirror/fetch/choose"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
)

// ruleSet answers the needs about one of the [choose.Rules] of a view.
type ruleSet struct {
	guard.Module
	known choose.Rules
	alias string
	epoch uint64 // the guard's, before the rules were read

	lookupStart time.Time // zero until the first lookup
	hasFallback bool      // see [choose.Need.HasFallback]
	lookupCtx   context.Context
	endLookups  func()
	fixDeadline time.Time
}

func (s *selection) loadRules(ctx context.Context, alias string) (err error) {
	r := &ruleSet{alias: alias, epoch: s.config.Guard.Epoch()}
	if r.Module, err = s.config.Guard.ModuleAs(ctx, s.view.Path, s.aliases[alias]); err != nil {
		return err
	}

	r.known = choose.Rules{
		AllowsAll: r.AllowsAll(), HasLicenceRule: r.HasLicenceRule(),
		IsFilteredByCentre: r.IsFilteredByCentre(), LatestRefusal: r.CheckLatest(),
	}
	s.rules = append(s.rules, r)
	s.view.SetRules(alias, &r.known)
	return nil
}

// renewRules loads the rules for the module's own path, unless those in the view still hold.
func (s *selection) renewRules(ctx context.Context) error {
	if len(s.rules) > 0 && s.rules[0].epoch == s.config.Guard.Epoch() {
		return nil
	}

	s.dropRules()
	return s.loadRules(ctx, "")
}

func (s *selection) dropRules() {
	for _, r := range s.rules {
		if r.endLookups != nil {
			r.endLookups()
		}
	}
	s.rules, s.view.Rules, s.view.AliasRules = nil, nil, nil
}

// ruleSet returns the loaded rules for an alias. Without them, it returns those for the module's path.
func (s *selection) ruleSet(alias string) *ruleSet {
	return s.rules[max(0, slices.IndexFunc(s.rules, func(r *ruleSet) bool { return r.alias == alias }))]
}

func (r *ruleSet) startLookups(need choose.Need) {
	if r.lookupStart.IsZero() {
		r.lookupStart, r.hasFallback = time.Now(), need.HasFallback
	}
}

// lookupContext returns the context that all lookups for one set of rules share. Its deadline is earlier
// than that of the client's request.
func (s *selection) lookupContext(ctx context.Context, r *ruleSet, need choose.Need) context.Context {
	if r.lookupCtx != nil {
		return r.lookupCtx
	}
	r.startLookups(need)

	wait := s.config.Retry.Limit
	if r.hasFallback {
		wait = min(wait, s.LookupWait())
	}
	if s.maxLookup > 0 {
		wait = min(wait, s.maxLookup)
	}

	waitCtx, stop := context.WithDeadline(ctx, r.lookupStart.Add(wait))
	lookupCtx, cancel := stall.WithBudget(waitCtx, s.config.Resolver.Settings().ListBudget)
	r.lookupCtx, r.endLookups = lookupCtx, func() { cancel(); stop() }
	return lookupCtx
}

// supplyRule adds the answer of the guard to the view.
func (s *selection) supplyRule(ctx context.Context, need choose.Need) error {
	r, version := s.ruleSet(need.Alias), need.Versions[0]
	known := &r.known

	switch need.Kind {
	case choose.NeedRulings:
		if err := s.reserveMemory(ctx); err != nil {
			return err
		}
		for _, v := range need.Versions {
			choose.Put(&known.Rulings, v, r.ruling(ctx, v))
		}

	case choose.NeedChecks:
		for _, v := range need.Versions {
			choose.Put(&known.Checks, v, r.check(ctx, guard.Question{Version: v}))
		}

	case choose.NeedInfoCheck:
		question := guard.Question{Version: version, Info: s.infoOf(ctx, need).Info}
		choose.Put(&known.InfoChecks, version, r.check(ctx, question))

	case choose.NeedZipCheck:
		s.releaseMemory() // the advice in a refusal needs its own
		zip := artifact.Request{Op: artifact.OpArtifact, Module: s.at(version), Kind: artifact.Zip, CachedOnly: true}
		_, err := s.CheckRequest(ctx, zip, guard.Alias{})
		choose.Put(&known.ZipChecks, version, verdictOf(err))

	case choose.NeedAges:
		r.lookUpAges(s.lookupContext(ctx, r, need), need.Versions)
		r.known.Checks = nil // the age of a fix also decides about the versions that it fixes

	case choose.NeedLookup:
		verdict := r.check(ctx, guard.Question{Version: version}) // another lookup may have shown its age
		if verdict.LacksAge {
			verdict = r.check(s.lookupContext(ctx, r, need), guard.Question{Version: version, LookUp: true})
			maps.DeleteFunc(known.Checks, func(_ string, v choose.Verdict) bool { return v.Err == nil }) // as for NeedAges
		}
		choose.Put(&known.Lookups, version, verdict)
		delete(known.InfoChecks, version)

	case choose.NeedFix:
		r.lookUpFixes(ctx, need.Versions, s.fixDeadline())

	case choose.NeedFixes:
		r.startLookups(need)
		if r.fixDeadline.IsZero() {
			r.fixDeadline = s.fixDeadline()
		}
		r.lookUpFixes(ctx, need.Versions, r.fixDeadline)

	case choose.NeedGoMod:
		choose.Put(&s.view.GoMods, version, s.readGoMod(ctx, r, need))

	case choose.NeedLicence:
		choose.Put(&known.Licences, version, s.readLicence(ctx, r, need))
		if _, isLatest := known.InfoChecks[version]; isLatest { // its refusal may be the client's response
			delete(known.Checks, version)
			delete(known.InfoChecks, version)
		}

	default:
		panic(fmt.Sprintf("no part supplies %+v", need))
	}
	return nil
}

func (r *ruleSet) ruling(ctx context.Context, version string) choose.Ruling {
	isDenied := r.IsDenied(ctx, version)
	return choose.Ruling{
		IsDenied:            isDenied,
		MayHold:             !isDenied && r.Rule(version).MayHold(),
		IsExemptFix:         r.IsExemptFix(version),
		IsWaitingFix:        r.IsWaitingFix(ctx, version),
		IsRetractedAtCentre: r.IsRetracted(version),
		CentreRetracts:      r.CentreRetracts(version),
		Licence: choose.LicenceState{
			IsUnread:  r.IsLicenceUnread(ctx, version),
			IsRefused: isDenied && r.RefusesLicence(ctx, version),
		},
	}
}

func (r *ruleSet) check(ctx context.Context, q guard.Question) choose.Verdict {
	_, err := r.Check(ctx, q)
	return verdictOf(err)
}

func verdictOf(err error) choose.Verdict {
	if err == nil {
		return choose.Verdict{}
	}
	return choose.Verdict{Err: err, IsRefusal: guard.IsRefusal(err), LacksAge: errors.Is(err, guard.ErrAgeUnknown)}
}

// lookUpAges has the guard cache the ages of the versions.
func (r *ruleSet) lookUpAges(ctx context.Context, versions []string) {
	var g sync.WaitGroup
	for _, v := range versions {
		choose.Put(&r.known.TriedAges, v, true)
		g.Go(func() { r.check(ctx, guard.Question{Version: v, LookUp: true}) })
	}
	g.Wait()
}

// lookUpFixes has the guard learn whether fixes are ready, which can change its verdict on any version.
func (r *ruleSet) lookUpFixes(ctx context.Context, fixes []string, deadline time.Time) {
	var g sync.WaitGroup
	slots := make(task.Semaphore, choose.EagerLookups)
	for _, v := range fixes {
		choose.Put(&r.known.TriedFixes, v, true)
		slots.Acquire(context.Background()) // the deadline ends each lookup
		g.Go(func() {
			defer slots.Release()
			r.LookUpFix(ctx, v, deadline)
		})
	}
	g.Wait()

	r.known.Rulings, r.known.Checks, r.known.InfoChecks = nil, nil, nil
}

// fixDeadline returns the deadline for the lookups of fixes. A slow requirement must leave time for
// the ages of the module's own versions.
func (f *Filter) fixDeadline() time.Time { return time.Now().Add(f.LookupWait() * 2 / 3) }

func (s *selection) readGoMod(ctx context.Context, r *ruleSet, need choose.Need) choose.GoMod {
	mv := s.at(need.Versions[0])
	found, err := s.goModOf(ctx, mv, resolve.CachedOnly)
	if err == nil || !need.MayFetch {
		return choose.GoMod{GoMod: found, IsFinal: err == nil}
	}

	ctx = s.lookupContext(ctx, r, need)
	found, err = retry.Briefly(ctx, s.config.Retry, func(ctx context.Context) (modquery.GoMod, error) {
		return s.goModOf(ctx, mv, resolve.AllowNetwork)
	})
	return choose.GoMod{GoMod: found, IsFinal: true, Err: onlyFailure(err)}
}

// onlyFailure returns err, unless it only says that a file is missing or refused.
func onlyFailure(err error) error {
	if artifact.IsFailure(err) {
		return err
	}
	return nil
}
