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

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/warm/modlist"
)

// Limits on how many bytes of a zip and of a version list are searched.
const (
	maxSearchedZip  = 32 << 20
	maxSearchedList = 1 << 20
)

// resolveRoot resolves a path@query argument to a module version. If the path is a package, its
// module is the longest prefix of the path at which the version exists.
func (r *run) resolveRoot(ctx context.Context, query module.Version) (module.Version, error) {
	prefix, isPackage := strings.CutSuffix(query.Path, modlist.Package)
	if !isPackage {
		return r.resolveArgument(ctx, query)
	}

	var absent error
	for ; prefix != "."; prefix = path.Dir(prefix) {
		if module.CheckPath(prefix) != nil { // some prefixes, such as gopkg.in/user, cannot be modules
			continue
		}

		mv, err := r.resolveQuery(ctx, module.Version{Path: prefix, Version: query.Version})
		if err == nil {
			_, err = r.Source.get(ctx, requestFor(mv, artifact.Info), smallAnswer)
		}
		if !isNotFound(err) {
			return mv, err
		}
		if absent == nil {
			absent = err
		}
	}
	return query, absent
}

// resolveArgument resolves an argument as "go install" takes it: a module, or a package in one.
func (r *run) resolveArgument(ctx context.Context, query module.Version) (module.Version, error) {
	mv, err := r.resolveQuery(ctx, query)
	absent := err
	if err == nil && mv == query { // an exact version resolves without a request, so check that it exists
		_, absent = r.Source.get(ctx, requestFor(mv, artifact.Info), smallAnswer)
	}
	if !isNotFound(absent) {
		return mv, err
	}

	parent, failed := r.resolveRoot(ctx, module.Version{Path: query.Path + modlist.Package, Version: query.Version})
	switch {
	case isNotFound(failed):
		return mv, err
	case failed != nil || parent.Path == query.Path:
		return parent, failed
	}
	return parent, r.checkPackage(ctx, parent, strings.TrimPrefix(query.Path, parent.Path+"/"))
}

// checkPackage returns an error if the version's zip does not contain dir. Without this check, a
// mistyped module path would pass as a package of its parent module. Searching the raw bytes works
// because a zip stores file names uncompressed.
func (r *run) checkPackage(ctx context.Context, mv module.Version, dir string) error {
	r.largeMod.Lock()
	defer r.largeMod.Unlock()

	zip, err := r.Source.get(ctx, requestFor(mv, artifact.Zip), maxSearchedZip)
	if err != nil || len(zip) == maxSearchedZip || bytes.Contains(zip, []byte(mv.String()+"/"+dir+"/")) {
		return err
	}

	text := fmt.Sprintf("404 Not Found: there is no such module, and %s has no directory %s", mv, dir)
	return &failure{http.StatusNotFound, text}
}

// resolveQuery is like resolve, but if the source cannot resolve a prefix such as "v1" or "v1.2",
// it picks the newest match from the version list.
func (r *run) resolveQuery(ctx context.Context, query module.Version) (module.Version, error) {
	mv, err := r.resolve(ctx, query)
	if !isNotFound(err) || !semver.IsValid(query.Version) || strings.Count(query.Version, ".") > 1 {
		return mv, err
	}

	req := artifact.Request{Op: artifact.OpList, Module: module.Version{Path: query.Path}}
	list, failed := r.Source.get(ctx, req, maxSearchedList)
	if failed != nil {
		return mv, failed
	}

	versions := slices.DeleteFunc(artifact.ParseList(list, query.Path), func(v string) bool {
		return !strings.HasPrefix(v, query.Version+".")
	})
	if len(versions) == 0 {
		return mv, err
	}
	return resolve.Newest(query.Path, versions), nil
}

func isNotFound(err error) bool {
	f, ok := errors.AsType[*failure](err)
	return ok && (f.status == http.StatusNotFound || f.status == http.StatusGone)
}
