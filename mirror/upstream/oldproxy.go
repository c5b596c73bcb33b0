package upstream

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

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

// OldVersions returns the old proxy's list of a module, with its pseudo-versions. There must be an old
// proxy.
func (p *Private) OldVersions(ctx context.Context, path string) ([]byte, error) {
	req, err := requestFor(artifact.Question{Op: artifact.OpList, Module: module.Version{Path: path}})
	if err != nil {
		return nil, err
	}

	list, err := p.old.read(ctx, req)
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

	err := p.old.Open(unknown).Fetch(ctx, artifact.Zip, nil, func(io.Reader, int64, string) error { return nil })
	if e, ok := errors.AsType[*Error](err); ok && egress.IsRedirect(e.Status) {
		return err
	}
	return nil
}

// Open returns a version whose files all come from the old proxy, or all from one commit.
func (p *Private) Open(m module.Version) artifact.Revision {
	current := listRevision{list: p.List, module: m}
	if p.git != nil {
		current.files = p.git.Open(m)
	}

	if p.old == nil {
		return current
	}
	return &migratingRevision{old: p.old.Open(m), git: current}
}

// migratingRevision is a version that may be at the old proxy or in git. The first fetch chooses one.
type migratingRevision struct {
	old, git artifact.Revision
	chosen   artifact.Pin[artifact.Revision]
}

// Fetch implements [artifact.Revision].
func (r *migratingRevision) Fetch(ctx context.Context, k artifact.Kind, resume *artifact.Resume,
	accept artifact.AcceptFunc) error {
	from, err := r.chosen.Get(ctx, func() (artifact.Revision, error) { return r.choose(ctx) })
	if err != nil {
		return err
	}
	return from.Fetch(ctx, k, resume, accept)
}

// choose selects the old proxy if it has the version's zip, and git otherwise. It tests for the zip
// because a proxy may have only the go.mod, and the .info must describe where the zip came from.
func (r *migratingRevision) choose(ctx context.Context) (artifact.Revision, error) {
	err := r.old.Fetch(ctx, artifact.Zip, nil, func(io.Reader, int64, string) error { return nil })
	if !artifact.IsDefinitelyAbsent(err) {
		return r.old, oldProxyError(err)
	}

	oldMod, err := readGoMod(ctx, r.old)
	if artifact.IsDefinitelyAbsent(err) {
		return r.git, nil
	}
	if err != nil {
		return nil, oldProxyError(err)
	}

	mod, err := readGoMod(ctx, r.git)
	if artifact.IsAbsent(err) || err == nil && !bytes.Equal(mod, oldMod) {
		err = fmt.Errorf("the old proxy has the go.mod of this version but no zip, and git does not have the same go.mod; "+
			"the operator must import the version, or restore its tag: %w", artifact.ErrUnavailable)
	}
	return r.git, err
}

func readGoMod(ctx context.Context, from artifact.Revision) (b []byte, err error) {
	err = from.Fetch(ctx, artifact.Mod, nil, func(body io.Reader, _ int64, _ string) (err error) {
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

// Ask is like [List.Ask], but also consults the old proxy.
func (p *Private) Ask(ctx context.Context, q artifact.Question) (artifact.Reply, error) {
	switch {
	case p.old == nil:
		return p.List.Ask(ctx, q)
	case q.Op == artifact.OpList:
		return p.mergeLists(ctx, q)
	}
	return p.gitFirst(ctx, q)
}

// mergeLists returns the versions of the old proxy and those of git.
func (p *Private) mergeLists(ctx context.Context, q artifact.Question) (artifact.Reply, error) {
	old, oldErr := p.old.Ask(ctx, q)
	isNew := artifact.IsDefinitelyAbsent(oldErr)
	if oldErr != nil && !isNew && !artifact.IsInvalidReply(oldErr) {
		return artifact.Reply{}, oldProxyError(oldErr)
	}

	tags, err := p.List.Ask(ctx, q)
	switch {
	case isNew:
		return tags, err
	case err != nil && !isMissingInGit(err):
		return artifact.Reply{}, err
	case oldErr != nil:
		return artifact.Reply{}, oldErr
	}

	// Git lists no pseudo-versions, has no notes, and is never stale.
	merged := old
	merged.Versions = append(old.Versions, tags.Versions...)
	artifact.SortVersions(merged.Versions)
	merged.Versions = slices.Compact(merged.Versions)
	merged.AsOf = cmp.Or(tags.AsOf, time.Now())
	return merged, nil
}

// isMissingInGit reports whether err is a "not found" that allows falling back to the old proxy.
// There is no fallback if the path leads to another repository: the old proxy's response would hide
// that fact, and the client's access to that repository would go unchecked. Nor may
// the old proxy's versions hide a package of the parent module.
func isMissingInGit(err error) bool {
	return artifact.IsAbsent(err) && !artifact.IsAbsentElsewhere(err) && !errors.Is(err, artifact.ErrPackageOfParent)
}

// gitFirst queries git, and falls back to the old proxy on "not found". It is used for resolving
// queries to versions, where only git reflects the latest push.
func (p *Private) gitFirst(ctx context.Context, q artifact.Question) (artifact.Reply, error) {
	fromGit, err := p.List.Ask(ctx, q)
	if !isMissingInGit(err) {
		return fromGit, err
	}

	old, oldErr := p.old.Ask(ctx, q)
	if artifact.IsDefinitelyAbsent(oldErr) {
		return artifact.Reply{}, err
	}
	if oldErr != nil {
		return artifact.Reply{}, artifact.NotAbsent(oldErr)
	}

	old.AsOf = cmp.Or(fromGit.AsOf, old.AsOf) // a push since then would replace this reply
	return old, nil
}
