package private

import (
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact/names"
)

// Two entries can point at the same git repository, so that the same files are served under two
// module paths. We call such paths twins. To find them, placeOf maps a module path to the location
// of its files, such as git.example.com/shop/sdk. Then pathAt maps that location back to a module
// path under each of the other entries.

// Location describes the repository URL and directory of an entry that has a `git:` setting.
type Location struct {
	before, after string // the parts of the canonical URL before and after {path}
	single        bool   // the URL has no {path}, so it refers to a single repository
	dir           string // the modules' directory within a repository
}

// NewLocation returns the Location of an entry with these values of `git:` and `directory:`.
func NewLocation(template, dir string) Location {
	if template == "" {
		return Location{}
	}

	before, after, hasPath := strings.Cut(names.OfURL(template), "{path}")
	return Location{withoutSCM(before), after, !hasPath, names.Canonical(strings.Trim(dir, "/"))}
}

// withoutSCM removes the "/scm" path element, which Bitbucket uses in https URLs but not in ssh
// URLs.
func withoutSCM(place string) string {
	if host, rest, ok := strings.Cut(place, "/scm/"); ok && !strings.Contains(host, "/") {
		return host + "/" + rest
	}
	return place
}

// Twins returns the other canonical paths under which the entries serve the files of a module. With
// these entries, go.example.com/sdk/v2 and git.example.com/shop/sdk/v2 are twins:
//
//	{match: git.example.com/*/*, git: "https://git.example.com/{path}.git"}
//	{match: go.example.com/sdk, git: "ssh://git@git.example.com/shop/sdk.git"}
func (l *List) Twins(modulePath string) (twins []string) {
	s := l.load()
	if len(s.entries) < 2 {
		return nil
	}

	own := s.of(modulePath)
	if own == nil || !own.Git {
		return nil
	}
	prefix, major := splitMajor(names.Canonical(modulePath))
	place := own.placeOf(prefix)

	for i := range s.entries {
		e := &s.entries[i].Entry
		if e == own || !e.Git {
			continue
		}

		candidates := []string{e.pathAt(place)}
		if e.Location == (Location{}) {
			candidates = append(candidates, strings.Replace(place, "/", "/scm/", 1))
		}
		for _, other := range candidates {
			if other == "" || other == prefix {
				continue
			}
			if s.of(other+major) == e && e.placeOf(other) == place {
				twins = append(twins, other+major)
			}
		}
	}
	return twins
}

// splitMajor splits a suffix such as "/v2" off a module path.
func splitMajor(modulePath string) (prefix, major string) {
	prefix, major, _ = module.SplitPathVersion(modulePath)
	if !strings.HasPrefix(major, "/") {
		return modulePath, ""
	}
	return prefix, major
}

// root returns the canonical pattern of e, without a major version.
func (e *Entry) root() string {
	root, _ := splitMajor(names.Canonical(strings.TrimSuffix(e.Match, "/")))
	return root
}

// placeOf returns where the files of a module are: the host, repository and directory, joined into
// one path. prefix is the module's canonical path without its major version.
func (e *Entry) placeOf(prefix string) string {
	at := e.Location
	switch {
	case at == Location{}:
		return withoutSCM(prefix)
	case at.single:
		return path.Join(at.before, strings.TrimPrefix(prefix, e.root()), at.dir)
	}

	elems := strings.Split(prefix, "/")
	n := min(max(strings.Count(e.root(), "/")+1, 2), len(elems))
	repository := at.before + strings.Join(elems[1:n], "/") + at.after
	return path.Join(slices.Concat([]string{repository}, elems[n:], []string{at.dir})...)
}

// pathAt is the approximate inverse of placeOf. It guesses the module path under which e serves the
// given location, or returns "". The caller must confirm the guess with placeOf.
func (e *Entry) pathAt(place string) string {
	at := e.Location
	if at == (Location{}) {
		return place
	}

	rest, ok := strings.CutPrefix(strings.TrimSuffix(place, "/"+at.dir), at.before)
	if !ok {
		return ""
	}
	if at.single {
		return e.root() + rest
	}

	host, _, _ := strings.Cut(e.root(), "/")
	if strings.ContainsAny(host, "*?[") {
		return ""
	}
	return path.Join(host, strings.Replace(rest+"/", at.after+"/", "/", 1))
}
