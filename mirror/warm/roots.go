package warm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/warm/modlist"
)

// Limits on how many bytes are read to find a package's directory in a zip, and a matching version
// in a version list.
const (
	maxSearchedZip  = 32 << 20
	maxSearchedList = 1 << 20
)

// addRoots resolves the path@query arguments, such as example.com/tool@latest. It adds each module
// together with the dependencies needed to build it.
func (r *run) addRoots(ctx context.Context) error {
	var mu sync.Mutex
	var roots []module.Version
	isPackage := map[module.Version]bool{}
	err := r.forEach(ctx, r.List.Roots, func(ctx context.Context, query module.Version, _ *item) error {
		mv, err := r.resolveRoot(ctx, query)
		if err != nil {
			return err
		}

		mu.Lock()
		defer mu.Unlock()
		roots = append(roots, mv)
		isPackage[query] = mv.Path != query.Path
		return nil
	})
	if err != nil {
		return err
	}

	// r.forEach has created an item for each query, such as m@latest. Drop those that were
	// resolved, so that the report counts the resulting versions instead. Failed queries stay in
	// the report.
	for _, query := range r.List.Roots {
		isExactVersion := modlist.Check(query) == nil
		if isPackage[query] || (!isExactVersion && r.item(query).err == nil) {
			delete(r.items, query)
		}
	}

	if err := r.forEach(ctx, roots, r.readMod); err != nil {
		return err
	}
	for _, mv := range roots {
		if it := r.items[mv]; it.summary != nil {
			it.needsZip = true
			if err := r.addBuild(ctx, modlist.ToolBuild(mv)); err != nil {
				return err
			}
		}
	}
	return nil
}

// resolveRoot resolves a path@query argument to a module version. A path that ends in "/..." names
// a package. Its module is the longest prefix of the path at which the version exists.
func (r *run) resolveRoot(ctx context.Context, query module.Version) (module.Version, error) {
	prefix, isPackage := strings.CutSuffix(query.Path, modlist.Package)
	if !isPackage {
		return r.resolveArgument(ctx, query)
	}

	var notFoundErr error
	for ; prefix != "."; prefix = path.Dir(prefix) {
		if module.CheckPath(prefix) != nil { // some prefixes, such as gopkg.in/user, cannot be modules
			continue
		}

		mv, err := r.resolveQuery(ctx, module.Version{Path: prefix, Version: query.Version})
		if err == nil {
			_, err = r.Source.get(ctx, requestFor(mv, artifact.Info), smallResponse)
		}
		if !isNotFound(err) {
			return mv, err
		}
		if notFoundErr == nil {
			notFoundErr = err
		}
	}
	return query, notFoundErr
}

// resolveArgument resolves an argument in the style of "go install", whose path may name either a
// module or a package.
func (r *run) resolveArgument(ctx context.Context, query module.Version) (module.Version, error) {
	mv, err := r.resolveQuery(ctx, query)
	moduleErr := err
	if err == nil && mv == query { // an exact version resolves without a request, so check that it exists
		_, moduleErr = r.Source.get(ctx, requestFor(mv, artifact.Info), smallResponse)
	}
	if !isNotFound(moduleErr) {
		return mv, err
	}

	// No module has this path, so try it as a package in a module with a shorter path.
	parent, parentErr := r.resolveRoot(ctx, module.Version{Path: query.Path + modlist.Package, Version: query.Version})
	switch {
	case isNotFound(parentErr):
		return mv, err
	case parentErr != nil || parent.Path == query.Path:
		return parent, parentErr
	}
	return parent, r.checkPackage(ctx, parent, strings.TrimPrefix(query.Path, parent.Path+"/"))
}

// checkPackage returns an error if the version's zip does not contain dir. Without this check, a
// mistyped module path would pass as a package of its parent module. Searching the raw bytes works
// because a zip stores file names uncompressed.
func (r *run) checkPackage(ctx context.Context, mv module.Version, dir string) error {
	r.largeFileMu.Lock()
	defer r.largeFileMu.Unlock()

	zip, err := r.Source.get(ctx, requestFor(mv, artifact.Zip), maxSearchedZip)
	if err != nil {
		return err
	}

	truncated := len(zip) == maxSearchedZip // dir may be in the part that was not read
	if truncated || bytes.Contains(zip, []byte(mv.String()+"/"+dir+"/")) {
		return nil
	}

	text := fmt.Sprintf("404 Not Found: there is no such module, and %s has no directory %s", mv, dir)
	return &versionError{status: http.StatusNotFound, text: text}
}

// resolveQuery asks the mirror to resolve a version query. If the mirror cannot resolve a prefix
// such as "v1" or "v1.2", resolveQuery picks the newest match from the version list.
func (r *run) resolveQuery(ctx context.Context, query module.Version) (module.Version, error) {
	mv, err := r.resolveAtMirror(ctx, query)
	isVersionPrefix := semver.IsValid(query.Version) && strings.Count(query.Version, ".") <= 1
	if !isNotFound(err) || !isVersionPrefix {
		return mv, err
	}

	req := artifact.Request{Op: artifact.OpList, Module: module.Version{Path: query.Path}}
	list, listErr := r.Source.get(ctx, req, maxSearchedList)
	if listErr != nil {
		return mv, listErr
	}

	versions := slices.DeleteFunc(artifact.ParseList(list, query.Path), func(v string) bool {
		return !strings.HasPrefix(v, query.Version+".")
	})
	if len(versions) == 0 {
		return mv, err
	}
	return resolve.Newest(query.Path, versions), nil
}

// resolveAtMirror returns the version that "latest", a branch or a commit stands for.
func (r *run) resolveAtMirror(ctx context.Context, query module.Version) (module.Version, error) {
	if modlist.Check(query) == nil {
		return query, nil
	}
	req := artifact.Request{Op: artifact.OpQuery, Module: query}
	if query.Version == "latest" {
		req.Op = artifact.OpLatest
	}
	b, err := r.Source.get(ctx, req, smallResponse)
	if err != nil {
		return query, err
	}
	info, err := artifact.ParseInfo(b)
	return module.Version{Path: query.Path, Version: info.Version}, err
}

func isNotFound(err error) bool {
	f, ok := errors.AsType[*versionError](err)
	return ok && (f.status == http.StatusNotFound || f.status == http.StatusGone)
}

func isForbidden(err error) bool {
	f, ok := errors.AsType[*versionError](err)
	return ok && f.status == http.StatusForbidden
}
