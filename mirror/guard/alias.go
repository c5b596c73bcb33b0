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

// Alias is the name that a private module has in the repository that it was really read from,
// after a redirect or a go-import page. The zero Alias means that the module's path names that
// repository.
type Alias struct {
	Path   string
	vanity bool // see [artifact.RevInfo.Vanity]
}

// AliasIn returns the alias that the info of a private module names.
func AliasIn(body []byte) Alias {
	if !bytes.Contains(body, []byte(`"ReadAs"`)) { // avoids parsing nearly all infos
		return Alias{}
	}
	info, _ := artifact.ParseInfo(body) // the mirror keeps canonical infos only
	return Alias{info.ReadAs(), info.Vanity()}
}

// StoredAlias returns the alias of a version with a stored info, whichever release has stored it.
func StoredAlias(entries *private.List, modulePath string, info artifact.RevInfo) Alias {
	switch e := entries.Of(modulePath); {
	case e == nil || e.Public:
		return Alias{}
	case info.ReadAs() == "" && e.Pages:
		return aliasByURL(modulePath, info)
	}
	return Alias{info.ReadAs(), info.Vanity()}
}

// AliasOf returns the alias of a stored private version.
func (g *Guard) AliasOf(ctx context.Context, mv module.Version) (Alias, error) {
	o, err := g.originOf(ctx, mv)
	return o.alias, err
}

// aliasByURL returns the alias of a version that an older release has stored without one. Its info
// has the URL that a go-import page named. The module path may be a vanity path, so the alias is
// marked as vanity. Such an info does not show redirects.
func aliasByURL(modulePath string, info artifact.RevInfo) Alias {
	url, subdir := info.Repository()
	host, _, _ := strings.Cut(modulePath, "/")
	root := names.OfURL(url)
	if !strings.HasPrefix(url, "https://") || !strings.HasPrefix(root, host+"/") { // it was imported
		return Alias{}
	}

	own := names.Canonical(modulePath)
	prefix, major, _ := module.SplitPathVersion(own)
	for _, r := range []string{root, names.WithoutRoute(root)} {
		if p := names.Canonical(path.Join(r, subdir)); p == own || p == prefix {
			return Alias{}
		}
	}

	return Alias{Path: path.Join(root, subdir) + major, vanity: true}
}
