package offer

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/fetch/choose"
	"modmirror/mirror/guard"
)

// An offer can require checking every version of a module, so it is cached.
//
// A cached offer is invalidated immediately when the rules, the stored versions, the facts or the
// source's response change, when a waiver expires, or when the guard learns the commit or age of a
// version. The end of a cooldown appears when the offer expires. An offer in an outage is never cached,
// and requests for a specific version are always checked afresh.
const (
	reuseFor     = time.Second
	manyVersions = 200
	reuseManyFor = 5 * time.Second // for a module with manyVersions
	offersBytes  = 24 << 20
)

// offerKey has the parts of a view that the caller sets.
type offerKey struct {
	path         string
	want         choose.Want
	client       choose.Client
	hasAlias     bool // the caller has named the alias
	alias        string
	testsSigning bool
}

// state identifies the local data from which an offer was computed.
type state struct {
	rules, module, facts uint64 // their epochs

	learned       uint64 // see [guard.Module.Learned]
	nextWaiverEnd int64  // the Unix time at which the next waiver expires
}

func (s *selection) epochs() state {
	r := s.config.Resolver
	return state{rules: s.config.Guard.Epoch(), module: r.Index.ModuleEpoch(s.view.Path), facts: r.Facts.Epoch(s.view.Path)}
}

func (st *state) addRules(m guard.Module) {
	st.learned, st.nextWaiverEnd = m.Learned(), m.NextWaiverEnd().Unix()
}

// cachedOffer is a result, with everything that it depends on. Requests share it.
type cachedOffer struct {
	result
	state state
	at    time.Time // on the clock of the rules, which can step

	// No epoch covers the parts below. Each request gets them anew, and compares them.
	list, cachedList, latest *choose.Reply
	info                     []byte // the body of latest
	servable                 []string
	signed                   []string // the versions whose signing was tested
	accessNeed               choose.Need
	alias                    string
	hasFallback              bool // of the need for list
}

func (s *selection) key() offerKey {
	k := offerKey{path: s.view.Path, want: s.view.Want, client: s.view.Client, testsSigning: s.outage.HasOwnSumDB}
	if s.view.Access != nil && s.accessNeed.Kind == choose.Nothing {
		k.hasAlias, k.alias = true, s.view.Access.Alias
	}
	return k
}

// isOrdinary reports whether the view holds for other requests too.
func (s *selection) isOrdinary() bool {
	for _, err := range s.outage.SignErrs {
		if err != nil {
			return false
		}
	}

	isDenied := s.view.Access != nil && s.view.Access.Denial != nil
	return !isDenied && !s.outage.InDoubt && s.outage.CommitErr == nil
}

// keep caches the result of s, which was computed in the given state.
func (s *selection) keep(computedIn state) {
	o, v := s.result.Offer, &s.view
	hasFailed := o.IsIncomplete || o.Denial.Err != nil && !o.Denial.IsRefusal
	if hasFailed || !s.isOrdinary() {
		return
	}

	c := &cachedOffer{
		result: s.result, state: computedIn, at: s.rules[0].Now(),
		list: v.List, cachedList: v.CachedList, latest: v.Latest, info: s.latestBody(), accessNeed: s.accessNeed,
	}
	c.Omitted = nil
	if v.Client.OnlyZips {
		c.servable = v.Sets[choose.Servable]
	}
	if v.Access != nil {
		c.alias = v.Access.Alias
	}
	c.hasFallback = s.ruleSet(c.alias).hasFallback
	c.signed = slices.Collect(maps.Keys(s.outage.SignErrs))

	const versionCost = 64 // approximate bytes, in a list and its offer
	versions := len(c.servable)
	for _, list := range []*choose.Reply{c.list, c.cachedList} {
		if list != nil {
			versions += len(list.Versions)
		}
	}

	ttl := reuseFor
	if versions+len(v.Sets[choose.Held])+len(v.Sets[choose.Published]) >= manyVersions {
		ttl = reuseManyFor
	}
	key := s.key()
	key.path = strings.Clone(key.path) // or the cache would keep the request line in memory
	s.offers.Put(key, c, int64(512+len(key.path)+len(c.info)+versions*versionCost), ttl)
}

func (s *selection) latestBody() []byte {
	if s.view.Latest == nil || s.view.Latest.IsAbsent {
		return nil
	}
	return s.infoOf(context.Background(), choose.Need{}).Body
}

// reuse sets the result of s from the cache, and reports whether it has. It adds the parts that it has
// compared to the view.
func (s *selection) reuse(ctx context.Context, now state) (bool, error) {
	c, ok := s.offers.Get(s.key())
	if !ok || c.state != now || !s.isOrdinary() {
		return false, nil
	}
	if clockStepped := s.rules[0].Now().Sub(c.at).Abs() > reuseManyFor; clockStepped {
		return false, nil
	}

	// A later part may depend on an earlier one, so the first difference ends the comparison.
	v := &s.view
	hasSameList := func() bool { return isSameReply(c.list, v.List) }
	hasSameLatest := func() bool { return isSameReply(c.latest, v.Latest) && bytes.Equal(c.info, s.latestBody()) }
	for _, part := range []struct {
		isUsed, isKnown bool
		need            choose.Need
		isSame          func() bool
	}{
		{v.List != nil, true, choose.Need{}, hasSameList},
		{c.latest != nil, v.Latest != nil, choose.Need{Kind: choose.NeedLatest}, hasSameLatest},
		{c.servable != nil, false, choose.Need{Kind: choose.NeedSet, Set: choose.Servable}, func() bool {
			return isSameList(c.servable, v.Sets[choose.Servable])
		}},
		{c.cachedList != nil, false, choose.Need{Kind: choose.NeedCachedList}, func() bool {
			return isSameReply(c.cachedList, v.CachedList)
		}},
		{len(c.signed) > 0, false, choose.Need{Kind: choose.NeedSigning, Versions: c.signed}, s.isOrdinary},
		{c.accessNeed.Kind != choose.Nothing, false, c.accessNeed, func() bool {
			return s.isOrdinary() && v.Access.Alias == c.alias
		}},
		{c.list != nil, v.List != nil, choose.Need{Kind: choose.NeedList, HasFallback: c.hasFallback}, hasSameList},
	} {
		if !part.isUsed {
			continue
		}
		if !part.isKnown {
			if err := s.supply(ctx, part.need); err != nil {
				return false, err
			}
		}
		if !part.isSame() {
			return false, nil
		}
	}

	// The check of the access may have waited, or found that the path is a package.
	after := s.epochs()
	if after.addRules(s.rules[0].Module); after != c.state {
		return false, nil
	}
	s.result = c.result
	return true, nil
}

func isSameReply(a, b *choose.Reply) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.IsAbsent == b.IsAbsent && a.Latest == b.Latest &&
		isSameList(a.Listed, b.Listed) && isSameList(a.Unlisted, b.Unlisted)
}
