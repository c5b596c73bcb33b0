package guard

import (
	"cmp"
	"context"
	"errors"
	"time"

	"modmirror/mirror/artifact"
)

// Survey collects the [Findings] about a module that a central mirror (the centre) sends to the
// mirrors that follow its rules (the sites). The findings are recorded by the same checks that
// handle client requests, so the sites get exactly the facts on which the centre bases its own
// decisions.
type Survey struct {
	Findings
	// Partial is true if a remote lookup failed or was skipped, so commits and fixes may be
	// missing.
	Partial bool `json:"partial,omitzero"`
	// Expires is when the findings may become stale, for example because a waiver expires. The zero
	// value means never.
	Expires time.Time `json:"expires,omitzero"`
}

// ExpireBy ensures that s expires no later than t. It does nothing if t is zero.
func (s *Survey) ExpireBy(t time.Time) {
	if !t.IsZero() && (s.Expires.IsZero() || t.Before(s.Expires)) {
		s.Expires = t.UTC()
	}
}

// Survey checks the given stored versions of a module against the rules, and returns the facts that
// a site needs to reach the same decisions ([Findings]). After the deadline, it continues with
// local data only.
func (g *Guard) Survey(ctx context.Context, path string, versions []string, deadline time.Time) (Survey, error) {
	s := &Survey{}
	m, err := g.Module(ctx, path)
	if err != nil {
		return Survey{}, err
	}
	if m.AllowsAll() && !g.config.Private.IsConfigured(path) {
		return Survey{}, nil
	}

	s.Fixes = map[string]time.Time{}
	s.Commits = map[string]string{}
	m.survey = s
	for _, version := range versions {
		if err := m.surveyVersion(ctx, version, deadline); err != nil {
			return *s, err
		}
	}
	return *s, nil
}

// surveyVersion checks one version against the rules, and records in m.survey the facts that a site
// needs to reach the same decision. It returns an error only if a check cannot be completed, and
// not if the version is refused.
func (m Module) surveyVersion(ctx context.Context, version string, deadline time.Time) error {
	survey := m.survey
	ruling := m.Rule(version)
	q := Question{Version: version, LookUp: !survey.Partial && time.Now().Before(deadline)}
	m.noteWaiver(ruling)

	otherPathsErr := m.checkOtherPaths(ctx, q)
	if err := survey.Refuse(version, otherPathsErr); err != nil {
		return err
	}

	// The rules for the .info come first, because they matter even if the code is refused.
	forGraph := m.ForGraph()
	infoRuling := forGraph.Rule(version)
	if infoRuling.Refusal != nil {
		return nil
	}
	m.noteWaiver(infoRuling)

	ageErr := m.checkAge(ctx, Question{Version: version}, infoRuling.hold)
	if err := survey.Refuse(version, ageErr); err != nil {
		return err
	}
	if _, err := forGraph.checkCommit(ctx, q); ignoreRefusal(err) != nil || ruling.Refusal != nil {
		return ignoreRefusal(err)
	}

	// A site that lacks the zip cannot find the licence itself.
	if _, err := m.checkLicence(ctx, version, ruling.licences); err != nil {
		return survey.Refuse(version, err)
	}

	if err := m.checkFlaws(ctx, q, ruling.flaws); err != nil {
		return ignoreRefusal(err)
	}
	survey.notePartial(len(ruling.flaws) > 0 && !q.LookUp)

	// Also record the versions that fix the waived vulnerabilities. They matter once the waiver
	// expires, and the site may be unable to reach the centre at that time.
	if ruling.waived {
		afterExpiry := m.withoutWaivers().Rule(version)
		if err := ignoreRefusal(m.checkFlaws(ctx, q, afterExpiry.flaws)); err != nil {
			return err
		}
	}

	_, err := m.checkCommit(ctx, q)
	return ignoreRefusal(err)
}

// noteWaiver makes m's [Survey] expire no later than the next waiver in the policy does, if the
// ruling r depends on a waiver.
func (m Module) noteWaiver(r Ruling) {
	if r.waived {
		m.survey.ExpireBy(m.NextWaiverEnd())
	}
}

func ignoreRefusal(err error) error {
	if IsRefusal(err) {
		return nil
	}
	return err
}

// withoutWaivers returns a copy of m whose clock is so far ahead that all waivers have expired.
func (m Module) withoutWaivers() Module {
	m.facts = new(*m.facts)
	m.facts.Now = func() time.Time { return time.Unix(1<<40, 0) }
	return m
}

// checkOtherPaths checks a private version against the rules for other module paths that lead to
// the same repository; see Module.twins and [Guard.AliasOf]. The centre must do this, because a
// site may not be allowed to see those rules.
func (m Module) checkOtherPaths(ctx context.Context, q Question) error {
	if !m.guard.config.Private.IsConfigured(m.path) {
		return nil
	}
	if len(m.twins) > 0 {
		if _, err := m.Check(ctx, q); err != nil {
			return err
		}
	}

	alias, err := m.guard.AliasOf(ctx, m.At(q.Version))
	if err != nil || alias.Path == "" {
		return err
	}
	other, err := m.guard.ModuleAs(ctx, m.path, alias)
	if err != nil {
		return err
	}

	other.survey = m.survey
	other.noteWaiver(other.Rule(q.Version))
	_, err = other.Check(ctx, q)
	return err
}

// Refuse adds version to s.Refused and returns nil if err says that the version is refused or
// removed. Any other error is returned unchanged.
func (s *Survey) Refuse(version string, err error) error {
	if s.Refused == nil && IsRefusal(err) {
		s.Refused = map[string]Verdict{}
	}

	if e, ok := errors.AsType[*artifact.PolicyError](err); ok {
		s.Refused[version] = Verdict{
			Rule:     cmp.Or(e.Rule, "policy"), // an empty Rule would mean that the version was removed
			Reason:   e.Reason,
			Contact:  e.Contact,
			Since:    e.Since.UTC(),
			Until:    e.Until.UTC(),
			OnlyCode: e.OnlyCode,
		}
	}
	if e, ok := errors.AsType[*artifact.RemovedError](err); ok {
		s.Refused[version] = Verdict{Reason: e.Reason, Since: e.Time.UTC()}
	}
	return ignoreRefusal(err)
}

// The following methods do nothing if s is nil, which is the case for ordinary client requests.

// noteFix records a version that fixes a vulnerability, and the time from which it is ready.
func (s *Survey) noteFix(version string, from time.Time) {
	if s != nil {
		s.Fixes[version] = from.UTC()
	}
}

// noteProvisionalFix is like noteFix, for a fix with a held or unchecked requirement. That can end
// with a change of another module, so s expires soon.
func (s *Survey) noteProvisionalFix(version string, from time.Time) {
	if s != nil {
		s.noteFix(version, from)
		s.ExpireBy(time.Now().Add(time.Minute))
	}
}

// noteCommit records that two versions point to the same commit.
func (s *Survey) noteCommit(commit, version, other string) {
	if s != nil {
		s.Commits[version], s.Commits[other] = commit, commit
	}
}

func (s *Survey) notePartial(partial bool) {
	if s != nil && partial {
		s.Partial = true
	}
}

// noteHold takes the refusal of a version that is too new. It makes s expire when that hold ends,
// because the module's version list changes then. The end of the hold is unknown until the leader
// has timestamped a tree head containing the version's record. Until then, s expires after a
// minute.
func (s *Survey) noteHold(e *artifact.PolicyError) {
	if s != nil {
		s.ExpireBy(cmp.Or(e.Until, time.Now().Add(time.Minute)))
	}
}
