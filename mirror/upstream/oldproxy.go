package upstream

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/fairshare"
)

// A company that moves from another proxy has go.sum files with the hashes of that proxy's
// content. Git can have other content by now, and the first content that the mirror stores is
// permanent. So an entry can have an old proxy in front of its repositories:
//
//	a version                  the old proxy, and git only after a clear 404 or 410 for the zip
//	a list                     the versions of both
//	@latest, a branch, a hash  git, and the old proxy if git has no such thing

// AddOldProxy puts a module proxy in front of the repositories of p. The arguments are those of
// [OpenPrivate].
func (p *Private) AddOldProxy(rawURL string, login credential.Files, c Config) error {
	old, err := OpenPrivate(p.match, rawURL, login, c)
	if err != nil {
		return fmt.Errorf("old-proxy: %w", err)
	}

	old.entry = "the old-proxy of " + old.entry
	p.old = old
	p.spec += old.spec
	return nil
}

// OldProxy returns the URL of the old proxy without secrets, or "".
func (p *Private) OldProxy() string {
	if p.old == nil {
		return ""
	}
	return p.old.String()
}

// Fetch is [List.Fetch]. Under one [artifact.WithPin], all artifacts come from one source.
func (p *Private) Fetch(ctx context.Context, m module.Version, k artifact.Kind,
	accept func(body io.Reader, size int64, source string) error) error {
	if p.old == nil {
		return p.List.Fetch(ctx, m, k, accept)
	}

	from, err := artifact.Pinned(ctx, func() (choice, error) { return p.choose(ctx, m) })
	if err != nil {
		return err
	}
	return from.list.Fetch(pinnedContext{ctx, from.pin}, m, k, accept)
}

// choice is the source of one version.
type choice struct {
	list *List
	pin  context.Context // a second [artifact.WithPin] for git, because the caller's pin holds this choice
}

// pinnedContext is a context whose [artifact.WithPin] is replaced by that of the context pin.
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

// choose returns the source of a version. The zip decides, because the info must name the
// repository that the zip was read from, and a proxy can have a go.mod without its zip.
func (p *Private) choose(ctx context.Context, m module.Version) (choice, error) {
	pin := artifact.WithPin(context.Background())
	err := p.old.Fetch(ctx, m, artifact.Zip, func(io.Reader, int64, string) error { return nil })
	if !isClearAbsence(err) {
		return choice{p.old.List, pin}, oldProxyError(err)
	}

	fromGit := choice{p.List, pin}
	oldMod, err := p.old.goMod(ctx, m)
	if isClearAbsence(err) {
		return fromGit, nil
	}
	if err != nil {
		return choice{}, oldProxyError(err)
	}

	mod, err := p.goMod(pinnedContext{ctx, pin}, m)
	if artifact.IsAbsent(err) || err == nil && !bytes.Equal(mod, oldMod) {
		err = fmt.Errorf("the old proxy has the go.mod of this version but no zip, and git does not have the same go.mod; "+
			"the operator must import the version, or restore its tag: %w", artifact.ErrUnavailable)
	}
	return fromGit, err
}

func (l *List) goMod(ctx context.Context, m module.Version) (b []byte, err error) {
	err = l.Fetch(ctx, m, artifact.Mod, func(body io.Reader, _ int64, _ string) (err error) {
		b, err = fairshare.ReadAll(ctx, body)
		return err
	})
	return b, err
}

// isClearAbsence reports whether err says that a file does not exist, and hides no failed search.
func isClearAbsence(err error) bool { return artifact.IsAbsent(err) && !artifact.SearchFailed(err) }

// oldProxyError explains an error of the old proxy that is no clear absence. err may be nil.
func oldProxyError(err error) error {
	err = artifact.NotAbsent(err)
	if !errors.Is(err, artifact.ErrUnavailable) {
		return err
	}
	return fmt.Errorf("the old proxy must answer before git is asked: %w", err)
}

// Versions returns the merged version lists of the source and of its old proxy.
func (p *Private) Versions(ctx context.Context, path string) ([]byte, error) {
	if p.old == nil {
		return p.List.Versions(ctx, path)
	}

	old, oldErr := p.old.Versions(ctx, path)
	if oldErr != nil && !isClearAbsence(oldErr) {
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

// isMissingInGit reports whether the old proxy may answer in place of git. If the path leads to
// another repository, the mirror must learn that, because the client needs a right to it.
func isMissingInGit(err error) bool {
	return artifact.IsAbsent(err) && !artifact.IsAbsentElsewhere(err)
}

// Latest is [List.Latest]. The old proxy answers only if git has no such module.
func (p *Private) Latest(ctx context.Context, path string) ([]byte, error) {
	return p.gitFirst(func(l *List) ([]byte, error) { return l.Latest(ctx, path) })
}

// Query is [List.Query]. The old proxy answers only if git has no such revision.
func (p *Private) Query(ctx context.Context, path, query string) ([]byte, error) {
	return p.gitFirst(func(l *List) ([]byte, error) { return l.Query(ctx, path, query) })
}

// gitFirst asks git, and then the old proxy if git has nothing. It serves requests that only
// resolve a name to a version, because only git knows the newest push.
func (p *Private) gitFirst(ask func(*List) ([]byte, error)) ([]byte, error) {
	b, err := ask(p.List)
	if p.old == nil || !isMissingInGit(err) {
		return b, err
	}

	b, oldErr := ask(p.old.List)
	if isClearAbsence(oldErr) {
		return nil, err
	}
	return b, artifact.NotAbsent(oldErr)
}

// Silent is [List.Silent]. New versions need the answers of both sources.
func (p *Private) Silent() error {
	if p.old == nil {
		return p.List.Silent()
	}
	return cmp.Or(p.old.Silent(), p.List.Silent())
}
