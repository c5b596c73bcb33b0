package mirror

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"path"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
)

// reader represents the client that sent a request, and holds the results of its access checks.
type reader struct {
	request  *http.Request  // carries the credential
	audience guard.Audience // the clients that may read the requested module
	// privateEpoch is the version of the private configuration that the access check used. If it
	// changes, the check must be repeated.
	privateEpoch   uint64
	dependsOnLogin bool // the answer depends on the login, so no shared cache may keep it
	hidePath       bool // the path must not be logged
	// fromWebPage is true for a request from a web page. Unlike a download, it does not postpone
	// the zip's eviction.
	fromWebPage bool
	watch       guard.Watch   // rechecks the credential while the response is in progress
	stopper     guard.Stopper // aborts the response when the credential becomes invalid

	uncompressed bool // the request path starts with /uncompressed
}

// checkLogin returns an error if the mirror requires a login and the request has no valid
// credential. It also validates a credential sent with "HEAD /", which is how the go command tests
// one when GOAUTH=git.
func (m *Mirror) checkLogin(rd *reader) error {
	r := rd.request
	isProbe := r.Method == http.MethodHead && r.URL.Path == "/" && r.Header["Authorization"] != nil
	mustAnswerProbe := isProbe && len(m.config.Private.Served()) > 0
	if !mustAnswerProbe && !m.config.RequireLogin && !m.config.CentreRequiresLogin() {
		return nil
	}

	rd.dependsOnLogin = true
	return m.guard.LoggedIn(r, "")
}

// mayRead calls [guard.Guard.MayRead], and records the result in rd.
func (m *Mirror) mayRead(rd *reader, modulePath string) (err error) {
	rd.privateEpoch = m.config.Private.Epoch()
	rd.audience, err = m.guard.MayRead(rd.request, modulePath)
	rd.dependsOnLogin = rd.dependsOnLogin || rd.audience == guard.Readers
	rd.hidePath = rd.hidePath || err != nil || m.config.Private.PrimaryMayWithhold(modulePath)

	if err == nil && rd.audience == guard.Readers {
		rd.watch.Require(modulePath)
	}
	return err
}

// privateConfigChanged reports whether the configuration of private modules has changed since
// mayRead was called. If so, the request may have reached a source that the client may not read,
// and must be restarted.
func (m *Mirror) privateConfigChanged(rd *reader) bool {
	return rd.privateEpoch != m.config.Private.Epoch()
}

// logIn checks that the client is authenticated and has the given right (see [guard.Access.May]).
// It then watches the credential for revocation.
func (m *Mirror) logIn(rd *reader, right string) error {
	rd.dependsOnLogin = true
	err := m.guard.LoggedIn(rd.request, right)
	if err == nil {
		m.watchCredential(rd)
	}
	return err
}

// watchCredential arranges for the response to be aborted if it depends on a credential that
// becomes invalid. Call it before any slow step.
func (m *Mirror) watchCredential(rd *reader) {
	if rd.dependsOnLogin {
		m.guard.Watch(&rd.watch, rd.request, rd.stopper)
	}
}

// noteAccess records the result of an access check that may have included an alias.
func (m *Mirror) noteAccess(rd *reader, needsLogin bool, err error) {
	rd.dependsOnLogin = rd.dependsOnLogin || needsLogin
	if _, isDenied := errors.AsType[*guard.AccessError](err); isDenied {
		rd.hidePath = true
	}
	if err == nil {
		m.watchCredential(rd)
	}
}

// storedAlias completes the access checks that mayRead began, once a version is stored. It returns
// the path of the repository that hosts the version (its alias).
func (m *Mirror) storedAlias(ctx context.Context, rd *reader, mv module.Version) (guard.Alias, error) {
	if rd.audience == guard.Public {
		return guard.Alias{}, nil
	}

	// The path has an entry, so the version cannot be unlisted, and its record does not matter.
	v, err := m.guard.VersionExceptPath(ctx, m.guard.ClientOf(rd.request), artifact.Manifest{Module: mv})
	m.noteAccess(rd, v.NeedsLogin, err)
	return v.Alias, err
}

// answerAlias returns the path of the repository from which a list, @latest or query result came,
// after checking that the client may read it. A list does not identify its repository, so in that
// case the path is taken from @latest.
func (m *Mirror) answerAlias(ctx context.Context, rd *reader, req artifact.Request,
	a *resolve.Answer) (alias guard.Alias, err error) {
	if rd.audience == guard.Public || m.isListFromProxy(req) {
		return alias, nil
	}

	if req.Op == artifact.OpList {
		a, _, err = m.resolver.Latest(ctx, req.Module.Path, req.CachedOnly)
		if modfacts.PlaceOf(err) == modfacts.PackageElsewhere {
			return alias, m.mayReadParent(ctx, rd, req, err)
		}
		if artifact.IsAbsent(err) {
			return alias, nil
		}
		if err != nil {
			return alias, err
		}
	}

	alias, needsLogin, err := m.guard.MayReadAnswer(rd.request, req.Module.Path, a.Body)
	m.noteAccess(rd, needsLogin, err)
	return alias, err
}

// mayReadParent checks the client's permission for a path that leads to another repository, and is only
// a package there. Its list would show that it was a module, and only the parent's @latest names the
// repository. If there is no parent module, mayReadParent returns notFound.
func (m *Mirror) mayReadParent(ctx context.Context, rd *reader, req artifact.Request, notFound error) error {
	for parent := path.Dir(req.Module.Path); m.config.Private.IsFromGit(parent); parent = path.Dir(parent) {
		a, _, err := m.resolver.Latest(ctx, parent, req.CachedOnly)
		if artifact.IsAbsent(err) {
			continue
		}
		if err != nil {
			return err
		}

		_, needsLogin, err := m.guard.MayReadAnswer(rd.request, req.Module.Path, a.Body)
		m.noteAccess(rd, needsLogin, err)
		return err
	}
	return notFound
}

// permissions implements [offer.Reader].
type permissions struct {
	mirror *Mirror
	reader *reader
}

func (p permissions) MayReadRepository(ctx context.Context, req artifact.Request, info *resolve.Answer) (guard.Alias, error) {
	return p.mirror.answerAlias(ctx, p.reader, req, info)
}

func (p permissions) MayReadParent(ctx context.Context, req artifact.Request, notFound error) error {
	return p.mirror.mayReadParent(ctx, p.reader, req, notFound)
}

func (p permissions) Version(ctx context.Context, mv module.Version) (guard.Version, error) {
	return p.mirror.guard.Version(ctx, p.mirror.guard.ClientOf(p.reader.request), mv)
}

// isListFromProxy reports whether req asks for a list from a proxy or from uploads, and not from git.
func (m *Mirror) isListFromProxy(req artifact.Request) bool {
	return req.Op == artifact.OpList && !m.config.Private.IsFromGit(req.Module.Path)
}

// hideVersions keeps a "not found" error or a refusal from revealing which versions exist in a
// repository that the client may not read. If err would do so, it returns the error that the client
// would get for an allowed version. Otherwise it returns err.
func (m *Mirror) hideVersions(ctx context.Context, rd *reader, req artifact.Request, err error) error {
	switch {
	case rd.audience == guard.Public:
		return err
	case artifact.IsAbsentElsewhere(err):
		_, listErr := m.mayList(ctx, rd, req)
		return cmp.Or(listErr, err)
	case !m.config.Private.IsFromGit(req.Module.Path):
		return err
	case guard.IsRefusal(err), isRefusedFetch(req, err):
		return m.hideRefusal(ctx, rd, req, err)
	}
	return err
}

// isRefusedFetch reports whether the source or a peer has refused to deliver an artifact.
func isRefusedFetch(req artifact.Request, err error) bool {
	byPeer := errors.As(err, new(*artifact.PeerError)) && errors.Is(err, artifact.ErrPolicy)
	return req.Op == artifact.OpArtifact && (byPeer || errors.Is(err, artifact.ErrWithheld))
}

// mayList returns an error unless the client may read the repository to which the path of req leads
// now. A failed request has no response body that names it, so it is taken from @latest.
func (m *Mirror) mayList(ctx context.Context, rd *reader, req artifact.Request) (guard.Alias, error) {
	req.Op = artifact.OpList
	return m.answerAlias(ctx, rd, req, nil)
}

// hideRefusal is the part of hideVersions for a refused version from git.
func (m *Mirror) hideRefusal(ctx context.Context, rd *reader, req artifact.Request, refusal error) error {
	isDenial := func(err error) bool { return errors.As(err, new(*guard.AccessError)) }

	// A version that was stored before its repository moved stays readable under the old name.
	man, _ := m.resolver.Manifest(ctx, req.Module) // after an error, @latest decides
	isStored := !man.Record.IsZero()
	if isStored {
		if _, err := m.storedAlias(ctx, rd, req.Module); isDenial(err) {
			return err
		}
	}

	// A refusal must not turn into a long wait and a 503 while the source is down.
	lookupCtx, cancel := context.WithTimeout(ctx, m.config.Filter.LookupWait())
	defer cancel()
	alias, err := m.mayList(lookupCtx, rd, req)
	if err == nil && isRefusedFetch(req, refusal) {
		// Lists omit the version once this node's guard has looked up its commit.
		_ = m.guard.Check(lookupCtx, req.Module.Path, alias, guard.Question{Version: req.Module.Version, LookUp: true})
	}
	if err != nil && !isDenial(err) {
		req.CachedOnly = true
		_, err = m.mayList(ctx, rd, req)
	}

	switch {
	case !isDenial(err):
		return refusal
	case !isStored:
		return err
	}
	if rule, ok := errors.AsType[*artifact.PolicyError](refusal); ok {
		rule.Newest = "" // it may be in the new repository
	}
	return refusal
}
