package resolve

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
)

// The go command takes a package from the longest module path that has a version. So a stored version
// of M/util, from a branch or from before util was merged back, would hide the package in M.
//
// Git's 404 for @latest says if that is so; see [artifact.ErrPackageOfParent]. The path is then
// marked with a stored response, which only a successful @latest or [artifact.ErrLeftGit] replaces.
// The mark is applied after the caches, because a node may have older answers in memory. Exact
// versions are not affected.

// markQuestion returns the key of a mark. No client can request a zip of HEAD.
func (r *Resolver) markQuestion(path string) question {
	return r.questionOf(artifact.OpArtifact, module.Version{Path: path, Version: "HEAD"})
}

// packageError returns the 404 for the @latest of a path that is a package of its parent module, or nil.
func (r *Resolver) packageError(ctx context.Context, path string) error {
	if !r.Source(path).HasFacts {
		return nil
	}

	ctx = stall.HideBudgets(context.WithoutCancel(ctx)) // a client whose wait has ended needs it most
	q := r.markQuestion(path)
	last, _ := r.responses.last(ctx, q.op, q.module)
	if len(last.Body) == 0 {
		return nil
	}
	return artifact.Absence{Text: fmt.Sprintf("%s: %v", path, artifact.ErrPackageOfParent), Codes: string(last.Body)}
}

// PackageCodes returns the error codes for [Resolver.MarkPackage] if err says that a path is a package
// of its parent module, and otherwise "".
func PackageCodes(err error) string {
	switch {
	case !artifact.IsAbsent(err) || !errors.Is(err, artifact.ErrPackageOfParent):
		return ""
	case artifact.IsAbsentElsewhere(err):
		return artifact.CodesOf(errors.Join(artifact.ErrPackageOfParent, artifact.ErrAbsentElsewhere))
	}
	return artifact.CodesOf(artifact.ErrPackageOfParent)
}

// MarkPackage records that a path is a package of its parent module. Empty codes undo that.
func (r *Resolver) MarkPackage(ctx context.Context, path, codes string) {
	if !r.Source(path).HasFacts || codes == PackageCodes(r.packageError(ctx, path)) {
		return
	}

	q := r.markQuestion(path)
	response := artifact.Response{ID: q.id(), At: time.Now(), Body: []byte(codes), Needed: true}
	r.responses.note(q, response)

	// Edges request their briefing from any node, so the mark must be committed before they are told.
	commitCtx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if err := r.Index.PublishResponses(commitCtx, []artifact.Response{response}); err != nil {
		return // the next batch commits it
	}
	if codes != "" && !r.Source(path).IsRelay {
		r.announceMark(ctx, path)
	}
}

// announceMark makes edges request a new briefing. Only a changed listing does that, and one that
// already says "no module" would not change. So it gets the stored @latest, and loses it again.
func (r *Resolver) announceMark(ctx context.Context, path string) {
	if !r.isListedAsNoModule(ctx, path) {
		return // the caller removes its @latest
	}

	stored, err := r.latest.fromHeld(ctx, path)
	if err != nil {
		return // no edge can have a version to offer
	}

	l := artifact.Listing{Path: path, Latest: stored.answer.Body, LatestAt: r.expiredTime()}
	if err := r.Index.PublishListing(ctx, l); err != nil {
		r.config.Log.Info("cannot store a list in the catalog", "module", path, "err", err)
		return
	}
	r.noModules.publish(ctx, path, artifact.OpLatest)
}

// updatePackageMark takes the result of a request for @latest. It returns the error to continue with.
func (r *Resolver) updatePackageMark(ctx context.Context, path string, err error) error {
	if codes := PackageCodes(err); codes != "" || err == nil || errors.Is(err, artifact.ErrLeftGit) {
		r.MarkPackage(ctx, path, codes)
		return err
	}

	if !artifact.IsDefinitelyAbsent(err) {
		return err
	}
	if notFound := r.packageError(ctx, path); notFound != nil { // it outlasts the repository
		return notFound
	}
	return err
}

// applyPackageMark replaces an older @latest, and the last response for an outage, if the path is marked.
func (r *Resolver) applyPackageMark(ctx context.Context, req artifact.Request, got result) result {
	if req.Op != artifact.OpLatest || PackageCodes(got.err) != "" {
		return got
	}

	notFound := r.packageError(ctx, req.Module.Path)
	switch {
	case notFound == nil:
		return got
	case got.err == nil, artifact.IsAbsent(got.err):
		return result{err: notFound}
	}
	got.last = lastResponse{rule: forGitList, notFound: fmt.Errorf("%w; %w", notFound, artifact.ErrStaleNotFound)}
	return got
}

// WithoutFormerVersions removes the versions that git does not list, if the path is a package of its
// parent module. Call it after [Resolver.Latest], which updates the mark.
func (r *Resolver) WithoutFormerVersions(ctx context.Context, path string, list *Answer) *Answer {
	if r.packageError(ctx, path) == nil {
		return list
	}

	var tags []string
	if !r.Source(path).CanBeAsked { // its cached lists have only held versions
		l, _ := r.Index.Listing(ctx, path)
		tags = l.Versions
	} else if e := r.list.previous(ctx, path); e != nil {
		tags = e.versions
	}
	kept := slices.DeleteFunc(strings.Fields(string(list.Body)), func(v string) bool { return !slices.Contains(tags, v) })
	return NewAnswer(artifact.FormatList(kept)).As(list.Staleness)
}
