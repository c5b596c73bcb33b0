package warm

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/artifact/toolchain"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/warm/modlist"
)

const (
	maxSearchedList = 4 << 20 // the bytes that are read to resolve a query, for each file
	maxCommands     = 200     // the commands of one argument that are prepared for an outage
)

// root is a resolved PATH@QUERY argument, such as example.com/tool/cmd/x@latest.
type root struct {
	query    module.Version
	mv       module.Version
	fetched  bool     // the mirror did not have the zip before
	packages packages // nil if they are unknown
}

// addRoots adds the module of each PATH@QUERY argument, with the dependencies that build it.
func (r *run) addRoots(ctx context.Context) error {
	seen := map[module.Version]bool{}
	isRepeated := func(query module.Version) bool {
		defer func() { seen[query] = true }()
		return seen[query]
	}

	queries := slices.DeleteFunc(slices.Clone(r.List.Roots), isRepeated)
	for areImports := false; len(queries) > 0; areImports = true {
		roots, err := r.resolveRoots(ctx, queries)
		if err != nil {
			return err
		}
		for _, query := range queries {
			if it := r.items[query]; areImports && it != nil && isNotFound(it.err) {
				r.skip(query, "a module imports it without requiring it, perhaps for another platform: "+it.err.Error())
			}
		}

		queries = nil
		for _, root := range roots {
			if err := r.addRoot(ctx, root); err != nil {
				return err
			}
			if !areImports {
				r.notePin(root)
			}

			// The go command takes the latest version for an import that no go.mod provides.
			for _, imported := range root.packages.externalImports(root.packages.matching(root.query.Path)) {
				queries = append(queries, module.Version{Path: imported, Version: modquery.LatestQuery})
			}
		}
		queries = slices.DeleteFunc(queries, isRepeated)
	}
	return nil
}

// resolveRoots resolves arguments. Those that fail stay in r.items, for the report.
func (r *run) resolveRoots(ctx context.Context, queries []module.Version) (roots []root, err error) {
	var mu sync.Mutex
	err = r.forEach(ctx, queries, func(ctx context.Context, query module.Version, _ *item) error {
		found, err := r.resolveRoot(ctx, query)
		if err != nil {
			return err
		}

		mu.Lock()
		defer mu.Unlock()
		roots = append(roots, found)
		return r.memory.charge(len(found.packages) * versionCost)
	})
	if err != nil {
		return nil, err
	}

	var versions []module.Version
	for _, root := range roots {
		if root.query != root.mv {
			delete(r.items, root.query)
		}
		versions = append(versions, root.mv)
	}
	return roots, r.forEach(ctx, versions, r.readMod)
}

func (r *run) addRoot(ctx context.Context, root root) error {
	it := r.items[root.mv]
	if it.summary == nil {
		return nil
	}
	it.needsZip = true
	it.fetched = it.fetched || root.fetched

	r.addCommands(root)
	return r.addBuild(ctx, modlist.ToolBuild(root.mv))
}

// notePin notes the exact version of an argument that an offline mirror may resolve differently.
func (r *run) notePin(root root) {
	exact := module.Version{Path: root.query.Path, Version: root.mv.Version}
	switch {
	case resolve.NeedsUpstream(root.query.Version, exact.Version):
		r.pins = append(r.pins, fmt.Sprintf("%s needs the upstream; without it, write %s", root.query, exact))
	case !modquery.IsRevision(root.query.Version):
		r.pins = append(r.pins, fmt.Sprintf("a later bundle can change %s; to keep this version, write %s",
			root.query, exact))
	case exact != root.query:
		r.pins = append(r.pins, fmt.Sprintf("%s is %s", root.query, exact))
	}
}

// resolveRoot finds the module of an argument as the go command does. It is the longest prefix of
// the path that has a version for the query, and either is or contains what the argument names.
func (r *run) resolveRoot(ctx context.Context, query module.Version) (root, error) {
	var noVersionErr, noPackageErr error
	for prefix := patternBase(query.Path); prefix != "."; prefix = path.Dir(prefix) {
		if module.CheckPath(prefix) != nil { // some prefixes, such as gopkg.in/user, cannot be modules
			continue
		}

		found, err := r.readRoot(ctx, query, prefix)
		switch {
		case isNotFound(err), isNoProxy(err) && noVersionErr != nil:
			noVersionErr = cmp.Or(noVersionErr, err)
		case err != nil:
			return orExactVersion(query, prefix, err)
		case found.packages == nil || patternMatcher(query.Path)(prefix) || found.packages.matching(query.Path) != nil:
			return found, nil
		default:
			noPackageErr = cmp.Or(noPackageErr, missingPackage(found))
		}
	}

	if noPackageErr != nil {
		return root{}, noPackageErr
	}
	return orExactVersion(query, query.Path, noVersionErr)
}

// orExactVersion handles an error about the module at prefix. If the argument is a version of that
// module, its go.mod may be available even so, and builds may need it. The error then recurs later.
func orExactVersion(query module.Version, prefix string, err error) (root, error) {
	isExact := prefix == query.Path && modlist.Check(query) == nil
	if isExact && (isNotFound(err) || isForbidden(err)) {
		return root{query: query, mv: query}, nil
	}
	return root{}, err
}

// readRoot resolves an argument's query for one module path, and lists the version's packages.
func (r *run) readRoot(ctx context.Context, query module.Version, modulePath string) (found root, err error) {
	found.query = query
	if found.mv, err = r.resolveQuery(ctx, module.Version{Path: modulePath, Version: query.Version}); err != nil {
		return found, err
	}

	var state item
	if err := r.noteIfMissing(ctx, found.mv, artifact.Zip, &state); err != nil {
		return found, err
	}
	if _, err := r.Source.get(ctx, requestFor(found.mv, artifact.Zip), firstByte); err != nil {
		return found, err
	}

	found.fetched = state.fetched
	if modulePath != toolchain.Path { // its source files are no packages of that module
		found.packages, err = r.Source.packages(ctx, found.mv)
	}
	return found, err
}

// resolveQuery sends the go command's requests for a query, so that the mirror can answer them
// again in an outage.
func (r *run) resolveQuery(ctx context.Context, query module.Version) (module.Version, error) {
	get := func(req artifact.Request) ([]byte, error) {
		b, err := r.Source.get(ctx, req, smallResponse)
		if len(b) < smallResponse {
			return b, err
		}

		r.largeFileMu.Lock()
		defer r.largeFileMu.Unlock()
		return r.Source.get(ctx, req, maxSearchedList)
	}

	mv, err := modquery.SelectFrom(get, query)
	if artifact.IsAbsent(err) && statusOf(err) == 0 { // no version matches
		err = checkStatus(http.StatusNotFound, mirror.Reason(err))
	}
	return mv, err
}

func missingPackage(found root) error {
	dir := strings.TrimPrefix(found.query.Path, found.mv.Path+"/")
	text := fmt.Sprintf("404 Not Found: there is no such module, and %s has no directory %s with Go files", found.mv, dir)

	tree := module.Version{Path: found.query.Path + modlist.Package, Version: found.query.Version}
	if found.packages.matching(tree.Path) != nil {
		text += "; for the packages below it, write " + tree.String()
	}
	return &versionError{status: http.StatusNotFound, text: text}
}

// addCommands notes the queries of "go install" for the commands of a root. The go command tries
// each directory on the way to a command as a module, and fails unless it gets "not found".
func (r *run) addCommands(root root) {
	pattern, query := root.query.Path, root.query.Version
	if pattern == root.mv.Path {
		pattern += modlist.Package
	}

	commands := slices.DeleteFunc(root.packages.matching(pattern), func(p string) bool {
		return !root.packages[p].IsCommand
	})
	if len(commands) > maxCommands {
		r.advice = append(r.advice, fmt.Sprintf("%s has over %d commands; to install one in an outage, warm its package",
			root.query, maxCommands))
		return
	}

	// A module is often named as a library, which needs far less than its commands.
	if pattern != root.query.Path && root.packages.externalImports(commands) != nil {
		r.advice = append(r.advice, fmt.Sprintf(
			"%s has no go.mod that lists the dependencies of its commands; for those, write %s@%s",
			root.query, pattern, query))
	}

	for _, dir := range commands {
		for ; dir != root.mv.Path; dir = path.Dir(dir) {
			if module.CheckPath(dir) != nil {
				continue
			}

			r.commandDirs = append(r.commandDirs, module.Version{Path: dir, Version: query})
			if resolve.NeedsUpstream(query, root.mv.Version) { // builds may pin the branch's version
				r.commandDirs = append(r.commandDirs, module.Version{Path: dir, Version: root.mv.Version})
			}
		}
	}
}

// requestCommandDirs makes the mirror learn from its upstream that the directories of commands are
// no modules. An offline mirror needs no such record, so [Plan] leaves this step out.
func (r *run) requestCommandDirs(ctx context.Context) error {
	dirs := slices.DeleteFunc(r.commandDirs, func(dir module.Version) bool { return r.items[dir] != nil })
	err := r.forEach(ctx, dirs, func(ctx context.Context, dir module.Version, _ *item) error {
		_, err := r.resolveQuery(ctx, dir)
		return err
	})

	for _, dir := range dirs {
		if it := r.items[dir]; it != nil && statusOf(it.err) < http.StatusInternalServerError {
			delete(r.items, dir)
		}
	}
	return err
}
