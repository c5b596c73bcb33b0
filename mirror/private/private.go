// Package private says which modules are private, and whether reading them needs a login.
//
// Each entry has a pattern as in GOPRIVATE: globs of path elements, which match a module path or the beginning of one
// (go.dev/ref/mod#environment-variables). Capitals make no difference, because hosts of repositories ignore them: github.com/myco names
// what github.com/MyCo does. A module is that of the entry with the longest match:
//
//	github.com/acme          private
//	github.com/acme/oss-*    public: github.com/acme/oss-tools and all below it
package private

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// Entry says what the modules are that match a pattern.
type Entry struct {
	Match  string // a pattern as in GOPRIVATE
	Public bool   // the modules are public, and treated like those that match no entry
	Served bool   // clients with the right can read them; otherwise they are refused, and the pattern is told to no client
	Anyone bool   // reading them needs no login
}

// All is the pattern that matches every module.
const All = "*"

// List is the entries of a mirror. A nil List has none. A List does not change.
type List struct{ entries []entry }

type entry struct {
	Entry
	elems []string // of Match, in lower case
}

// New returns the List of entries. Two with the same pattern, and patterns that no path can match, are errors.
func New(entries ...Entry) (*List, error) {
	l := &List{}
	seen := map[string]bool{}
	for _, e := range entries {
		match := strings.ToLower(strings.TrimSuffix(e.Match, "/"))
		elems := strings.Split(match, "/")
		for _, elem := range elems {
			if _, err := path.Match(elem, ""); err != nil || elem == "" || strings.Contains(elem, ",") {
				return nil, fmt.Errorf("%q is no pattern as in GOPRIVATE", e.Match)
			}
		}
		if seen[match] {
			return nil, fmt.Errorf("the pattern %q stands twice", e.Match)
		}
		seen[match] = true
		l.entries = append(l.entries, entry{e, elems})
	}
	return l, nil
}

// Refused returns the List of modules that are refused. patterns are separated by commas, as in GOPRIVATE. Those that no path can match
// are ignored, as by the go command.
func Refused(patterns string) *List {
	l := &List{}
	var entries []Entry
	for p := range strings.SplitSeq(patterns, ",") {
		with := append(entries, Entry{Match: p})
		if more, err := New(with...); err == nil {
			l, entries = more, with
		}
	}
	return l
}

// IsEmpty reports whether l has no entries.
func (l *List) IsEmpty() bool { return l == nil || len(l.entries) == 0 }

// Of returns the entry of a module path, or nil if it matches none. Of equally long matches, the one with more text besides globs
// decides, then the first.
func (l *List) Of(modulePath string) *Entry {
	if l.IsEmpty() {
		return nil
	}
	var room [8]string // each request asks: this saves an allocation
	elems := room[:0]
	for elem := range strings.SplitSeq(strings.ToLower(modulePath), "/") {
		elems = append(elems, elem)
	}
	var best *entry
	for i := range l.entries {
		if e := &l.entries[i]; len(e.elems) <= len(elems) && matches(e.elems, elems) && (best == nil || e.before(best)) {
			best = e
		}
	}
	if best == nil {
		return nil
	}
	return &best.Entry
}

// matches reports whether the patterns match as many of the first elements.
func matches(patterns, elems []string) bool {
	for i, p := range patterns {
		if p == elems[i] { // no path has a glob in it
			continue
		}
		if ok, _ := path.Match(p, elems[i]); !ok {
			return false
		}
	}
	return true
}

// before reports whether e decides, and not o, about a path that matches both.
func (e *entry) before(o *entry) bool {
	if len(e.elems) != len(o.elems) {
		return len(e.elems) > len(o.elems)
	}
	return literal(e.elems) > literal(o.elems)
}

// literal returns how many bytes of patterns are text.
func literal(patterns []string) (n int) {
	for _, p := range patterns {
		n += len(p) - strings.Count(p, "*") - strings.Count(p, "?")
	}
	return n
}

// IsPrivate reports whether a module path is private.
func (l *List) IsPrivate(modulePath string) bool {
	e := l.Of(modulePath)
	return e != nil && !e.Public
}

// IsAbove reports whether modules below modulePath can be private, and modulePath is not. For a package of git.corp.example/payroll/api,
// the go command also asks whether git.corp.example/payroll and git.corp.example are modules. These names are private too.
func (l *List) IsAbove(modulePath string) bool {
	if l.IsEmpty() || l.Of(modulePath) != nil {
		return false
	}
	elems := strings.Split(strings.ToLower(modulePath), "/")
	for _, e := range l.entries {
		if !e.Public && len(e.elems) > len(elems) && matches(e.elems[:len(elems)], elems) {
			return true
		}
	}
	return false
}

// IsHidden reports whether the name of a module path must not be told to other hosts, nor to clients without the right to read it.
func (l *List) IsHidden(modulePath string) bool {
	return l.IsPrivate(modulePath) || l.IsAbove(modulePath)
}

// Served returns the patterns of the private modules that clients can read, in the order of the entries.
func (l *List) Served() (patterns []string) {
	if l == nil {
		return nil
	}
	for _, e := range l.entries {
		if e.Served && !e.Public {
			patterns = append(patterns, e.Match)
		}
	}
	return patterns
}

// NeedLogin reports whether some of the private modules that clients can read need a login.
func (l *List) NeedLogin() bool {
	return l != nil && slices.ContainsFunc(l.entries, func(e entry) bool { return e.Served && !e.Public && !e.Anyone })
}
