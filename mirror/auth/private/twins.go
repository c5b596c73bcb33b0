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
	urlPrefix, urlSuffix string // the parts of the canonical URL around its placeholder
	placeholder          string // "" if the URL refers to a single repository
	dir                  string // the modules' directory within a repository
}

// NewLocation returns the Location of an [Entry], given its `git:` URL template and its
// `directory:` setting.
func NewLocation(template, dir string) Location {
	if template == "" {
		return Location{}
	}

	before, placeholder, after := names.CutPlaceholder(names.OfURL(template))
	return Location{
		urlPrefix:   withoutSCM(before),
		urlSuffix:   after,
		placeholder: placeholder,
		dir:         names.Canonical(strings.Trim(dir, "/")),
	}
}

// GitHosts returns the distinct host names in the git URLs of the entries.
func (l *List) GitHosts() (hosts []string) {
	for _, e := range l.load().entries {
		host, _, _ := strings.Cut(e.Location.urlPrefix, "/")
		if host != "" && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	return hosts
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
	if own == nil || own.Kind != FromGit {
		return nil
	}
	prefix, major := splitMajor(names.Canonical(modulePath))
	place := own.placeOf(prefix)

	for i := range s.entries {
		e := &s.entries[i].Entry
		if e == own || e.Kind != FromGit {
			continue
		}

		candidates := []string{e.pathAt(place)}
		if e.Location == (Location{}) {
			// The module path may contain Bitbucket's "/scm" element, which placeOf removes.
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

// root returns e.Match in canonical form, without a major version suffix. For example,
// "example.com/SDK/v2" becomes "example.com/sdk".
func (e *Entry) root() string {
	root, _ := splitMajor(names.Canonical(strings.TrimSuffix(e.Match, "/")))
	return root
}

// placeOf returns where the files of a module are: the host, repository and directory, joined into
// one path. prefix is the module's canonical path without its major version.
func (e *Entry) placeOf(prefix string) string {
	location := e.Location
	switch {
	case location == Location{}:
		return withoutSCM(prefix)
	case location.placeholder == "":
		return path.Join(location.urlPrefix, strings.TrimPrefix(prefix, e.root()), location.dir)
	}

	// The leading elements, as many as e's pattern has but at least the host and one more, identify
	// the repository. Any remaining elements are a subdirectory.
	elems := strings.Split(prefix, "/")
	patternLen := strings.Count(e.root(), "/") + 1
	repoLen := min(max(patternLen, 2), len(elems))
	variable := names.Expand(location.placeholder, strings.Join(elems[:repoLen], "/"))
	repository := location.urlPrefix + variable + location.urlSuffix
	return path.Join(slices.Concat([]string{repository}, elems[repoLen:], []string{location.dir})...)
}

// pathAt is the approximate inverse of placeOf. It guesses the module path under which e serves the
// given location, or returns "". The caller must confirm the guess with placeOf.
func (e *Entry) pathAt(place string) string {
	location := e.Location
	if location == (Location{}) {
		return place
	}

	rest, ok := strings.CutPrefix(strings.TrimSuffix(place, "/"+location.dir), location.urlPrefix)
	if !ok {
		return ""
	}
	if location.placeholder == "" {
		return e.root() + rest
	}

	fixed, _, _ := strings.Cut(e.root(), "/")
	if location.placeholder == names.NamePlaceholder {
		fixed = path.Dir(e.root())
	}
	if strings.ContainsAny(fixed, "*?[") {
		return ""
	}
	withoutURLSuffix := strings.Replace(rest+"/", location.urlSuffix+"/", "/", 1)
	return path.Join(fixed, withoutURLSuffix)
}
