package upstream

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/fairshare"
)

// This file supports migrating private modules from another module proxy, the "old proxy". Existing
// go.sum files contain the hashes of the files that this proxy served. The git repository may have
// changed since, and whatever the mirror stores first is permanent. The source of a private module
// can therefore consult the old proxy as well as git. Requests are routed as follows:
//
//	a version                  the old proxy, and git only after a clear 404 or 410 for the zip
//	a list                     the versions of both
//	@latest, a branch, a hash  git, and the old proxy if git reports "not found"

// AddOldProxy configures a module proxy from which p's modules are being migrated. Versions are
// fetched from that proxy if it has them, and from git otherwise. The arguments are the same as for
// [OpenPrivate].
func (p *Private) AddOldProxy(rawURL string, login credential.Files, c Config) error {
	old, err := OpenPrivate(p.match, rawURL, login, c)
	if err != nil {
		return fmt.Errorf("old-proxy: %w", err)
	}

	old.description = "the old-proxy of " + old.description
	p.old = old
	p.spec += old.spec
	return nil
}

// OldProxy returns the URL passed to [Private.AddOldProxy], without secrets, or "" if there is
// none.
func (p *Private) OldProxy() string {
	if p.old == nil {
		return ""
	}
	return p.old.String()
}

// OldVersions returns the versions that the old proxy lists for a module. There must be an old proxy.
func (p *Private) OldVersions(ctx context.Context, path string) ([]byte, error) {
	list, err := p.old.Versions(ctx, path)
	if artifact.IsDefinitelyAbsent(err) {
		return nil, nil
	}
	return list, oldProxyError(err)
}

// CheckOldRedirect requests a version that does not exist from the old proxy. It returns an error only
// if the response is a redirect that the mirror does not follow. There must be an old proxy.
func (p *Private) CheckOldRedirect(ctx context.Context, path string) error {
	_, pathMajor, _ := module.SplitPathVersion(path)
	unknown := module.Version{Path: path, Version: module.ZeroPseudoVersion(module.PathMajorPrefix(pathMajor))}

	err := p.old.Fetch(ctx, unknown, artifact.Zip, nil, func(io.Reader, int64, string) error { return nil })
	if e, ok := errors.AsType[*Error](err); ok && egress.IsRedirect(e.Status) {
		return err
	}
	return nil
}

// Fetch is like [List.Fetch], but chooses between the old proxy and git. All fetches that share an
// [artifact.WithPin] context use the same source.
func (p *Private) Fetch(ctx context.Context, m module.Version, k artifact.Kind, resume *artifact.Resume,
	accept func(body io.Reader, size int64, source string) error) error {
	if p.old == nil {
		return p.List.Fetch(ctx, m, k, resume, accept)
	}

	from, err := artifact.Pinned(ctx, func() (choice, error) { return p.choose(ctx, m) })
	if err != nil {
		return err
	}
	return from.list.Fetch(pinnedContext{Context: ctx, pin: from.pin}, m, k, resume, accept)
}

// choice records whether a version is fetched from the old proxy or from git.
type choice struct {
	list *List
	// pin is a separate [artifact.WithPin] context in which package git can record the resolved
	// commit. Such a context holds only one value, and the caller's context already holds this
	// choice.
	pin context.Context
}

// pinnedContext wraps a context, overriding its [artifact.WithPin] value with the one in the pin
// field.
type pinnedContext struct {
	context.Context
	pin context.Context
}

func (c pinnedContext) Value(key any) any {
	if v := c.pin.Value(key); v != nil {
		return v
	}
	return c.Context.Value(key)
}

// choose selects the old proxy if it has the version's zip, and git otherwise. It tests for the zip
// because a proxy may have only the go.mod, and the .info must describe where the zip came from.
func (p *Private) choose(ctx context.Context, m module.Version) (choice, error) {
	pin := artifact.WithPin(context.Background())
	err := p.old.Fetch(ctx, m, artifact.Zip, nil, func(io.Reader, int64, string) error { return nil })
	if !artifact.IsDefinitelyAbsent(err) {
		return choice{list: p.old.List, pin: pin}, oldProxyError(err)
	}

	fromGit := choice{list: p.List, pin: pin}
	oldMod, err := p.old.goMod(ctx, m)
	if artifact.IsDefinitelyAbsent(err) {
		return fromGit, nil
	}
	if err != nil {
		return choice{}, oldProxyError(err)
	}

	mod, err := p.goMod(pinnedContext{Context: ctx, pin: pin}, m)
	if artifact.IsAbsent(err) || err == nil && !bytes.Equal(mod, oldMod) {
		err = fmt.Errorf("the old proxy has the go.mod of this version but no zip, and git does not have the same go.mod; "+
			"the operator must import the version, or restore its tag: %w", artifact.ErrUnavailable)
	}
	return fromGit, err
}

func (l *List) goMod(ctx context.Context, m module.Version) (b []byte, err error) {
	err = l.Fetch(ctx, m, artifact.Mod, nil, func(body io.Reader, _ int64, _ string) (err error) {
		b, err = fairshare.ReadAll(ctx, body)
		return err
	})

	return b, err
}

// oldProxyError adds context to a failure of the old proxy, and ensures that it is not treated as
// "not found". It returns nil if err is nil.
func oldProxyError(err error) error {
	err = artifact.NotAbsent(err)
	if !errors.Is(err, artifact.ErrUnavailable) {
		return err
	}
	return fmt.Errorf("the old proxy must respond before git is queried: %w", err)
}

// Versions returns the merged version lists of the source and of its old proxy.
func (p *Private) Versions(ctx context.Context, path string) ([]byte, error) {
	if p.old == nil {
		return p.List.Versions(ctx, path)
	}

	old, oldErr := p.old.Versions(ctx, path)
	if oldErr != nil && !artifact.IsDefinitelyAbsent(oldErr) {
		return nil, oldProxyError(oldErr)
	}

	tags, err := p.List.Versions(ctx, path)
	if err != nil && (oldErr != nil || !isMissingInGit(err)) {
		return nil, err
	}

	lines := strings.FieldsFunc(string(old)+"\n"+string(tags), func(r rune) bool { return r == '\n' || r == '\r' })
	slices.Sort(lines)
	return []byte(strings.Join(append(slices.Compact(lines), ""), "\n")), nil
}

// isMissingInGit reports whether err is a "not found" that allows falling back to the old proxy.
// There is no fallback if the path leads to another repository: the old proxy's response would hide
// that fact, and the client's access to that repository would go unchecked. Nor may
// the old proxy's versions hide a package of the parent module.
func isMissingInGit(err error) bool {
	return artifact.IsAbsent(err) && !artifact.IsAbsentElsewhere(err) && !errors.Is(err, artifact.ErrPackageOfParent)
}

// Latest is like [List.Latest], but falls back to the old proxy if git has no such module.
func (p *Private) Latest(ctx context.Context, path string) ([]byte, error) {
	return p.gitFirst(func(l *List) ([]byte, error) { return l.Latest(ctx, path) })
}

// Query is like [List.Query], but falls back to the old proxy if git has no such revision.
func (p *Private) Query(ctx context.Context, path, query string) ([]byte, error) {
	return p.gitFirst(func(l *List) ([]byte, error) { return l.Query(ctx, path, query) })
}

// gitFirst queries git, and falls back to the old proxy on "not found". It is used for resolving
// queries to versions, where only git reflects the latest push.
func (p *Private) gitFirst(ask func(*List) ([]byte, error)) ([]byte, error) {
	b, err := ask(p.List)
	if p.old == nil || !isMissingInGit(err) {
		return b, err
	}

	b, oldErr := ask(p.old.List)
	if artifact.IsDefinitelyAbsent(oldErr) {
		return nil, err
	}
	return b, artifact.NotAbsent(oldErr)
}
