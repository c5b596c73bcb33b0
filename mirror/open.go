package mirror

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/offer"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
)

// Content is an artifact, list or info that has passed the access checks. The caller must close it.
type Content struct {
	File
	Size     int64
	Ref      artifact.Ref      // zero unless the content is an artifact
	Manifest artifact.Manifest // lists no artifacts if the version is unpublished
	// Uncommitted is true if the artifact is verified, but could not be committed for lack of a
	// quorum; see [fetch.Config.PassThrough].
	Uncommitted bool
	// Outage is true if newer versions were omitted from a list or @latest because they cannot be
	// downloaded right now, or if the source could not confirm the result of a query.
	Outage bool
}

// File gives access to the data of a [Content].
type File interface {
	io.ReadSeekCloser
	io.ReaderAt
}

// Open returns an artifact, and fetches it if needed. It is the entry point for callers in the same
// process, and applies the same checks as an HTTP request with the credential of reader. The ledger
// and the request metrics do not count the call. [StatusOf] and [Reason] convert an error to the
// HTTP status and message for the client.
func (m *Mirror) Open(ctx context.Context, reader *http.Request, mv module.Version, k artifact.Kind) (*Content, error) {
	return m.Get(ctx, reader, artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: k})
}

// Get is like [Mirror.Open], but accepts any request of the GOPROXY protocol.
func (m *Mirror) Get(ctx context.Context, r *http.Request, req artifact.Request) (*Content, error) {
	return m.get(ctx, &reader{request: r}, req)
}

func (m *Mirror) get(ctx context.Context, rd *reader, req artifact.Request) (c *Content, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	rd.stopper = stopFunc(cancel)
	defer rd.watch.End()

	loop := m.config.Retry
	// Do not retry for a web page. The user sees the error immediately and can reload.
	if rd.fromWebPage {
		loop.Window = 0
	}
	err = loop.Do(ctx, func(ctx context.Context) (err error) {
		c, err = m.getOnce(ctx, rd, req)
		return err
	})
	return c, err
}

func (m *Mirror) getOnce(ctx context.Context, rd *reader, req artifact.Request) (*Content, error) {
	if err := m.admit(rd, Options{}); err != nil {
		return nil, err
	}

	parsed, err := artifact.ParseRequest(req.Path())
	if err != nil {
		return nil, err
	}
	parsed.Tagged, parsed.OnlyRecorded = req.Tagged, req.OnlyRecorded
	if err := m.mayRead(rd, parsed.Module.Path); err != nil {
		return nil, err
	}

	c, err := m.open(ctx, rd, parsed)
	out := c.content()
	out.Outage = m.mayLackNewest(parsed, c.staleness)
	if err == nil && parsed.Op == artifact.OpArtifact {
		out.Manifest, err = m.resolver.Manifest(ctx, parsed.Module)
	}

	if err != nil {
		c.Close()
		// If the credential was revoked, report that instead of the cancellation that it caused.
		return nil, cmp.Or(rd.watch.Err(), err)
	}
	return out, nil
}

// mayLackNewest returns [Content.Outage] for a response.
func (m *Mirror) mayLackNewest(req artifact.Request, s artifact.Staleness) bool {
	return s == artifact.Reduced || req.Op == artifact.OpQuery && s.IsFromOutage() && !m.resolver.IsOffline()
}

// content returns the result in the form that other packages get.
func (c openResult) content() *Content {
	if c.answer != nil {
		c.Bytes = c.answer.Body
	}

	out := &Content{Uncommitted: c.Uncommitted}
	return out.withArtifact(c.Artifact)
}

// withArtifact makes c read from the given artifact, and returns c.
func (c *Content) withArtifact(a fetch.Artifact) *Content {
	c.File = memoryFile{bytes.NewReader(a.Bytes)}
	c.Size, c.Ref = int64(len(a.Bytes)), a.Ref
	if a.File != nil {
		c.File, c.Size = a.File, a.Ref.Size
	}
	return c
}

type stopFunc func()

func (f stopFunc) Stop() { f() }

type memoryFile struct{ *bytes.Reader }

func (memoryFile) Close() error { return nil }

// openResult is the answer to a request of the GOPROXY protocol.
type openResult struct {
	// Artifact is the requested file. Its Ref is zero if answer is set.
	fetch.Artifact
	// answer is the response to a list, @latest or query, or a fallback for an unpublished info.
	answer    *resolve.Answer
	staleness artifact.Staleness // that of answer, before the rules were applied
	cacheable bool               // whether the artifact may be cached until the rules change
	// epoch identifies the rules that were in effect when the checks began, so that a change during
	// the request can be detected.
	epoch uint64
	// etag is set only for a repacked zip. Other artifacts use their digest as the ETag.
	etag string
}

// open applies the rules and returns the requested content. It is shared by [Mirror.Get] and the
// HTTP handler. The caller must close the content even after an error.
//
// A request passes these checks, in this order:
//
//  1. The client may read the path. The caller has checked that with mayRead, before any source is asked.
//  2. The checks for its kind: openArtifact, openQuery, or for a list and @latest the steps of package
//     choose. They are repeated once if a git tag turns out to have moved.
//  3. The credential is still valid, and an error reveals nothing about another repository: finishOpen.
//  4. The private entries have not changed meanwhile. Otherwise the request starts again at 1.
func (m *Mirror) open(ctx context.Context, rd *reader, req artifact.Request) (c openResult, err error) {
	for {
		rd.watch.AllowExpiry()
		m.watchCredential(rd)

		c, err = m.openOnce(ctx, rd, req)
		if needsTagCheck(req, c, err) && m.guard.RecheckTags(ctx, req.Module) {
			c.Close()
			c, err = m.openOnce(ctx, rd, req)
		}

		err = m.finishOpen(ctx, rd, req, c.Outcome, err)
		if !m.privateConfigChanged(rd) {
			return c, err
		}

		// The configuration of private modules has changed, so check access again and start over.
		c.Close()
		if err := m.mayRead(rd, req.Module.Path); err != nil {
			return openResult{}, err
		}
		if err := ctx.Err(); err != nil {
			return openResult{}, err
		}
	}
}

// needsTagCheck reports whether a result may rest on the former commit of a git tag. A list or
// @latest is checked only with its refresh, which has listed the repository anyway.
func needsTagCheck(req artifact.Request, c openResult, err error) bool {
	if req.CachedOnly || err != nil && !guard.IsRefusal(err) {
		return false
	}
	if req.Module.Version != "" {
		return err != nil
	}
	return c.Outcome != artifact.OutcomeHit && !c.staleness.IsUnconfirmed() && !c.staleness.IsFromOutage()
}

func (m *Mirror) openOnce(ctx context.Context, rd *reader, req artifact.Request) (openResult, error) {
	switch req.Op {
	case artifact.OpList, artifact.OpLatest:
		return m.openVersions(ctx, rd, req)
	case artifact.OpQuery:
		return m.openQuery(ctx, rd, req)
	}

	c, err := m.openArtifact(ctx, rd, req)
	m.resolver.Health.NoteFetch(req, err)
	return c, err
}

// finishOpen takes the result of opening the content, and returns the error for the client.
func (m *Mirror) finishOpen(ctx context.Context, rd *reader, req artifact.Request, outcome artifact.Outcome,
	err error) error {
	if artifact.IsAbsent(err) {
		m.config.Prefetcher.NotFound(ctx, req)
	}

	// A fetch can take minutes, and a hit may follow retries, so the credential may be invalid by now.
	if err == nil && (outcome != artifact.OutcomeHit || rd.watch.Err() != nil) {
		err = rd.watch.Check()
	}

	switch {
	case err != nil && m.config.Private.IsFromUploads(req.Module.Path):
		return m.yieldToParent(ctx, rd, req, err)
	case err != nil:
		return m.hideVersions(ctx, rd, req, err)
	case req.Kind == artifact.Zip && !rd.fromWebPage:
		m.config.Requested(req.Module)
	}
	return nil
}

// openVersions returns a list or @latest.
func (m *Mirror) openVersions(ctx context.Context, rd *reader, req artifact.Request) (c openResult, err error) {
	req.ForGo = req.Op == artifact.OpList && rd.audience != guard.Public && !req.Tagged
	wantsNotes := rd.request.Header[artifact.NotesHeader] != nil

	r, err := m.config.Filter.Versions(ctx, offer.Request{Request: req, Reader: permissions{m, rd}, WantsNotes: wantsNotes})
	c.answer, c.Outcome, c.staleness = r.Answer, r.Outcome, r.Staleness
	return c, err
}

// openQuery returns the info of a branch, a commit or a version prefix.
func (m *Mirror) openQuery(ctx context.Context, rd *reader, req artifact.Request) (c openResult, err error) {
	// 1. The source resolves the query.
	c.answer, c.Outcome, err = m.resolver.QueryOrRepeat(ctx, req)
	if modfacts.PlaceOf(err) == modfacts.PackageElsewhere {
		return c, cmp.Or(m.mayReadParent(ctx, rd, req, err), err)
	}
	if err != nil {
		return c, m.checkAdvice(ctx, rd, req, err)
	}
	c.staleness = c.answer.Staleness

	// 2. The client may read its repository, and the rules allow its version.
	if err := m.checkResolved(ctx, rd, req, c.answer); err != nil {
		return c, err
	}

	// 3. The version is not stored from another commit. That error names a tag, so it comes last.
	return c, m.resolver.CheckTag(ctx, req.Module, c.answer)
}

// checkResolved checks the version to which a query has resolved. A private module may be hosted in a
// repository with a different path, called its alias. The rules for both paths apply.
func (m *Mirror) checkResolved(ctx context.Context, rd *reader, req artifact.Request, info *resolve.Answer) error {
	alias, err := m.answerAlias(ctx, rd, req, info)
	if err != nil {
		return err
	}

	if _, err := m.config.Filter.CheckInfo(ctx, req, guard.Alias{}, info.Body); err != nil {
		return err
	}
	if alias.Path != "" {
		_, err = m.config.Filter.CheckInfo(ctx, req, alias, info.Body)
	}
	return err
}

// checkAdvice removes the advice from a [resolve.BranchError] if the client may not have the version
// that it names.
func (m *Mirror) checkAdvice(ctx context.Context, rd *reader, req artifact.Request, err error) error {
	branch, ok := errors.AsType[*resolve.BranchError](err)
	if !ok {
		return err
	}

	req.CachedOnly = true
	if m.checkResolved(ctx, rd, req, branch.Pin) != nil {
		return branch.Unwrap()
	}
	return err
}

// openArtifact returns an info, a go.mod or a zip.
func (m *Mirror) openArtifact(ctx context.Context, rd *reader, req artifact.Request) (c openResult, err error) {
	c.epoch = m.guard.Epoch()
	tagMayMove := req.Kind == artifact.Zip && m.isUnstoredTag(ctx, req.Module)

	// 1. It is no public version of a path that has become private.
	if err := m.config.Filter.CheckShadowed(ctx, req); err != nil {
		return c, err
	}

	// 2. The rules for its path allow it. A refused version is not fetched.
	if c.cacheable, err = m.config.Filter.CheckRequest(ctx, req, guard.Alias{}); err != nil {
		return c, err
	}

	// 3. It exists, and has passed the gate. The rules allow the commit in an info.
	if req.Kind == artifact.Info {
		err = m.openInfo(ctx, rd, req, &c)
	} else {
		c.Artifact, err = m.read(ctx, req)
	}
	if _, isRefused := errors.AsType[*artifact.PolicyError](err); isRefused && req.Kind == artifact.Zip {
		// The rules have changed since step 2, whose refusal also advises a version.
		_, withAdvice := m.config.Filter.CheckRequest(ctx, req, guard.Alias{})
		err = cmp.Or(withAdvice, err)
	}
	if err != nil {
		return c, err
	}

	// 4. The client may read the repository that it comes from.
	alias, err := m.storedAlias(ctx, rd, req.Module)
	if err != nil {
		return c, err
	}

	// 5. If that repository has a different path (its alias), the rules for that path allow it too.
	if alias.Path != "" {
		c.cacheable = false
		if req.Kind == artifact.Info {
			_, err = m.config.Filter.CheckInfo(ctx, req, alias, c.Bytes)
		} else {
			_, err = m.config.Filter.CheckRequest(ctx, req, alias)
		}
	}

	// 6. If the rules or the tag may have changed since step 2, the rules still allow a zip.
	mayDiffer := tagMayMove || c.epoch != m.guard.Epoch()
	if err == nil && mayDiffer && req.Kind == artifact.Zip {
		var cacheable bool
		cacheable, err = m.config.Filter.CheckRequest(ctx, req, guard.Alias{})
		c.cacheable = c.cacheable && cacheable
	}

	// 7. The rules allow the licence in a zip.
	licenceChecked := c.cacheable && c.epoch == m.guard.Epoch()
	if err == nil && !licenceChecked && req.Kind == artifact.Zip {
		err = m.config.Filter.CheckZip(ctx, req, c.Artifact)
	}
	return c, err
}

// isUnstoredTag reports whether mv is a git tag whose commit no stored info has fixed yet.
func (m *Mirror) isUnstoredTag(ctx context.Context, mv module.Version) bool {
	if !m.config.Private.IsFromGit(mv.Path) || module.IsPseudoVersion(mv.Version) {
		return false
	}

	man, _ := m.resolver.Manifest(ctx, mv) // empty after an error
	return man.Info.IsZero()
}

// openInfo reads the requested info into c. During an outage, it may use a substitute that is
// derived from the catalog.
func (m *Mirror) openInfo(ctx context.Context, rd *reader, req artifact.Request, c *openResult) (err error) {
	c.answer, err = m.resolver.DownloadOrRepeat(ctx, req, func(ctx context.Context) (err error) {
		c.Artifact, err = m.read(ctx, req)
		return err
	})
	if c.answer != nil {
		c.Bytes, c.Outcome = c.answer.Body, artifact.OutcomeStale
	}

	checked := req
	if rd.request.Header[artifact.QueryHeader] != nil {
		checked.Op, checked.Kind = artifact.OpQuery, 0
	}
	if err == nil {
		c.cacheable, err = m.config.Filter.CheckInfo(ctx, checked, guard.Alias{}, c.Bytes)
	}
	return err
}

// read gets an artifact from the fetcher, and notifies the prefetcher of the request. It loads the
// artifact into memory if it is small enough for the hot cache. If that fails, it marks the blob as
// suspect, so that a second attempt verifies and repairs it.
func (m *Mirror) read(ctx context.Context, req artifact.Request) (a fetch.Artifact, err error) {
	for range 2 {
		var man artifact.Manifest
		if man, err = m.fetcher.Lookup(ctx, req); err != nil {
			return fetch.Artifact{}, err
		}

		hint := newPrefetchHint(ctx, m.config.Prefetcher, req, man)
		a, err = m.fetcher.Get(ctx, req, man)
		hint.finish(&a, err)
		m.config.Step("open")
		if err != nil {
			m.fetcher.Slow.NoteClientError(req.Module, err)
			return a, err
		}

		err = a.Load(maxHot)
		if err == nil {
			return a, nil
		}
		m.config.Store.ForgetVerified(a.Ref.Digest)
	}
	return a, fmt.Errorf("%s %s: %w", req.Module, req.Kind, err)
}
