// Package modquery makes the go command's choice among the versions of a module, for @latest and
// for queries such as v1.2 or <v1.2.3 (go.dev/ref/mod#version-queries). It keeps no state.
package modquery

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
)

// LatestQuery is the query for the version that the go command selects by default.
const LatestQuery = "latest"

// Candidates are the versions of a module among which [Select] chooses.
type Candidates struct {
	Path     string
	Versions []string // in any order
	// GoMod describes the go.mod of a version. Select calls it for at most three versions.
	GoMod func(version string) (GoMod, error)
	// Allowed reports whether a version may be selected. The retractions in other versions still
	// count. Select asks about the best versions first. If Allowed is nil, all versions are allowed.
	Allowed func(version string) bool
}

// GoMod holds the facts of a go.mod that affect queries. The zero value stands for a version
// without that file.
type GoMod struct {
	Exists  bool // the author wrote the file; a proxy synthesizes one otherwise
	Retract gomod.Retractions
}

// ParseGoMod describes a .mod file of a module. A malformed or huge file retracts nothing.
func ParseGoMod(path string, data []byte) GoMod {
	m := GoMod{Exists: string(data) != "module "+modfile.AutoQuote(path)+"\n"}
	if len(data) > gomod.MaxRead {
		return m
	}

	if f, err := gomod.Parse(data); err == nil {
		m.Retract = f.Retract
	}
	return m
}

// Select returns the version that the go command selects for a query, or "" if none matches
// (go.dev/ref/mod#version-queries). The query is "latest", "upgrade", a prefix such as v1.2, or a
// comparison such as <v1.2.3. These are the rules:
//
//   - The go.mod of the latest version decides which versions are retracted. They never match.
//   - If the highest matching version of v0 or v1 has a go.mod, no +incompatible version matches,
//     unless the query names a higher major version.
//   - A release beats a pre-release. A pseudo-version is the last resort, and only for the latest.
func Select(c Candidates, query string) (string, error) {
	q, err := parseQuery(c.Path, query)
	if err != nil {
		return "", err
	}

	c.Versions = slices.Clone(c.Versions)
	artifact.SortVersions(c.Versions)
	if !slices.ContainsFunc(c.Versions, q.matches) {
		return "", nil
	}

	read := map[string]GoMod{}
	goMod := func(v string) GoMod {
		m, ok := read[v]
		if !ok && err == nil && !isIncompatible(v) {
			m, err = c.GoMod(v)
			read[v] = m
		}
		return m
	}

	retracted := goMod(anyVersion.best(c.Versions, anyVersion.matches, goMod)).Retract
	selected := q.best(c.Versions, func(v string) bool {
		return q.matches(v) && !retracted.Contains(v) && (c.Allowed == nil || c.Allowed(v))
	}, goMod)
	if err != nil {
		return "", err
	}
	return selected, nil
}

// SelectFrom resolves PATH@QUERY as a client of a module proxy, for which get returns the body of a
// response. The proxy resolves a revision, and [Select] any other query. If no version matches, the
// error matches [io/fs.ErrNotExist].
func SelectFrom(get func(artifact.Request) ([]byte, error), query module.Version) (module.Version, error) {
	if IsRevision(query.Version) {
		return requestInfo(get, artifact.Request{Op: artifact.OpQuery, Module: query})
	}

	path := query.Path
	list, err := get(artifact.Request{Op: artifact.OpList, Module: module.Version{Path: path}})
	if err != nil {
		return query, err
	}

	c := Candidates{Path: path, Versions: artifact.ParseList(list, path), GoMod: func(v string) (GoMod, error) {
		mv := module.Version{Path: path, Version: v}
		data, err := get(artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Mod})
		if artifact.IsAbsent(err) {
			return GoMod{}, nil
		}
		return ParseGoMod(path, data), err
	}}
	selected, err := Select(c, query.Version)

	if err == nil && selected == "" && isLatest(query.Version) {
		var head module.Version
		head, err = requestInfo(get, artifact.Request{Op: artifact.OpLatest, Module: module.Version{Path: path}})
		if err != nil {
			return query, err
		}

		c.Versions = append(c.Versions, head.Version)
		selected, err = Select(c, query.Version)
	}

	if err == nil && selected == "" {
		err = artifact.NotExist("%s has no unretracted version that matches %q", path, query.Version)
	}
	return module.Version{Path: path, Version: cmp.Or(selected, query.Version)}, err
}

func requestInfo(get func(artifact.Request) ([]byte, error), req artifact.Request) (module.Version, error) {
	body, err := get(req)
	if err != nil {
		return req.Module, err
	}

	info, err := artifact.ParseInfo(body)
	return module.Version{Path: req.Module.Path, Version: info.Version}, err
}

// IsRevision reports whether a query names one version, branch or commit, and so is not for
// [Select].
func IsRevision(query string) bool {
	return !isLatest(query) && query != "patch" && !isPrefix(query) && strings.IndexAny(query, "<>") != 0
}

// CheckQuery returns an error if "go install" would reject the form of a query.
func CheckQuery(query string) (err error) {
	if IsRevision(query) {
		_, err = module.EscapeVersion(query)
	} else {
		_, err = parseQuery("", query)
	}
	return err
}

// Retracting returns the version whose go.mod declares the retractions of a module. versions must
// not be empty.
func Retracting(path string, versions []string) module.Version {
	if compatible := slices.DeleteFunc(slices.Clone(versions), isIncompatible); len(compatible) > 0 {
		versions = compatible
	}
	return Newest(path, versions)
}

// Without a current version, "upgrade" means the same as "latest".
func isLatest(query string) bool { return query == LatestQuery || query == "upgrade" }

func isPrefix(v string) bool { return semver.IsValid(v) && strings.Count(v, ".") < 2 }

func isIncompatible(v string) bool { return strings.HasSuffix(v, "+incompatible") }

// versionQuery is a parsed query for [Select].
type versionQuery struct {
	matches         func(version string) bool
	prefersLowest   bool
	namesOtherMajor bool // the query's major version is not that of the module path
}

var anyVersion = versionQuery{matches: func(string) bool { return true }}

func parseQuery(path, query string) (q versionQuery, err error) {
	bound := strings.TrimLeft(query, "<>=")
	operator := strings.TrimSuffix(query, bound)
	// These are the accepted results of comparing a version with the bound.
	accepted := map[string][]int{"<": {-1}, "<=": {-1, 0}, ">": {1}, ">=": {0, 1}, "": {0, 1}}[operator]

	switch {
	case isLatest(query):
		return anyVersion, nil
	case query == "patch":
		return q, errors.New("@patch depends on the version that a project uses; write its prefix, such as @v1.2")
	case accepted == nil || !semver.IsValid(bound) || operator == "" && !isPrefix(bound):
		return q, fmt.Errorf("%.40q is not a query such as latest, v1.2 or <v1.2.3", query)
	case isPrefix(bound) && (operator == "<=" || operator == ">"):
		return q, fmt.Errorf("%.40q is ambiguous; write all three numbers of the version", query)
	}

	_, major, _ := module.SplitPathVersion(path)
	q.namesOtherMajor = module.CheckPathMajor(bound, major) != nil
	q.prefersLowest = strings.HasPrefix(operator, ">")
	q.matches = func(v string) bool {
		inSeries := operator != "" || strings.HasPrefix(v, bound+".")
		return inSeries && slices.Contains(accepted, semver.Compare(v, bound)) && !module.IsPseudoVersion(v)
	}
	return q, nil
}

// best returns the version that q prefers among those that are usable, or "".
func (q versionQuery) best(sorted []string, usable func(string) bool, goMod func(string) GoMod) string {
	tags := slices.DeleteFunc(slices.Clone(sorted), module.IsPseudoVersion)
	slices.Reverse(tags)
	first := func(is func(string) bool) string {
		if i := slices.IndexFunc(tags, func(v string) bool { return is(v) && usable(v) }); i >= 0 {
			return tags[i]
		}
		return ""
	}

	if !q.namesOtherMajor && first(isIncompatible) != "" {
		compatible := first(func(v string) bool { return !isIncompatible(v) })
		if compatible != "" && goMod(compatible).Exists {
			tags = slices.DeleteFunc(tags, isIncompatible)
		}
	}
	if q.prefersLowest {
		slices.Reverse(tags)
	}

	if v := first(func(v string) bool { return semver.Prerelease(v) == "" }); v != "" {
		return v
	}
	if v := first(func(v string) bool { return semver.Prerelease(v) != "" }); v != "" {
		return v
	}

	commits := slices.DeleteFunc(slices.Clone(sorted), func(v string) bool { return !module.IsPseudoVersion(v) })
	slices.SortFunc(commits, func(a, b string) int { return CompareLatest(b, a) })
	if i := slices.IndexFunc(commits, usable); i >= 0 {
		return commits[i]
	}
	return ""
}
