package warm

import (
	"context"
	"errors"
	"net/http"
	"path"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/warm/modlist"
)

// resolveRoot is resolve for a root that may name a package. Its module is the longest prefix of
// its path that has the version.
func (r *run) resolveRoot(ctx context.Context, query module.Version) (module.Version, error) {
	prefix, isPackage := strings.CutSuffix(query.Path, modlist.Package)
	if !isPackage {
		return r.resolveTyped(ctx, query)
	}
	var absent error
	for ; prefix != "."; prefix = path.Dir(prefix) {
		if module.CheckPath(prefix) != nil { // such as gopkg.in/user
			continue
		}
		mv, err := r.resolveQuery(ctx, module.Version{Path: prefix, Version: query.Version})
		if err == nil {
			_, err = r.Source.get(ctx, requestFor(mv, artifact.Info), smallAnswer)
		}
		if f, ok := errors.AsType[*failure](err); !ok || f.status != http.StatusNotFound && f.status != http.StatusGone {
			return mv, err
		}
		if absent == nil {
			absent = err
		}
	}
	return query, absent
}
