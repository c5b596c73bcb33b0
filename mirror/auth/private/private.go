// Package private determines which modules are private, and whether reading them needs a login.
//
// Each entry has a pattern as in GOPRIVATE (see [names.Pattern]). Matching ignores case and the
// suffix ".git". The most specific entry applies:
//
//	git.example.com/*/*          private
//	git.example.com/hr           refused, although the pattern is shorter
//	git.example.com/acme/oss-*   public: git.example.com/acme/oss-tools and all below it
//
// [List.Classify] decides whether a path is private.
package private

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
)

// Entry configures the modules that match a pattern.
type Entry struct {
	Match  string // a pattern as in GOPRIVATE
	Public bool   // the modules are public, and treated like those that match no entry
	// Served reports whether the mirror serves the matching modules. If it is false, requests for
	// them are refused, and the pattern is never revealed to clients.
	Served bool
	Anyone bool       // reading the modules needs no login
	Kind   SourceKind // where the modules come from, if Served is set
	// Pages is set if no repository URL is configured. Repositories are then discovered through
	// go-import pages.
	Pages  bool
	Source string // opaque ID of the modules' source; when it changes, cached results are discarded

	TakesPointers bool `json:"-"` // an upload may have pointers of Git LFS in place of their files

	Location Location `json:"-"` // where the repositories are; zero if the entry has no URL
}

// CheckHost refuses a module path that begins with an IP address or localhost, unless e, the path's
// entry or nil, names its source. Otherwise a client could make the mirror connect to itself or to
// internal hosts (SSRF). A pattern such as "*" does not count, because a module proxy as its source
// would connect to any address that a client names.
func (e *Entry) CheckHost(modulePath string) error {
	if artifact.HasPublicHost(modulePath) {
		return nil
	}

	namesSource := e != nil && e.Served && !e.Public && !e.Pages
	if namesSource && strings.IndexAny(e.Match, "*?[") != 0 {
		return nil
	}
	return artifact.WithText(artifact.ErrBadRequest, "the module path begins with an IP address or localhost, "+
		"which the mirror never contacts; its operator must write a private entry "+
		"whose `match` begins with that address, and name the source in `git` or `upstream`")
}

// SourceKind is the kind of source from which the modules of an entry come.
type SourceKind uint8

// The kinds of sources.
const (
	FromProxy   SourceKind = iota // another module proxy
	FromGit                       // git repositories
	FromUploads                   // clients publish the versions
)

// All is the pattern that matches every module.
const All = "*"

// List is a set of entries. A nil or zero List is empty. [List.Replace] changes the entries while
// the List is in use, so a caller that caches results must discard them when [List.Epoch] changes.
// No method blocks, unless it is given a [Catalog].
type List struct {
	current   atomic.Pointer[snapshot]
	ofPrimary atomic.Pointer[[]names.Fingerprint] // see withheld.go
}

// entry is an [Entry] with its compiled pattern.
type entry struct {
	Entry
	pattern names.Pattern
}

// New returns a List. A duplicate pattern, or one that no path can match, is an error.
func New(entries ...Entry) (*List, error) {
	s := &snapshot{replaced: make(chan struct{})}
	seen := map[string]bool{}
	for _, e := range entries {
		pattern, err := names.Compile(e.Match)
		if err != nil {
			return nil, err
		}

		match := strings.ToLower(strings.TrimSuffix(e.Match, "/"))
		if seen[match] {
			return nil, fmt.Errorf("the pattern %q is listed twice", e.Match)
		}
		seen[match] = true
		s.entries = append(s.entries, entry{Entry: e, pattern: pattern})
	}

	l := &List{}
	l.current.Store(s)
	return l, nil
}

// Refused returns a List that refuses all modules matching the comma-separated patterns, as in
// GOPRIVATE. Like the go command, it ignores patterns that no path can match.
func Refused(patterns string) *List {
	l := &List{}
	var entries []Entry
	for p := range strings.SplitSeq(patterns, ",") {
		extended := append(entries, Entry{Match: p})
		if longer, err := New(extended...); err == nil {
			l, entries = longer, extended
		}
	}
	return l
}

// IsEmpty reports whether l has neither entries nor fingerprints.
func (l *List) IsEmpty() bool {
	return len(l.load().entries) == 0 && len(l.fingerprintsOfPrimary()) == 0
}

// Of returns the entry that applies to a module path, or nil if none matches. If several match, the
// narrowest wins (see [names.Pattern.Narrower]), and [entry.compare] breaks ties.
func (l *List) Of(modulePath string) *Entry { return l.load().of(modulePath) }

// MatchOf returns the pattern of the entry that makes a module private, or "" if it is public.
func (l *List) MatchOf(modulePath string) string {
	if e := l.Of(modulePath); e != nil && !e.Public {
		return e.Match
	}
	return ""
}

func (s *snapshot) of(modulePath string) *Entry {
	if len(s.entries) == 0 {
		return nil
	}

	var buf [8]*entry // saves an allocation in each request
	found := buf[:0]
	path := names.Fold(modulePath)
	for i := range s.entries {
		if e := &s.entries[i]; e.pattern.Matches(path) {
			found = append(found, e)
		}
	}
	if len(found) == 0 {
		return nil
	}

	var best *entry
	for _, e := range found {
		wider := slices.ContainsFunc(found, func(o *entry) bool { return o != e && o.pattern.Narrower(e.pattern) })
		if !wider && (best == nil || e.compare(best, path) > 0) {
			best = e
		}
	}

	if best == nil {
		best = found[0]
	}
	return &best.Entry
}

// compare breaks the tie between two entries that match path when neither is narrower. It returns a
// positive number if e wins.
//
// If the patterns are equivalent, such as NAME and NAME.git, the stricter entry wins, then the one
// spelled like the path. Otherwise a refusing entry wins, then the longer pattern, then the one
// with more literal characters.
func (e *entry) compare(o *entry, path names.Path) int {
	if e.pattern.Same(o.pattern) {
		return cmp.Or(
			e.strictness()-o.strictness(),
			e.spellingScore(path)-o.spellingScore(path),
		)
	}
	return cmp.Or(
		e.refusalScore()-o.refusalScore(),
		e.pattern.Len()-o.pattern.Len(),
		e.literalLen()-o.literalLen(),
	)
}

// These levels rank how strictly an entry limits access to its modules, from least to most strict.
const (
	levelPublic = iota
	levelAnyone
	levelNeedsRight
	levelRefused
)

func (e *Entry) strictness() int {
	switch {
	case e.Public:
		return levelPublic
	case !e.Served:
		return levelRefused
	case e.Anyone:
		return levelAnyone
	}
	return levelNeedsRight
}

// refusalScore returns 1 if e refuses its modules, and 0 otherwise.
func (e *entry) refusalScore() int {
	if e.strictness() == levelRefused {
		return 1
	}
	return 0
}

// spellingScore returns 1 if the path begins with the pattern as it was written, ignoring case, and
// 0 otherwise.
func (e *entry) spellingScore(path names.Path) int {
	if strings.HasPrefix(string(path)+"/", strings.ToLower(strings.TrimSuffix(e.Match, "/"))+"/") {
		return 1
	}
	return 0
}

// literalLen returns the length of the pattern without its wildcards, in bytes.
func (e *entry) literalLen() int {
	return len(strings.TrimSuffix(e.Match, "/")) - strings.Count(e.Match, "*") - strings.Count(e.Match, "?")
}

func (s *snapshot) hasPrivateBelow(modulePath string) bool {
	if len(s.entries) == 0 {
		return false
	}

	path := names.Fold(modulePath)
	for i := range s.entries {
		if e := &s.entries[i]; !e.Public && e.pattern.IsBelow(path) {
			return true
		}
	}
	return false
}

// Served returns the patterns of the private modules that clients can read, in the order of the
// entries.
func (l *List) Served() (patterns []string) {
	for _, e := range l.load().entries {
		if e.Served && !e.Public {
			patterns = append(patterns, e.Match)
		}
	}
	return patterns
}

// WhollyServed returns patterns that match only served modules, and no refused ones. If part of a
// served entry is refused, the entry is intersected with each pattern in rights (the modules that
// the client may read), and only the intersections without refused modules are returned. The result
// never mentions a refused entry, because its name may be secret.
func (l *List) WhollyServed(rights []string) (patterns []string) {
	s := l.load()
	for _, e := range s.entries {
		if !e.Served || e.Public {
			continue
		}
		if !s.refusesPartOf(e.pattern, e) {
			patterns = append(patterns, e.Match)
			continue
		}

		for _, right := range rights {
			part, ok := e.pattern.Intersect(names.StoredPattern(right))
			if ok && !s.refusesPartOf(part, e) {
				patterns = append(patterns, part.String())
			}
		}
	}

	return patterns
}

// refusesPartOf reports whether any entry refuses modules that match p, which is all or part of the
// pattern of servedEntry. Entries wider than servedEntry do not count, because it overrides them.
func (s *snapshot) refusesPartOf(p names.Pattern, servedEntry entry) bool {
	return slices.ContainsFunc(s.entries, func(other entry) bool {
		_, overlaps := other.pattern.Intersect(p)
		return overlaps && other.strictness() == levelRefused && !servedEntry.pattern.Narrower(other.pattern)
	})
}

// NeedLogin reports whether any private module that the mirror serves requires a login.
func (l *List) NeedLogin() bool {
	return slices.ContainsFunc(l.load().entries, func(e entry) bool { return e.Served && !e.Public && !e.Anyone })
}

// IsFromGit reports whether the module is configured to be fetched from a git repository.
func (l *List) IsFromGit(modulePath string) bool {
	e := l.Of(modulePath)
	return e != nil && e.Kind == FromGit
}

// IsFromUploads reports whether clients publish the module's versions to the mirror or its centre.
func (l *List) IsFromUploads(modulePath string) bool {
	e := l.Of(modulePath)
	return e != nil && e.Kind == FromUploads
}

// IsFirstHand reports whether the module comes from git or from uploads. Its authors expect a new
// version to be available at once, so its lists and "not found" answers are cached only briefly.
func (l *List) IsFirstHand(modulePath string) bool {
	e := l.Of(modulePath)
	return e != nil && e.Kind != FromProxy
}

// TakesUploads reports whether p can match modules that come from uploads.
func (l *List) TakesUploads(p names.Pattern) bool {
	return slices.ContainsFunc(l.load().entries, func(e entry) bool {
		return e.Kind == FromUploads && e.pattern.MayOverlap(p)
	})
}

// Serves reports whether p can match private modules that clients can read.
func (l *List) Serves(p names.Pattern) bool {
	return slices.ContainsFunc(l.load().entries, func(e entry) bool {
		_, overlaps := e.pattern.Intersect(p)
		return overlaps && e.Served && !e.Public
	})
}

// ServesBelow reports whether modulePath is a parent of private modules that clients can read.
func (l *List) ServesBelow(modulePath string) bool {
	path := names.Fold(modulePath)
	return slices.ContainsFunc(l.load().entries, func(e entry) bool {
		return e.Served && !e.Public && e.pattern.IsBelow(path)
	})
}
