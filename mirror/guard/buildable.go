package guard

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/toolchain"
)

// This file decides whether the rules allow the public versions that a fix requires. For example, a
// fix of golang.org/x/net often requires the golang.org/x/text of the same day. "fixes: exempt" does
// not cover that release, so the fix cannot be built until the cooldown ends.
//
// A tidy go.mod lists every module that its packages need. A cooldown deeper in the graph still
// breaks "go list -m all", so the search follows the requirements of young versions. It ends at
// versions that are older than every cooldown, because their requirements are older still.

const (
	maxGraphVersions = 500 // limits the search below the direct requirements of a fix
	maxGoModFetches  = 16  // at the same time, for one fix

	// graphWaits is the timeout of a search for a stored version, in units of [Config.Wait]. The search
	// needs several consecutive lookups, and its timeout fails the client's build.
	graphWaits = 5
)

// never is the end of an obstacle that does not end at a known time.
var never = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// obstacles are the reasons why a fix cannot be built.
type obstacles struct {
	until    time.Time // the end of the last cooldown among the requirements; zero if there is none
	refused  []string  // the required modules of which no sufficient version is allowed
	hasGoMod bool      // whether the direct requirements are known
	unknown  error     // why some requirements were not checked; nil if all were

	epoch   uint64 // the result of Guard.Epoch when the search began
	expires time.Time
}

// errNeedsLookup means that local data is not enough to check a requirement.
var errNeedsLookup = errors.New("the requirement is not known locally")

// isBuildable reports whether a project can move to an allowed fix.
func (s *fixSearch) isBuildable(ctx context.Context, fix string) bool {
	found := s.obstaclesOf(ctx, fix, fix)

	// If the vulnerable version requires the refused module too, its users do not build that module.
	if len(found.refused) > 0 {
		before := s.obstaclesOf(ctx, s.version, fix)
		isNew := func(path string) bool { return !slices.Contains(before.refused, path) }
		if before.hasGoMod && slices.ContainsFunc(found.refused, isNew) {
			found.until = never
		}
		found.unknown = cmp.Or(found.unknown, before.unknown)
	}

	switch {
	case s.guard.config.Policy.Now().Before(found.until):
		s.survey.noteProvisionalFix(fix, found.until)
		return false
	case found.unknown != nil && !s.trustsUnchecked(ctx, fix):
		return false
	case found.unknown != nil && !s.isLastWord:
		s.survey.noteProvisionalFix(fix, time.Time{})
	default:
		s.survey.noteFix(fix, time.Time{})
	}
	return true
}

// trustsUnchecked reports whether requirements that could not be checked count as allowed. A failed
// lookup must not open a vulnerable version. If that is not stored and a cooldown is likely to delay
// its fix, the request fails with the outage instead, and is retried.
func (s *fixSearch) trustsUnchecked(ctx context.Context, fix string) bool {
	if s.isLastWord || s.outageErr == nil {
		return s.isLastWord
	}

	w := graphSearch{guard: s.guard, longestHold: s.rules.LongestHold()}
	return s.stored || w.longestHold == 0 || !w.mayBeYoung(ctx, s.At(fix))
}

// obstaclesOf checks the requirements of a version. Its lookups count as those for the given fix.
func (s *fixSearch) obstaclesOf(ctx context.Context, version, fix string) obstacles {
	g, mv := s.guard, s.At(version)
	search := func(ctx context.Context, lookUp bool) obstacles {
		w := graphSearch{guard: g, lookUp: lookUp, longestHold: s.rules.LongestHold()}
		w.run(ctx, mv)

		w.epoch, w.expires = s.epoch, g.config.Policy.Now().Add(noFixTTL)
		g.obstacles.put(mv, w.obstacles)
		return w.obstacles
	}

	found, ok := g.obstacles.Get(mv)
	if !ok || !s.isFresh(found.epoch, found.expires) {
		found = search(ctx, false)
	}
	if found.unknown != nil && found.until.IsZero() && s.mayLookUp(fix) {
		if s.graphCtx != nil {
			s.lookupCtx = s.graphCtx // later fixes need time too
		}

		found = search(s.lookupCtx, true)
		s.outageErr = found.unknown
		g.obstacles.additions(mv.Path).Add(1) // lists may have relied on the local result
	}
	return found
}

// graphSearch collects the obstacles in the module graph of one version.
type graphSearch struct {
	obstacles
	guard       *Guard
	lookUp      bool
	longestHold time.Duration
}

// graphNode is a version in a module graph.
type graphNode struct {
	mv       module.Version
	requires []module.Version
	err      error // from reading the go.mod
}

func (w *graphSearch) run(ctx context.Context, root module.Version) {
	if root.Path == toolchain.Path {
		return
	}

	level := []graphNode{{mv: root}}
	w.readGoMods(ctx, level)
	if err := level[0].err; err != nil && !artifact.IsFailure(err) {
		w.until = never // no client gets its go.mod
	}
	w.hasGoMod = level[0].err == nil
	for _, mv := range level[0].requires {
		w.checkRules(ctx, mv)
	}

	selected := map[string]string{root.Path: root.Version} // the highest version of each path so far
	for visited := 0; len(level) > 0 && visited < maxGraphVersions && w.longestHold > 0; {
		level = w.nextLevel(ctx, level, selected)
		level = level[:min(len(level), maxGraphVersions-visited)]
		visited += len(level)

		w.readGoMods(ctx, level)
		for _, node := range level {
			if node.err == nil {
				w.noteFailure(w.checkCooldown(ctx, node.mv, w.lookUp))
			}
		}
	}
}

// nextLevel returns the requirements that may be young, without those that a higher version replaces.
func (w *graphSearch) nextLevel(ctx context.Context, level []graphNode, selected map[string]string) (next []graphNode) {
	for _, node := range level {
		isYoung := w.mayBeYoung(ctx, node.mv)
		for _, mv := range node.requires {
			if semver.Compare(mv.Version, selected[mv.Path]) <= 0 {
				continue
			}

			selected[mv.Path] = mv.Version
			if isYoung {
				next = append(next, graphNode{mv: mv})
			} else {
				// It can have entered the checksum database late. That is too rare for a lookup.
				_ = w.checkCooldown(ctx, mv, false)
			}
		}
	}
	return slices.DeleteFunc(next, func(n graphNode) bool { return selected[n.mv.Path] != n.mv.Version })
}

func (w *graphSearch) mayBeYoung(ctx context.Context, mv module.Version) bool {
	man, err := w.guard.config.Catalog.Manifest(ctx, mv)
	if err != nil || man.Record.IsOwn() {
		return true
	}

	entered, _ := w.guard.recordTime(ctx, man, false) // zero after an error
	return entered.IsZero() || w.guard.config.Policy.Now().Sub(entered) < w.longestHold
}

// readGoMods fills in the nodes. A fetched go.mod is stored with its record, so afterwards every
// member of the cluster can repeat the search with local data.
func (w *graphSearch) readGoMods(ctx context.Context, nodes []graphNode) {
	var g errgroup.Group
	g.SetLimit(maxGoModFetches)
	for i := range nodes {
		g.Go(func() error {
			nodes[i].requires, nodes[i].err = w.publicRequirements(ctx, nodes[i].mv)
			return nil
		})
	}
	_ = g.Wait()

	for _, node := range nodes {
		w.noteFailure(node.err)
	}
}

func (w *graphSearch) publicRequirements(ctx context.Context, mv module.Version) ([]module.Version, error) {
	config := &w.guard.config
	isPrivate := func(mv module.Version) bool {
		return config.Private.IsHidden(mv.Path) || config.Catalog.IsUnlisted(mv.Path)
	}

	man, err := config.Catalog.Manifest(ctx, mv)
	switch {
	case err != nil:
		return nil, err
	case man.Mod.IsZero() && isPrivate(mv):
		return nil, nil // a fetch would pin a tag that no client has requested
	case man.Mod.IsZero() && !w.lookUp:
		return nil, errNeedsLookup
	}

	all, err := config.Requirements(ctx, mv, !w.lookUp)
	return slices.DeleteFunc(all, isPrivate), err
}

// noteFailure records an error that leaves a requirement unchecked. A version that does not exist is
// no obstacle: its users replace it.
func (w *graphSearch) noteFailure(err error) {
	if artifact.IsFailure(err) {
		w.unknown = cmp.Or(w.unknown, err)
	}
}

func (w *graphSearch) checkCooldown(ctx context.Context, mv module.Version, lookUp bool) error {
	m, err := w.guard.Module(ctx, mv.Path)
	if err == nil {
		err = m.checkAge(ctx, Question{Version: mv.Version, LookUp: lookUp}, m.Rule(mv.Version).hold)
	}

	if held, ok := errors.AsType[*artifact.PolicyError](err); ok && cmp.Or(held.Until, never).After(w.until) {
		w.until = cmp.Or(held.Until, never)
	}
	return err
}

// checkRules records a requirement that is refused, unless a project can use a higher version.
func (w *graphSearch) checkRules(ctx context.Context, mv module.Version) {
	m, err := w.guard.Module(ctx, mv.Path)
	isRefused := func(v string) bool { return m.Rule(v).Refusal != nil || m.RefusesLicence(ctx, v) }
	if err != nil || !isRefused(mv.Version) {
		w.noteFailure(err)
		return
	}

	versions, err := m.versions(ctx)
	w.noteFailure(err)
	if w.lookUp {
		tags, err := w.guard.config.Source.Tags(ctx, mv.Path)
		w.noteFailure(err)
		versions = sortUnique(slices.Concat(versions, tags))
	} else {
		w.noteFailure(errNeedsLookup)
	}

	// A later version probably has the same licence, unless its zip has shown otherwise.
	needsOtherLicence := m.RefusesLicence(ctx, mv.Version)
	for _, v := range versions {
		if semver.Compare(v, mv.Version) > 0 && !isRefused(v) && !(needsOtherLicence && m.IsLicenceUnread(ctx, v)) {
			w.noteFailure(w.checkCooldown(ctx, m.At(v), w.lookUp))
			return
		}
	}
	w.refused = append(w.refused, mv.Path)
}
