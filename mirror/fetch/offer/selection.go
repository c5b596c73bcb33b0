package offer

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/fetch/choose"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
)

// selection is one request's loop over [choose.Choose]. It does the I/O for each need, and decides nothing
// about versions.
type selection struct {
	*Filter
	view   choose.View
	outage choose.Outage

	// These describe a client's request, and the source's response to it.
	req     Request
	start   time.Time       // when the client began to wait for the source
	whole   *resolve.Answer // as the resolver has returned it
	source  *resolve.Answer // as the view has it; it may be HEAD, or a refresh that has ended since
	outcome artifact.Outcome

	cachedLatest *resolve.Answer // the one that view.Latest has for a list

	rules       []*ruleSet             // those of view.Rules
	aliases     map[string]guard.Alias // by the path that the view has
	accessNeed  choose.Need            // the need that view.Access answers, if any
	maxLookup   time.Duration          // if not zero, a further limit on the time for lookups
	hasReread   bool
	endLongList func() // releases the memory for a long list, or is nil

	// After choose, one of these is set.
	result    result
	obstacle  error // the client should wait for its end
	err       error
	isReduced bool // an outage has hidden versions
}

// result is an offer with its body.
type result struct {
	choose.Offer
	answer *resolve.Answer // nil if it is the source's, or if no client has asked
}

func (f *Filter) newSelection(want choose.Want, path string, client choose.Client) *selection {
	view := choose.View{Want: want, Path: path, Source: f.config.Resolver.Source(path), Client: client}
	return &selection{Filter: f, view: view}
}

// close ends the lookups of s, which may be nil.
func (s *selection) close() {
	if s != nil {
		s.releaseMemory()
		s.dropRules()
	}
}

func (s *selection) setSource(a *resolve.Answer) {
	s.source = a
	if s.view.Want == choose.Latest {
		s.view.Latest = &a.Reply
	} else {
		s.view.List = &a.Reply
	}
}

// choose sets the result, the obstacle or the error.
func (s *selection) choose(ctx context.Context) {
	s.obstacle, s.result = nil, result{}
	if s.err = s.loop(ctx); s.err == nil {
		s.err = s.result.Denial.Err
	}
}

func (s *selection) loop(ctx context.Context) error {
	// The state is read first. If the data changes meanwhile, a result under this state is never reused.
	before := s.epochs()
	if err := s.renewRules(ctx); err != nil {
		return err
	}

	// Most modules have no rule and no outage, so their offer needs nothing, and no cache.
	offer, need := choose.Choose(s.view)
	if need.Kind == choose.Nothing {
		s.setResult(ctx, offer)
		return nil
	}

	before.addRules(s.rules[0].Module)
	if isReused, err := s.reuse(ctx, before); isReused || err != nil {
		return err
	}

	for offer, need = choose.Choose(s.view); need.Kind != choose.Nothing; offer, need = choose.Choose(s.view) {
		if need.Kind == choose.NeedWait {
			s.releaseMemory()
			s.obstacle, s.isReduced = need.Obstacle, true
			return nil
		}
		if err := s.supply(ctx, need); err != nil {
			return err
		}
	}

	if offer.IsIncomplete && ctx.Err() != nil {
		return artifact.NotAbsent(context.Cause(ctx))
	}
	s.setResult(ctx, offer)
	if ctx.Err() == nil { // otherwise a local check may have failed
		s.keep(before)
	}
	return nil
}

// setResult formats an offer, unless that would give the source's response again.
func (s *selection) setResult(ctx context.Context, o choose.Offer) {
	s.result = result{Offer: o}
	if len(o.Omitted) > 0 && s.config.Log.Enabled(ctx, slog.LevelDebug) {
		s.config.Log.Debug("versions are omitted", "module", s.view.Path, "omitted", o.DescribeOmitted())
	}

	switch notes := o.NoteLines(); {
	case o.Denial.Err != nil:
	case s.view.Want == choose.Latest && o.IsReplaced:
		s.result.answer = s.config.Resolver.InfoOf(ctx, s.at(o.Latest))
	case s.view.Want == choose.List && (s.source == nil || notes != "" || !isSameList(o.Versions, s.source.Versions)):
		s.result.answer = resolve.NewList(choose.Reply{Versions: o.Versions}, notes)
	}
}

// isSameList compares two lists, and takes no time if they are the same slice.
func isSameList(a, b []string) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0] || slices.Equal(a, b))
}

func (s *selection) at(version string) module.Version {
	return module.Version{Path: s.view.Path, Version: version}
}

// supply adds a part to the view.
func (s *selection) supply(ctx context.Context, need choose.Need) error {
	switch need.Kind {
	case choose.NeedFacts, choose.NeedStored:
		return s.config.Resolver.Supply(ctx, &s.view, need)
	case choose.NeedSet:
		return s.supplySet(ctx, need)
	case choose.NeedList, choose.NeedCachedList, choose.NeedLatest:
		return s.supplyReply(ctx, need)
	case choose.NeedAlias:
		return s.supplyAlias(ctx, need.Versions[0])
	case choose.NeedReadable:
		s.supplyReadable(ctx, need.Versions)
		return nil
	case choose.NeedRules:
		return s.loadRules(ctx, need.Alias)
	case choose.NeedSigned:
		for _, v := range need.Versions {
			choose.Put(&s.outage.Signed, v, s.config.OwnSumDB.IsSigned(ctx, s.at(v)))
		}
		return nil

	case choose.NeedAccess, choose.NeedDownload, choose.NeedSigning:
		// These can take long, and the client must get the rules that hold afterwards.
		s.releaseMemory()
		if err := s.supplyAfterWait(ctx, need); err != nil {
			return err
		}
		return s.renewRules(ctx)
	}
	return s.supplyRule(ctx, need)
}

func (s *selection) supplyAfterWait(ctx context.Context, need choose.Need) error {
	if need.Kind != choose.NeedAccess {
		return s.testOutage(ctx, need)
	}

	var info *resolve.Answer
	if s.view.Want == choose.Latest {
		info = s.infoOf(ctx, need)
	}
	s.accessNeed = need
	s.view.Facts = nil // the check of a list asks for @latest, which can show that the path is a package
	return s.setAccess(s.req.Reader.MayReadRepository(ctx, s.req.Request, info))
}

// infoOf returns the info of the @latest that a need names.
func (s *selection) infoOf(ctx context.Context, need choose.Need) *resolve.Answer {
	if need.IsReplaced {
		return s.config.Resolver.InfoOf(ctx, s.at(need.Versions[0]))
	}
	if s.view.Want == choose.Latest {
		return s.source
	}
	return s.cachedLatest
}

// setAccess takes the result of an access check. It returns any error that is no denial.
func (s *selection) setAccess(alias guard.Alias, err error) error {
	isDenial := errors.As(err, new(*guard.AccessError)) && !errors.Is(err, artifact.ErrUnavailable)
	if err != nil && !isDenial {
		return err
	}

	s.view.Access = &choose.Access{Alias: s.noteAlias(alias), Denial: err}
	return nil
}

// noteAlias returns the key of an alias in the view.
func (s *selection) noteAlias(alias guard.Alias) string {
	if alias.Path != "" {
		choose.Put(&s.aliases, alias.Path, alias)
	}
	return alias.Path
}

func (s *selection) supplyAlias(ctx context.Context, version string) error {
	alias, err := s.config.Guard.AliasOf(ctx, s.at(version))
	choose.Put(&s.view.Aliases, version, s.noteAlias(alias))
	return err
}

func (s *selection) supplyReadable(ctx context.Context, stored []string) {
	s.view.Readable = map[string]choose.Verdict{}
	for _, version := range stored {
		if v, err := s.req.Reader.Version(ctx, s.at(version)); err == nil {
			s.view.Readable[version] = verdictOf(v.Check(ctx, artifact.Info))
		}
	}
}

func (s *selection) supplySet(ctx context.Context, need choose.Need) error {
	if need.Set != choose.Servable {
		return s.config.Resolver.Supply(ctx, &s.view, need)
	}

	held, err := s.config.Resolver.Catalog.Held(ctx, s.view.Path, nil)
	choose.Put(&s.view.Sets, choose.Held, held)
	choose.Put(&s.view.Sets, choose.Servable, s.config.Fetcher.Cached(ctx, s.view.Path, held))
	return err
}

// supplyReply adds the list for a request of @latest, or the reverse.
func (s *selection) supplyReply(ctx context.Context, need choose.Need) error {
	req := artifact.Request{Op: artifact.OpList, Module: module.Version{Path: s.view.Path}, CachedOnly: true}
	part := &s.view.CachedList
	switch need.Kind {
	case choose.NeedLatest:
		req.Op, part = artifact.OpLatest, &s.view.Latest
	case choose.NeedList:
		req.CachedOnly, part = s.view.Client.CachedOnly, &s.view.List
		s.ruleSet(need.Alias).startLookups(need)
	}

	a, _, err := s.config.Resolver.ListOrLatest(ctx, req)
	switch {
	case err == nil && need.Kind == choose.NeedLatest:
		*part, s.cachedLatest = &a.Reply, a
	case err == nil:
		*part = &a.Reply
	case artifact.IsAbsent(err) || need.Kind != choose.NeedList: // the others only refine the offer
		*part = &choose.Reply{IsAbsent: true}
	default:
		return err
	}
	return nil
}

// reserveMemory waits until there is enough memory to apply the rules to a long list, which takes many
// times its size.
func (s *selection) reserveMemory(ctx context.Context) error {
	if s.endLongList != nil || s.view.List == nil {
		return nil
	}

	size := 0
	for _, v := range s.view.List.Versions {
		size += len(v) + 1
	}
	if size <= fairshare.LargeSize {
		return nil
	}

	ctx, s.endLongList = s.longLists.Task(ctx)
	return fairshare.Reserve(ctx, int64(size))
}

func (s *selection) releaseMemory() {
	if s.endLongList != nil {
		s.endLongList()
		s.endLongList = nil
	}
}
