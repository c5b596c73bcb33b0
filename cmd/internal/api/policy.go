package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/guard/policy"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/sites"
)

// PolicyRequest is the body of POST /v1/policy.
type PolicyRequest struct {
	Text string `json:"text"`
	// By is the name for the audit log. On the client port, the token's name is used instead.
	By            string `json:"by"`
	Test          bool   `json:"test,omitzero"`
	SkipFeedCheck bool   `json:"skipFeedCheck,omitzero"`
	// Replaces, if set, makes the request fail unless the current policy has this version number.
	Replaces *int64 `json:"replaces,omitempty"`
}

// Policy is a version of the policy. Version 0 means that none was ever applied.
type Policy struct {
	Version   int64     `json:"version"`
	Time      time.Time `json:"time,omitzero"`
	By        string    `json:"by,omitempty"`
	Text      string    `json:"text"`
	Unchanged bool      `json:"unchanged,omitzero"` // the applied text was already in force
	// Feeds is the status of the advisory feeds on the node that handled the request.
	Feeds    []advisory.Status `json:"feeds,omitempty"`
	Warnings []string          `json:"warnings,omitempty"`

	Confirmation
}

// PolicyReport is the result of testing a policy without applying it.
type PolicyReport struct {
	// Refused lists the recent downloads that the policy would refuse, each with the responsible
	// rule.
	Refused []ledger.Row `json:"refused"`
	// Warnings explains to the user why Refused may be incomplete.
	Warnings []string `json:"warnings,omitempty"`
	// Notes points out side effects, such as modules left without an allowed version, and
	// advisories that may fail to match a stored module.
	Notes []string `json:"notes,omitempty"`
}

const testPeriod = 30 * 24 * time.Hour

// NewEnforcer returns the part that enforces the policy of the cluster, or of its centre, on this
// node. The caller runs it.
func NewEnforcer(
	log *cluster.RaftLog, feeds *advisory.Feeds, site *sites.Site, metrics prometheus.Registerer,
) *policy.Enforcer {
	e := &policy.Enforcer{
		Facts: policy.Facts{Now: log.Members.Now, Match: feeds.Match, Names: feeds.Names,
			Fixes: feeds.Fixes, IsFix: feeds.IsFix},
		Catalog:     site.Policies(log.Replica.Policies),
		SetFeeds:    feeds.Set,
		FeedChanges: feeds.Changes,
	}

	var set metric.Set
	set.GaugeFunc("modmirror_policy_version", "Version of the policy in force on this node; 0: none.",
		func() float64 { return float64(e.Version()) })
	set.MustRegister(metrics)
	return e
}

// Policies provides the API handlers that show, test and change the cluster's policy.
type Policies struct {
	*policy.Enforcer

	guard     *guard.Guard // used to evaluate a policy without applying it
	site      *sites.Site  // decides whether this mirror may change its own policy
	log       *cluster.RaftLog
	retention replicate.Retention
	feeds     *advisory.Feeds
	ledger    *Ledger

	// parsing allows only one policy to be parsed at a time, because parsing YAML can use many
	// times more memory than the input.
	parsing sync.Mutex
}

// NewPolicies returns the Policies of a node.
func NewPolicies(log *cluster.RaftLog, e *policy.Enforcer, g *guard.Guard, site *sites.Site, l *Ledger) *Policies {
	return &Policies{Enforcer: e, guard: g, site: site, log: log, retention: log.Replica.Retention,
		feeds: l.Feeds, ledger: l}
}

// Apply handles a [PolicyRequest], which either applies or tests a policy.
func (s *Policies) Apply(r Request) (any, error) {
	ctx := r.Context()
	var q PolicyRequest
	// The limit allows for JSON escaping, which turns a character such as "<" into six bytes.
	unread := cluster.ReadJSON(r.Request, 8*artifact.MaxPolicyText, &q)
	s.parsing.Lock()
	rules, err := policy.Parse([]byte(q.Text))
	s.parsing.Unlock()
	if err := cmp.Or(unread, err); err != nil {
		return nil, badRequest(err)
	}

	if q.Test {
		return s.test(ctx, rules)
	}

	if err := s.site.CheckOwnPolicy(); err != nil {
		return nil, err
	}
	feeds, err := s.feedsOf(ctx, rules, q.SkipFeedCheck)
	if err != nil {
		return nil, err
	}

	v, err := s.apply(ctx, rules, r.actor(q.By), q.Replaces)
	if err == nil { // the review comes last, because an urgent rule must not wait for it
		v.Warnings = append(v.Warnings, s.newReview(rules, feeds).notes(ctx)...)
	}
	return &v, err
}

// Show returns the policy in force on this node, or with ?version=N an earlier one.
func (s *Policies) Show(r Request) (any, error) {
	ctx := r.Context()
	number := cmp.Or(r.URL.Query().Get("version"), "0")
	version, err := strconv.ParseInt(number, 10, 64)
	if err != nil || version < 0 {
		return Policy{}, fmt.Errorf("%.20q is not the number of a version: %w", number, artifact.ErrBadRequest)
	}

	behind := syncWarnings(ctx, s.log) != nil
	v, err := s.view(ctx, version)
	if behind {
		v.Warnings = append(v.Warnings, "this node cannot reach a leader, so other nodes may have a newer policy")
	}

	if version == 0 {
		v.Feeds = s.feeds.Status()
		// Review the policy again, because its feeds may have changed since it was applied.
		if rules, _ := s.Current(ctx); rules != nil && len(rules.Feeds()) > 0 {
			feeds, _ := s.feedsOf(ctx, rules, true)
			v.Warnings = append(v.Warnings, s.newReview(rules, feeds).notes(ctx)...)
		}
	}

	if _, err := policy.Parse([]byte(v.Text)); err != nil && v.Text != "" {
		v.Warnings = append(v.Warnings,
			fmt.Sprintf("this policy has a mistake; correct it and apply it again: %v", err))
	}
	return v, err
}

func (s *Policies) view(ctx context.Context, version int64) (Policy, error) {
	p, err := s.log.Replica.Policies.Policy(ctx, version)
	if err == nil && p.Version < version {
		err = fmt.Errorf("there is no policy %d; the cluster keeps the last 100: %w", version, artifact.ErrPolicy)
	}

	v := Policy{Version: p.Version, Time: p.Time.Truncate(time.Second), By: p.By, Text: p.Text}
	if rules, err := policy.ParseStored(p.Text); err == nil {
		for _, line := range rules.Ended(s.Now()) {
			v.Warnings = append(v.Warnings, fmt.Sprintf("the waiver in line %d has ended", line))
		}
	}
	return v, err
}

// feedsOf returns this node's copies of a policy's feeds. Unless skipCheck is set, it loads new
// feeds, because a mistyped source would refuse nothing. A known feed that is down must not delay
// an urgent rule, so its copy may be nil.
func (s *Policies) feedsOf(ctx context.Context, rules *policy.Policy,
	skipCheck bool) (map[string]*advisory.Index, error) {
	current, _ := s.Current(ctx) // on error, every feed is treated as new
	feeds := map[string]*advisory.Index{}
	for _, source := range rules.Feeds() {
		feeds[source] = s.feeds.Index(source)
		if skipCheck || current != nil && slices.Contains(current.Feeds(), source) {
			continue
		}
		var err error
		if feeds[source], err = s.feeds.Load(ctx, source); err != nil {
			return nil, fmt.Errorf("the policy is not applied; correct the feed, or use --skip-feed-check: %v: %w",
				err, artifact.ErrPolicy)
		}
	}
	return feeds, nil
}

// checkLevel returns an error if a node may be too old to parse a policy. That node would refuse
// all versions.
func (s *Policies) checkLevel(ctx context.Context, rules *policy.Policy) error {
	form, needed := rules.NewForm()
	if form == "" {
		return nil
	}

	level, err := s.log.Replica.Levels.Level(ctx)
	if err != nil || level.Now >= needed {
		return err
	}
	return fmt.Errorf("%q needs feature level %d of the cluster, which is at %d; upgrade every node, see modmirror cluster status: %w",
		form, needed, level.Now, artifact.ErrPolicy)
}

func (s *Policies) apply(ctx context.Context, rules *policy.Policy, by string, replaces *int64) (Policy, error) {
	if err := s.log.Sync(ctx); err != nil {
		return Policy{}, err
	}
	if err := s.checkLevel(ctx, rules); err != nil {
		return Policy{}, err
	}

	last, err := s.view(ctx, 0)
	last.Unchanged = last.Text == rules.Text
	if err != nil || last.Unchanged {
		return last, err
	}
	if replaces != nil && *replaces != last.Version {
		return Policy{}, fmt.Errorf("the policy has changed meanwhile: version %d is in force, not %d: %w",
			last.Version, *replaces, artifact.ErrPolicy)
	}

	dropped := s.droppedWaivers(ctx, rules)
	err = s.log.Replica.Policies.Apply(ctx, catalog.PolicyCommand{Version: last.Version + 1, By: by, Text: rules.Text, Keys: rules.Keys()})
	if errors.Is(err, artifact.ErrStale) {
		// Do not retry: that would silently overwrite the policy that another operator just
		// applied.
		return Policy{}, fmt.Errorf("another policy was applied at the same time; see modmirror policy show: %w",
			artifact.ErrPolicy)
	}
	if err == nil {
		err = s.log.Sync(ctx)
	}
	if err != nil {
		return Policy{}, err
	}

	v, err := s.view(ctx, last.Version+1)
	v.Warnings = append(v.Warnings, dropped...)
	return v, err
}

// History lists the versions that the cluster keeps, newest first, without their texts.
func (s *Policies) History(r Request) (any, error) {
	all := []Policy{}
	for version := int64(0); ; {
		p, err := s.log.Replica.Policies.Policy(r.Context(), version)
		if err != nil || p.Version == 0 {
			return all, err
		}
		all = append(all, Policy{Version: p.Version, Time: p.Time.Truncate(time.Second), By: p.By})

		version = p.Version - 1
		if version == 0 {
			return all, nil
		}
	}
}

// test lists the recent downloads that rules would refuse. It ignores holds, because they never
// refuse a stored zip.
func (s *Policies) test(ctx context.Context, rules *policy.Policy) (PolicyReport, error) {
	feeds := map[string]*advisory.Index{}
	for _, source := range rules.Feeds() {
		var err error
		if feeds[source], err = s.feeds.Load(ctx, source); err != nil {
			return PolicyReport{}, fmt.Errorf("%v: %w", err, artifact.ErrPolicy)
		}
	}

	review := s.newReview(rules, feeds)
	var unread error
	refusedBy := map[module.Version]string{}
	recent := ledger.Query{Since: s.Now().Add(-testPeriod), Kind: ledger.Fetched}
	answer, err := s.ledger.who(ctx, recent, func(mv module.Version) bool {
		rule, err := review.trial.Rule(ctx, mv, review.mayAsk())
		unread = cmp.Or(unread, err)
		if rule != "" {
			refusedBy[mv] = rule
		}
		return rule != ""
	}, s.ledger.edges)

	report := PolicyReport{Refused: []ledger.Row{}, Warnings: answer.Warnings}
	if rules.HasFixable() && !review.mayAsk() {
		report.Warnings = append(report.Warnings, "the search for fixes took too long; repeat the command")
	}
	report.Notes = append(s.droppedWaivers(ctx, rules), review.notes(ctx)...)
	if err := s.checkLevel(ctx, rules); err != nil {
		report.Notes = append(report.Notes, err.Error())
	}

	for _, row := range answer.Rows {
		row.Refused = refusedBy[module.Version{Path: row.Module, Version: row.Version}]
		report.Refused = append(report.Refused, row)
	}
	return report, cmp.Or(err, unread)
}
