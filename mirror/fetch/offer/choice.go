package offer

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
)

// alwaysDated is how many of a list's newest versions have their age looked up in advance.
const alwaysDated = 8

// choice holds the state for filtering the versions of a module during one request.
//
// The policy can put a hold on new versions, which refuses them until they reach a minimum age.
// Finding a version's age ("dating" it) takes a checksum database lookup, and some modules have
// thousands of versions. Only those that the go command might pick are therefore dated.
//
// The search goes from the newest version down to the first allowed one. It does so in each major
// version, and in each minor version that has a stored zip. Any other version that is too young
// stays in the list, and is refused when it is requested.
type choice struct {
	rules
	cachedOnly bool
	stored     []string // allowed versions whose go.mod and zip are stored
	// asking is the context for network requests. Its deadline is shorter than that of the client's
	// request.
	asking context.Context
	// fault is the first error that occurred while looking up a version's age or retractions.
	fault error
	// own is set when filtering by the rules of an alias (the path of the hosting repository). It
	// applies the rules of the module's own path first.
	own *choice
}

func (r rules) newChoice(ctx context.Context, cachedOnly bool) (*choice, context.CancelFunc, error) {
	stored, err := r.held(ctx)
	if err != nil {
		return nil, nil, err
	}

	wait := min(r.config.Resolver.Settings().ListBudget, r.config.ClientWait)
	if len(stored) > 0 {
		wait = min(wait, r.LookupWait())
	}
	asking, cancel := context.WithTimeout(ctx, wait)
	return &choice{rules: r, cachedOnly: cachedOnly, stored: stored, asking: asking}, cancel, nil
}

// held returns the allowed versions whose go.mod and zip are stored.
func (r rules) held(ctx context.Context) ([]string, error) {
	const versionCost = 64 // approximate bytes

	in := r.inputs(nil)
	if allowed, ok := r.allowedHeld.get(in); ok {
		return allowed, nil
	}

	all, err := r.config.Resolver.Held(ctx, r.path, nil)
	if err != nil {
		return nil, err
	}

	// IsDenied reads the catalog, so it cannot be passed to Held as a callback: the reads would
	// nest.
	allowed := only(all, func(v string) bool { return !r.IsDenied(ctx, v) })
	if ctx.Err() == nil {
		r.allowedHeld.put(in, allowed, len(all)*versionCost, len(all))
	}
	return allowed, nil
}

// isComplete reports whether the filtering finished without errors. Only then may its result be
// cached for other requests.
func (c *choice) isComplete(ctx context.Context) bool {
	return c.fault == nil && ctx.Err() == nil && (c.own == nil || c.own.fault == nil)
}

// list returns the given version list with the refused versions removed.
func (r rules) list(ctx context.Context, all *resolve.Answer, cachedOnly bool) (*resolve.Answer, error) {
	in := r.inputs(all.Body, cachedOnly)
	if allowed, ok := r.allowedLists.get(in); ok {
		return allowed, nil
	}

	c, cancel, err := r.newChoice(ctx, cachedOnly)
	if err != nil {
		return nil, err
	}
	defer cancel()

	end, err := c.reserve(ctx, all.Body)
	if err != nil {
		return nil, err
	}
	defer end()

	listed := strings.Fields(string(all.Body))
	chosen, err := c.choose(ctx, listed)
	if err != nil {
		return nil, err
	}

	allowed := resolve.NewAnswer(artifact.FormatList(chosen))
	if c.isComplete(ctx) {
		r.allowedLists.put(in, allowed, cap(allowed.Body), len(listed)+len(c.stored))
	}
	return allowed, nil
}

// latest filters an @latest answer. If its version is refused, it returns the newest allowed one.
func (r rules) latest(ctx context.Context, a *resolve.Answer, cachedOnly bool) (*resolve.Answer, error) {
	info, err := artifact.ParseInfo(a.Body)
	if err != nil {
		return nil, err
	}
	if err := r.CheckLatest(); err != nil {
		return nil, err
	}

	// Pass the info along. If the version is not stored, the guard learns its commit from there.
	withInfo := guard.Question{Version: info.Version, Info: info}
	if _, err := r.Check(ctx, withInfo); err == nil {
		return a, nil
	}

	c, cancel, err := r.newChoice(ctx, cachedOnly)
	if err != nil {
		return nil, err
	}
	defer cancel()

	// If we substitute another version, it must pass the rules for both the alias and the module's
	// own path.
	if r.alias != "" {
		own := *c
		if own.rules, err = r.rulesOf(ctx, r.path, guard.Alias{}); err != nil {
			return nil, err
		}
		c.own = &own
	}

	refusal := c.datedVerdict(ctx, info.Version)
	if refusal == nil {
		_, refusal = c.Check(ctx, withInfo)
		if !guard.IsRefusal(refusal) {
			return a, nil
		}
	}

	newest, err := c.newest(ctx)
	// If no version is allowed, return the refusal. A 404 would make the go command download the
	// refused version from its next proxy.
	if newest == "" {
		return nil, cmp.Or(err, refusal)
	}
	return c.config.Resolver.InfoOf(ctx, c.At(newest)), nil
}

// reserve waits until there is enough memory to filter a list, which takes about 15 times the
// list's size. The caller must call end to release the reservation.
func (c *choice) reserve(ctx context.Context, list []byte) (end func(), err error) {
	// Short lists use so little memory that they need not wait.
	if len(list) <= fairshare.LargeSize {
		return func() {}, nil
	}
	ctx, end = c.longLists.Task(ctx)
	return end, fairshare.Reserve(ctx, int64(len(list)))
}

// datedVerdict returns nil if a version may be offered. If that depends on the version's age and
// the age is unknown, it looks the age up when possible.
func (c *choice) datedVerdict(ctx context.Context, version string) error {
	err := c.verdict(ctx, version, false)
	if errors.Is(err, guard.ErrUndated) && !c.cachedOnly && c.fault == nil {
		err = c.verdict(c.asking, version, true)
	}
	if err != nil && !guard.IsRefusal(err) && !errors.Is(err, guard.ErrUndated) {
		c.fault = cmp.Or(c.fault, err)
	}
	return err
}

// newest returns the allowed version that @latest prefers, or "" if there is none.
func (c *choice) newest(ctx context.Context) (string, error) {
	var list []byte
	if a, _, err := c.config.Resolver.List(ctx, c.path, c.cachedOnly); err == nil {
		list = a.Body
	} else if !artifact.IsAbsent(err) {
		return "", err
	}

	in := c.inputs(list, c.cachedOnly, c.own != nil)
	newest, ok := c.newestAllowed.get(in)
	if ok {
		return newest, nil
	}

	end, err := c.reserve(ctx, list)
	if err != nil {
		return "", err
	}
	defer end()

	all := slices.Concat(c.stored, strings.Fields(string(list)))
	artifact.SortVersions(all)
	chosen, err := c.choose(ctx, slices.Compact(all))

	var commits []string
	if err == nil && len(chosen) == 0 {
		commits, chosen, err = c.knownCommits(ctx)
	}
	if err != nil {
		return "", err
	}

	if len(chosen) > 0 {
		// Clone the version, because a cached substring would keep the whole list in memory.
		newest = strings.Clone(slices.MaxFunc(chosen, c.compare))
	}
	if c.isComplete(ctx) {
		c.newestAllowed.put(in, newest, len(newest), len(all)+len(commits))
	}
	return newest, nil
}

// knownCommits returns the pseudo-versions that have any published artifact, even without a zip. A
// module that is in a build list but is never compiled has no stored zip. It still needs an
// @latest, or "go list -m -u all" fails.
func (c *choice) knownCommits(ctx context.Context) (all, allowed []string, err error) {
	published, err := c.config.Resolver.Index.Versions(ctx, c.path)
	if err != nil && !artifact.IsAbsent(err) {
		return nil, nil, err
	}

	all = only(published, module.IsPseudoVersion)
	allowed, err = c.choose(ctx, all)
	return all, allowed, err
}

// release strips the platform suffix, such as ".linux-amd64", from a toolchain version.
func (c *choice) release(version string) string { return names.Release(c.At(version)) }

// compare orders versions as the go command prefers them. Among the toolchains of one release, it
// prefers linux-amd64, whose record is the oldest in practice.
func (c *choice) compare(a, b string) int {
	linux := func(v string) int { return len(v) - len(strings.TrimSuffix(v, ".linux-amd64")) }
	return cmp.Or(resolve.CompareLatest(c.release(a), c.release(b)), linux(a)-linux(b))
}

// choose filters out the versions that are refused, or that a refused version retracts. During an
// outage it also omits versions of unknown age, so that go commands continue with stored versions.
func (c *choice) choose(ctx context.Context, versions []string) ([]string, error) {
	if c.own != nil {
		var err error
		if versions, err = c.own.choose(ctx, versions); err != nil {
			return nil, err
		}
	}

	kept := only(versions, func(v string) bool { return !c.IsDenied(ctx, v) && !c.IsRetracted(v) })
	mayHold := only(kept, func(v string) bool { return c.Rule(v).MayHold() })
	if len(kept) == 0 || len(mayHold) == 0 && len(kept) == len(versions) {
		return kept, nil
	}

	slices.SortFunc(mayHold, func(a, b string) int { return c.compare(b, a) })
	c.lookUp(ctx, mayHold[:min(len(mayHold), alwaysDated)])
	retracted := c.hiddenRetractions(ctx, versions).Contains
	young := c.young(ctx, slices.DeleteFunc(mayHold, retracted))
	kept = slices.DeleteFunc(kept, func(v string) bool { return young[v] || retracted(v) })

	if c.fault != nil && (len(c.stored) == 0 || ctx.Err() != nil) {
		return nil, artifact.NotAbsent(c.fault)
	}
	return kept, nil
}

// lookUp looks up the ages of the versions concurrently, so that the guard has them cached. It
// ignores errors, because datedVerdict encounters and reports them later.
func (c *choice) lookUp(ctx context.Context, versions []string) {
	var g sync.WaitGroup
	for _, v := range versions {
		if !c.cachedOnly && c.release(v) == v && errors.Is(c.verdict(ctx, v, false), guard.ErrUndated) {
			g.Go(func() { _ = c.verdict(c.asking, v, true) })
		}
	}
	g.Wait()
}

// young returns the set of versions to hide because they have not reached the minimum age. The
// input must be sorted with the most preferred version first.
func (c *choice) young(ctx context.Context, versions []string) map[string]bool {
	young := map[string]bool{}
	// settled holds the series, such as "v1" and "v1.2", in which an allowed version has been
	// found.
	settled := map[string]bool{}
	// used holds the minor series, such as "v1.2", for which a zip is stored.
	used := map[string]bool{}
	for _, v := range c.stored {
		used[semver.MajorMinor(c.release(v))] = true
	}

	var last, highest string // the previous release, and the highest allowed one
	var releases int
	var hidden bool
	for _, v := range versions {
		// Decide once per release, because all platforms of a Go toolchain are allowed or refused
		// together.
		if release := c.release(v); release != last {
			major, minor := semver.Major(release), semver.MajorMinor(release)
			mayBePicked := !settled[major] || used[minor] && !settled[minor] || semver.Compare(release, highest) > 0
			isRecent := releases < alwaysDated
			// The ages of recent versions were looked up in advance, except for toolchains.
			isToolchain := release != v

			if mayBePicked || isRecent && isToolchain {
				hidden = c.datedVerdict(ctx, v) != nil
			} else {
				// The go command will not pick this version, so use only what is already known. A
				// failed lookup for an older tag must not make the whole list fail.
				hidden = isRecent && guard.IsRefusal(c.verdict(ctx, v, false))
			}

			if !hidden {
				settled[major], settled[minor] = true, true
				highest = slices.MaxFunc([]string{highest, release}, semver.Compare)
			}
			last = release
			releases++
		}

		if hidden {
			young[v] = true
		}
	}

	for _, v := range c.stored {
		delete(young, v)
	}
	return young
}

// hiddenRetractions returns the retractions of the newest version, if that version is hidden. The
// go command would miss them, because it reads only those of the newest listed version
// (go.dev/ref/mod#go-mod-file-retract).
func (c *choice) hiddenRetractions(ctx context.Context, versions []string) gomod.Retractions {
	withGoMod := only(versions, func(v string) bool { return semver.Build(v) == "" && c.release(v) == v })
	if len(withGoMod) == 0 {
		return nil
	}

	newest := resolve.Newest(c.path, withGoMod).Version
	if c.CentreRetracts(newest) {
		return nil
	}
	if c.datedVerdict(ctx, newest) == nil {
		return nil
	}

	found, err := c.retractionsOf(ctx, c.At(newest), true)
	if err != nil && !c.cachedOnly && c.fault == nil {
		found, err = retry.Briefly(c.asking, c.config.Retry, func(ctx context.Context) (gomod.Retractions, error) {
			return c.retractionsOf(ctx, c.At(newest), false)
		})
		if artifact.IsFailure(err) {
			c.fault = err
		}
	}
	return found
}

func goModOf(mv module.Version, cachedOnly bool) artifact.Request {
	return artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Mod, CachedOnly: cachedOnly}
}

// retractionsOf returns the retractions in the go.mod of mv. A malformed or huge file has none.
func (f *Filter) retractionsOf(ctx context.Context, mv module.Version, cachedOnly bool) (gomod.Retractions, error) {
	if err := f.config.Guard.CheckShadowed(ctx, mv); err != nil {
		return nil, err
	}

	key, req := mv.String(), goModOf(mv, cachedOnly)
	if known, ok := f.retracted.Get(key); ok {
		return known, nil
	}

	man, err := f.config.Fetcher.Lookup(ctx, req)
	if err != nil {
		return nil, err
	}
	goMod, err := f.config.Fetcher.Get(ctx, req, man, "policy")
	if err != nil {
		return nil, err
	}
	// Use a closure, so that Close sees the changes that Load makes to goMod.
	defer func() { goMod.Close() }()

	leave, err := f.parsing.Take(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()

	known, ok := f.retracted.Get(key)
	if ok {
		return known, nil
	}

	if err := goMod.Load(gomod.MaxRead); err != nil {
		return nil, err
	}
	if parsed, err := gomod.Parse(goMod.Bytes); err == nil {
		known = parsed.Retract
	}
	f.retracted.Put(key, known, known.Size(), 0)
	return known, nil
}
