package cluster

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// audited is a catalog that has only an audit.
type audited struct {
	mu   sync.Mutex
	sum  catalog.AuditSummary
	wake chan struct{}
}

func (a *audited) apply(actions ...string) *audited {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, action := range actions {
		a.sum.Last++
		a.sum.Actions = append(a.sum.Actions, catalog.ActionCount{Action: action, Last: a.sum.Last})
	}
	if a.wake != nil {
		close(a.wake)
	}
	a.wake = make(chan struct{})
	return a
}

func (a *audited) AuditSummary(context.Context) (catalog.AuditSummary, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.sum, nil
}

func (a *audited) Applied(ctx context.Context) (uint64, error) {
	sum, err := a.AuditSummary(ctx)
	return uint64(sum.Last), err
}

func (a *audited) Wake() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.wake
}

// statusAfter returns the status of a node that has applied some acts.
func statusAfter(actions ...string) *Status {
	return &Status{MemberView: MemberView{ID: "other"}, Rules: new(rulesOf(new(audited).apply(actions...).sum))}
}

func TestFreshnessRefusesOnlyWhatDependsOnTheMissingRule(t *testing.T) {
	for action, missing := range map[string]Rule{
		"token add": NewTokens, "token revoke": RevokedTokens, "remove": VersionRules, "policy apply": VersionRules, "an act of a later release": VersionRules,
		"token revoke own": RevokedTokens, "token rotate": RevokedTokens, "token shrink": RevokedTokens,
		"token edit": RevokedTokens,
	} {
		synctest.Test(t, func(t *testing.T) {
			all := []string{"token add", "token revoke", "remove"}
			own := new(audited).apply(all...)
			f := &Freshness{members: &Members{}, catalog: own}
			f.observe(statusAfter(append(all, action)...))
			if f.Epoch() == 0 || f.Err() != nil {
				t.Errorf("%s, at once: %d doubts, not ready because of %v", action, f.Epoch(), f.Err())
			}
			for kind := range Rule(len(Rules{})) {
				err := f.Check(t.Context(), kind)
				if refuses := errors.Is(err, artifact.ErrUnavailable) && errors.As(err, new(interface{ Outdated() })); refuses != (kind == missing) {
					t.Errorf("%s is missing: Check(%s) = %v", action, ruleNames[kind], err)
				}
			}
			time.Sleep(ruleGrace)
			if f.Err() == nil {
				t.Errorf("%s is missing, and the node is ready", action)
			}
			own.apply(action)
			if err := errors.Join(f.Check(t.Context(), missing), f.Err()); err != nil {
				t.Errorf("%s is applied: %v", action, err)
			}
		})
	}
}

func TestFreshnessWaitsForARuleOnItsWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own := new(audited).apply()
		f := &Freshness{members: &Members{}, catalog: own}
		f.observe(statusAfter("remove"))
		time.AfterFunc(ruleWait/2, func() { own.apply("remove") })
		if err := f.Check(t.Context(), VersionRules); err != nil {
			t.Error(err)
		}
	})
}

func TestFreshnessOfANodeThatIsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &Freshness{members: &Members{}, catalog: new(audited).apply()}
		f.observe(statusAfter("remove"))
		time.Sleep(ruleReportTTL + time.Second)
		if err := errors.Join(f.Check(t.Context(), VersionRules), f.Err()); err != nil {
			t.Errorf("cut off, it does not keep its last rules: %v", err)
		}
		doubts := f.Epoch()
		f.observe(statusAfter("remove"))
		if f.Epoch() == doubts || f.Check(t.Context(), VersionRules) == nil {
			t.Error("it hears the other node again, and trusts its rules or its caches")
		}
	})
}

// A revocation still counts after the other node has pruned it from its audit.
func TestRulesOfAShortenedAudit(t *testing.T) {
	got := rulesOf(catalog.AuditSummary{Last: 9, Unknown: 7, Actions: []catalog.ActionCount{{Action: "token add", Last: 9}}})
	if want := (Rules{NewTokens: 9, RevokedTokens: 7, VersionRules: 7}); got != want {
		t.Errorf("rulesOf = %v, want %v", got, want)
	}
}

func TestFreshnessIgnoresRowsThatChangeNoRule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own := new(audited).apply("remove")
		f := &Freshness{members: &Members{}, catalog: own}
		works := func(when string) {
			time.Sleep(ruleGrace)
			if err := errors.Join(f.Check(t.Context(), VersionRules), f.Err()); err != nil {
				t.Errorf("%s: %v", when, err)
			}
		}
		f.observe(statusAfter("remove", "waiver decline", "view refused source", "upload"))
		works("the node lacks the rows")
		own.apply("waiver decline", "view refused source")
		f.observe(statusAfter("remove", "remove", "remove"))
		works("a peer of another release counts the rows as rules")
	})
}

func TestMovedTagOutdatesNoNode(t *testing.T) {
	if got := statusAfter(catalog.ActionTagMove, catalog.ActionTagDismiss).Rules; got.last() != 0 {
		t.Errorf("the rules are %v, want no change", *got)
	}
}
