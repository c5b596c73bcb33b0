package sites

import (
	"fmt"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/remote/rules"
)

// Rules name modules, and the name of a private module is a secret. So the centre filters its rules
// for each site, by the read patterns of the site's token. For example, let corp.example.com be
// private, and let the token read corp.example.com/web. The site then gets the rules about public
// modules and about corp.example.com/web/ui, but not those about corp.example.com/payroll.

// rulesFor returns the rules for a reader with these read patterns.
func (c *Centre) rulesFor(read []string, f allRules) (rules.Rules, error) {
	v, err := newView(read, f.entries, c.config.Host.IsPrivate)
	if err != nil {
		return rules.Rules{}, err
	}

	r := rules.Rules{
		Read:         slices.Clone(read),
		Private:      v.entriesOf(f),
		RequireLogin: c.config.RequireLogin,
		Databases:    c.config.Databases,
		OwnDatabases: f.ownDatabases,
		Feeds:        f.feeds,
		VulnDB:       f.vulnDB,
		Removals:     v.removalsOf(f),
	}

	if f.Policy.Version > 0 {
		r.Policy.Version = f.Policy.Version
		if r.Policy.Text, err = policy.ForSite(f.Policy.Text, v.mayMatchVisible); err != nil {
			// Do not wrap err, because its text could reveal a private module.
			return r, fmt.Errorf("policy %d cannot be passed on to other sites; shorten it, or upgrade this node: %w",
				f.Policy.Version, artifact.ErrUnavailable)
		}
	}

	for _, b := range f.Blocks {
		if m := b.Module; v.isVisible(m.Path) {
			r.Blocks = append(r.Blocks, rules.Refusal{Module: m.Path, Version: m.Version, Time: b.Time, Reason: b.Reason})
		}
	}
	for m, o := range f.Ownership {
		if v.list.IsServed(m.Path) && v.isVisible(m.Path) {
			decision := rules.Decision{Module: m.Path, Version: m.Version, Adopted: o == artifact.Adopted}
			r.Shadowed = append(r.Shadowed, decision)
		}
	}
	return r, nil
}

// view decides which module paths are visible to one reader.
type view struct {
	read      []names.Pattern              // the reader's read patterns
	list      *private.List                // finds the private entry of a path
	entries   []entry                      // the same entries, with compiled patterns
	isPrivate func(modulePath string) bool // see [Host.IsPrivate]
}

// entry is a private entry of the configuration, with its compiled pattern.
type entry struct {
	private.Entry
	pattern names.Pattern
}

func newView(read []string, entries []private.Entry, isPrivate func(string) bool) (v view, err error) {
	v.isPrivate = isPrivate
	for text := range strings.SplitSeq(strings.Join(read, ","), ",") {
		if p, err := names.Compile(text); err == nil { // as in package auth, an invalid pattern grants nothing
			v.read = append(v.read, p)
		}
	}

	for _, e := range entries {
		v.entries = append(v.entries, entry{e, names.StoredPattern(e.Match)})
	}
	v.list, err = private.New(entries...)
	return v, err
}

func (v view) mayRead(modulePath string) bool {
	return slices.ContainsFunc(v.read, func(p names.Pattern) bool { return p.Match(modulePath) })
}

// isVisible reports whether the reader may learn that a module exists.
func (v view) isVisible(modulePath string) bool {
	e := v.list.Of(modulePath)
	if e == nil {
		return !v.isPrivate(modulePath) || v.mayRead(modulePath)
	}
	return e.Public || e.Served && (e.Anyone || v.mayRead(modulePath))
}

// mayMatchVisible reports whether a policy pattern could match a module that the reader may see.
// When in doubt it returns true, because a site must never miss a rule that applies to it.
func (v view) mayMatchVisible(p names.Pattern) bool {
	var covering []entry // the private entries that match every path that p matches
	for _, e := range v.entries {
		if !e.Public && (p.Narrower(e.pattern) || p.Same(e.pattern)) {
			covering = append(covering, e)
		}
	}
	if len(covering) == 0 {
		return p.IsGlob() || v.list.IsHidden(p.String()) || v.isVisible(p.String())
	}

	// Every path that p matches is covered by a private entry. Look for an entry that makes some of
	// those paths visible to the reader.
	for _, e := range v.entries {
		overridden := slices.ContainsFunc(covering, func(c entry) bool { return c.pattern.Narrower(e.pattern) })
		if overridden || !e.pattern.MayOverlap(p) {
			continue // this entry governs none of the paths that p matches
		}

		hasRight := slices.ContainsFunc(v.read, func(r names.Pattern) bool {
			return r.MayOverlap(p) && r.MayOverlap(e.pattern)
		})
		readable := e.Served && (e.Anyone || hasRight)
		if e.Public || readable {
			return true
		}
	}
	return false
}

// entriesOf returns the private entries to send to the reader. They include served entries that it
// may not read, because a site must not treat those modules as public. This leaks nothing, since
// any client can discover the patterns from 401 responses.
func (v view) entriesOf(f allRules) (all []private.Entry) {
	listed := map[string]bool{}
	add := func(e private.Entry) {
		if match := strings.ToLower(strings.TrimSuffix(e.Match, "/")); !listed[match] {
			all = append(all, e)
			listed[match] = true
		}
	}

	for _, e := range f.entries {
		if !isRefused(e) {
			add(private.Entry{
				Match:  e.Match,
				Public: e.Public,
				Served: e.Served,
				Anyone: e.Anyone,
				Git:    e.Git,
				Pages:  e.Pages,
			})
		}
	}
	for _, w := range f.withdrawn {
		if w.wasPublic || v.mayRead(w.path) {
			add(private.Entry{Match: w.path})
		}
	}
	return all
}

// removalsOf returns the removed versions that the reader may see. A private version can be served
// under several module paths (see [Host.AliasOf] and [private.List.Twins]), and a removal applies
// to all of them. A site may not know that the paths are related, so each one is listed separately.
func (v view) removalsOf(f allRules) (all []rules.Refusal) {
	listed := map[string]bool{}
	add := func(path string, r artifact.Removal) {
		if key := path + "@" + r.Module.Version; !listed[key] && v.isVisible(path) {
			all = append(all, rules.Refusal{Module: path, Version: r.Module.Version, Time: r.Time, Reason: r.Reason})
			listed[key] = true
		}
	}

	for _, r := range f.Removals {
		add(r.Module.Path, r)
	}
	for _, r := range f.Removals {
		alias := f.aliases[r.Module]
		for _, path := range slices.Concat([]string{alias}, v.list.Twins(alias), v.list.Twins(r.Module.Path)) {
			if v.list.IsServed(path) {
				add(path, r)
			}
		}
	}
	return all
}
