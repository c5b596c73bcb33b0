package offer

import (
	"cmp"
	"context"
	"errors"

	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/fetch/choose"
	"modmirror/mirror/guard"
)

// explain prepares the error of a check for a client. If the policy has refused the version, it adds the
// newest allowed version as advice.
func (f *Filter) explain(ctx context.Context, req artifact.Request, alias guard.Alias, err error) error {
	path := req.Module.Path
	if f.config.Guard.RevealsUnlisted(err) {
		return artifact.NotExist("%s: not found", path)
	}

	refusal, ok := errors.AsType[*artifact.PolicyError](err)
	if !ok || f.config.Resolver.IsUnlisted(path) {
		return err
	}

	// The advice is optional, so do not keep the client waiting for long.
	ctx, stop := context.WithTimeout(ctx, f.LookupWait())
	defer stop()

	s := f.newSelection(choose.Recommended, path, choose.Client{CachedOnly: req.CachedOnly})
	defer s.close()
	s.view.Access = &choose.Access{Alias: s.noteAlias(alias)}
	s.maxLookup = f.LookupWait() * 9 / 10 // a large zip must leave time to advise a version whose licence is known

	if refusal.Newest, err = s.advise(ctx, refusal); err != nil {
		f.config.Log.Debug("a refusal names no allowed version", "module", path, "err", err)
	}
	return refusal
}

// Recommended returns the newest version that lists offer, or "". If refusal is not nil, it returns
// the advice for that refusal instead. It uses only local data, and chooses among the stored versions
// and the given sorted ones.
func (f *Filter) Recommended(ctx context.Context, path string, listed []string, refusal *artifact.PolicyError) (string, error) {
	s := f.newSelection(choose.Recommended, path, choose.Client{CachedOnly: true})
	defer s.close()
	s.view.List = &choose.Reply{Versions: listed, Listed: listed}

	if refusal != nil {
		return s.advise(ctx, refusal)
	}
	s.choose(ctx)
	return s.result.Latest, s.err
}

// advise returns the version that a 403 and its page advise, or "". A fix that is not ready may fail a
// build, so it is named only if lists offer nothing, or no upgrade from a vulnerable version.
func (s *selection) advise(ctx context.Context, refusal *artifact.PolicyError) (string, error) {
	s.view.Client.ReadsLicence = true
	if s.choose(ctx); s.err != nil {
		return "", s.err
	}

	offered := s.result.Latest
	needsFix := offered == "" || refusal.OnlyCode && semver.Compare(offered, refusal.Module.Version) < 0
	if !needsFix {
		return offered, nil
	}

	s.view.Client.TakesWaitingFixes = true
	s.choose(ctx) // after an error, the result is empty
	fix := s.result.Latest

	rules, err := s.innermostRules(ctx)
	if err != nil {
		return "", err
	}
	if fix != "" && rules.IsWaitingFix(ctx, fix) {
		return fix, nil
	}
	return cmp.Or(s.fixAtCentre(ctx, rules, refusal.Module.Version), offered), nil
}

// innermostRules returns the rules for the alias that the caller has named, or for the module's path.
func (s *selection) innermostRules(ctx context.Context) (*ruleSet, error) {
	var alias string
	if s.view.Access != nil {
		alias = s.view.Access.Alias
	}

	if s.view.RulesOf(alias) == nil {
		if err := s.loadRules(ctx, alias); err != nil {
			return nil, err
		}
	}
	return s.ruleSet(alias), nil
}

// fixAtCentre returns a fix that an edge's centre serves, although its lists may hide it, or "".
func (s *selection) fixAtCentre(ctx context.Context, rules *ruleSet, vulnerable string) string {
	if !rules.IsFilteredByCentre() || names.Release(s.at(vulnerable)) != vulnerable {
		return ""
	}

	fix := rules.HighestFix(vulnerable)
	if fix == "" {
		return ""
	}
	if r := rules.ruling(ctx, fix); r.IsDenied || r.IsRetractedAtCentre && !r.IsWaitingFix {
		return ""
	}

	lookupCtx := s.lookupContext(ctx, rules, choose.Need{})
	if _, _, err := s.config.Resolver.Query(lookupCtx, s.at(fix), s.view.Client.CachedOnly); err != nil {
		return ""
	}
	return fix
}
