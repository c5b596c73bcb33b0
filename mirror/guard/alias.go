package guard

import (
	"bytes"
	"context"
	"path"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth/private"
)

// Alias is a second path for a private module, derived from the repository that it was actually
// read from. For example, if git.example.com/old redirects to git.example.com/new, the latter is
// the alias. A go-import page can have the same effect. The zero value means that there is no
// alias.
type Alias struct {
	Path string
	// vanity is true if the module path is a vanity import path, which is meant to differ from the
	// path of the repository; see [artifact.RevInfo.Vanity].
	vanity bool
}

// aliasIn returns the alias recorded in the .info file of a private module.
func aliasIn(body []byte) Alias {
	if !bytes.Contains(body, []byte(`"ReadAs"`)) { // fast path: few .info files have an alias
		return Alias{}
	}
	info, _ := artifact.ParseInfo(body) // the mirror only stores valid .info files
	return Alias{Path: info.ReadAs(), vanity: info.Vanity()}
}

// StoredAlias returns the alias recorded in a stored .info file. It also handles files written by
// older releases, which did not record aliases.
func StoredAlias(entries *private.List, modulePath string, info artifact.RevInfo) Alias {
	entry := entries.Of(modulePath)
	if entry == nil || entry.Public {
		return Alias{}
	}
	if info.ReadAs() == "" && entry.Pages {
		return aliasByURL(modulePath, info)
	}
	return Alias{Path: info.ReadAs(), vanity: info.Vanity()}
}

// pathAndAlias returns modulePath, followed by the path of its alias if that is set and differs.
func pathAndAlias(modulePath string, alias Alias) []string {
	if alias.Path == "" || alias.Path == modulePath {
		return []string{modulePath}
	}
	return []string{modulePath, alias.Path}
}

// AliasOf returns the alias of a stored private version.
func (g *Guard) AliasOf(ctx context.Context, mv module.Version) (Alias, error) {
	o, err := g.originOf(ctx, mv)
	return o.alias, err
}

// aliasByURL derives the alias of a version that an older release stored without one. It uses the
// repository URL in the .info file, which came from a go-import page and does not reflect
// redirects. The module path may be a vanity import path, one that is meant to differ from the
// repository's, so Alias.vanity is set.
func aliasByURL(modulePath string, info artifact.RevInfo) Alias {
	url, subdir := info.Repository()
	host, _, _ := strings.Cut(modulePath, "/")
	root := names.OfURL(url)
	// A URL with another scheme or host means that an operator imported the version, so the mirror
	// did not read it from that repository.
	if !strings.HasPrefix(url, "https://") || !strings.HasPrefix(root, host+"/") {
		return Alias{}
	}

	// There is no alias if the repository is where the module path says it is.
	canonical := names.Canonical(modulePath)
	prefix, major, _ := module.SplitPathVersion(canonical)
	for _, r := range []string{root, names.WithoutRoute(root)} {
		if p := names.Canonical(path.Join(r, subdir)); p == canonical || p == prefix {
			return Alias{}
		}
	}

	return Alias{Path: path.Join(root, subdir) + major, vanity: true}
}
