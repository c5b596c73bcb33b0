package fetch

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/store/gate"
)

// maxUploads is how many uploads a node receives at a time. Others wait.
const maxUploads = 16

// Uploaded is the result of [Fetcher.Upload].
type Uploaded struct {
	artifact.Manifest
	Digest  artifact.Digest // of the uploaded bytes; the published zip may be packed differently
	Existed bool            // the same content was already published
}

// CheckUploadable returns an error unless the configuration and the removals allow an upload of mv.
func (f *Fetcher) CheckUploadable(ctx context.Context, mv module.Version) error {
	if !f.config.Resolver.Source(mv.Path).IsCatalog {
		return artifact.Rejected("this mirror accepts no uploads for %s; check the module path, "+
			"or ask the operator for a private entry with `uploads: true`", mv.Path)
	}
	if err := f.config.Private.Of(mv.Path).CheckHost(mv.Path); err != nil {
		return err
	}
	if f.checkRequest(mv, artifact.Zip) != nil {
		return artifact.BadRequest("no client could request this module path and version; shorten them")
	}

	const lookUpCommits = false
	err := f.config.Guard.CheckRemoved(ctx, mv, lookUpCommits)
	if errors.As(err, new(*artifact.RemovedError)) {
		return artifact.Rejected("%s was removed from this mirror, and cannot be uploaded again; publish a new version", mv)
	}
	return cmp.Or(err, f.config.Guard.CheckShadowed(ctx, mv))
}

// Upload verifies a version that a client publishes, and returns once a quorum has it. The body can
// take minutes, so Upload calls allowed before each attempt to commit. The loop repeats that
// attempt after a transient failure of the cluster.
func (f *Fetcher) Upload(callerCtx context.Context, u gate.Upload, allowed func(context.Context) error,
	loop retry.Loop) (result Uploaded, err error) {
	if err := f.checkWritable(); err != nil {
		return result, err
	}

	loop.Limit = 0 // it would end a slow copy to the peers; the budget ends a stalled one
	flights := f.config.Flights
	_, steps := trace.Branch(callerCtx)
	queued := trace.Begin(callerCtx, trace.Queue)
	defer queued.End()
	defer trace.Follow(callerCtx, steps).End()

	err = flights.Run(fairshare.Client(callerCtx), flights.ZipBudget, f.uploads, func(ctx context.Context) error {
		queued.End()
		ctx, cancel := f.gate.WhileWriting(trace.With(ctx, steps))
		defer cancel()
		defer context.AfterFunc(callerCtx, cancel)()

		u.Zip = gate.Paced(ctx, stall.ReportingFile(ctx, u.Zip, 0, u.Size), func(ctx context.Context, _ int) error {
			return context.Cause(ctx)
		})
		u.IsLost = func(ctx context.Context, man artifact.Manifest) (isLost bool, err error) {
			err = loop.Do(ctx, func(ctx context.Context) (err error) {
				isLost, err = f.isUploadLost(ctx, man)
				return err
			})
			return isLost, err
		}
		staged, err := f.gate.StageUpload(ctx, u)
		if err != nil {
			return err
		}
		defer staged.Release()

		result = Uploaded{Digest: staged.Ref.Digest, Existed: staged.Existed}
		return loop.Do(ctx, func(ctx context.Context) (err error) {
			if err = allowed(ctx); err == nil {
				result.Manifest, err = f.commitUpload(ctx, u.Module, staged)
			}
			return err
		})
	})
	return result, importFailure(err)
}

func (f *Fetcher) commitUpload(ctx context.Context, mv module.Version, s *gate.StagedUpload) (artifact.Manifest, error) {
	if !s.Replaces.IsZero() {
		if err := f.config.DropLost(ctx, mv, s.Replaces); err != nil {
			return artifact.Manifest{}, explainNoReplacement(err)
		}
	}

	// After a lost race, the winner's manifest provides the error.
	if err := f.gate.PublishUpload(ctx, s); err != nil && !errors.Is(err, artifact.ErrConflict) {
		return artifact.Manifest{}, err
	}
	man, err := f.UploadedManifest(ctx, mv, artifact.Zip)
	if err != nil {
		return man, err
	}
	if err := s.Compare(man); err != nil {
		return man, err
	}

	f.NotePublished(ctx, mv)
	return man, nil
}

// isUploadLost is like isLostElsewhere, but checks this node too.
func (f *Fetcher) isUploadLost(ctx context.Context, man artifact.Manifest) (bool, error) {
	a, err := f.openPublished(ctx, man, artifact.Zip)
	a.Close()
	if !errors.Is(err, artifact.ErrDamaged) {
		return false, err
	}

	isLost, err := f.isLostElsewhere(ctx, man)
	if err != nil {
		return false, explainNoReplacement(err)
	}
	return isLost, nil
}

func explainNoReplacement(err error) error {
	return fmt.Errorf("the published zip is missing, and cannot be replaced now; upload again when all nodes are "+
		"upgraded and reachable and any bucket is readable, "+
		"or after modmirror remove and modmirror remove --undo: %w", err)
}

// UploadedManifest returns the manifest of an uploaded version if it has an artifact of kind k, and
// otherwise "not found". It waits for a commit that has not reached this node yet.
func (f *Fetcher) UploadedManifest(ctx context.Context, mv module.Version, k artifact.Kind) (artifact.Manifest, error) {
	man, err := f.catalog.Manifest(ctx, mv)
	if err != nil || !man.Ref(k).IsZero() {
		return man, err
	}
	if err := f.config.Resolver.CatchUp(ctx, mv); err != nil {
		return man, err
	}

	man, err = f.catalog.Manifest(ctx, mv)
	switch {
	case err != nil || !man.Ref(k).IsZero():
		return man, err
	case man.Record.IsZero():
		return man, artifact.NotExist("%s: this version has not been published", mv)
	}
	return man, artifact.NotExist("%s: its %s is not stored; its publisher can upload the same files again", mv, k)
}

// getUploaded continues [Fetcher.Get] for an uploaded module, whose artifact could not be opened.
func (f *Fetcher) getUploaded(ctx context.Context, mv module.Version, k artifact.Kind, openErr error) (Artifact, error) {
	if !artifact.IsAbsent(openErr) {
		return Artifact{}, explainLostUpload(openErr)
	}

	man, err := f.UploadedManifest(ctx, mv, k)
	if err != nil {
		return Artifact{}, err
	}
	return f.openPublished(ctx, man, k)
}

func explainLostUpload(err error) error {
	return fmt.Errorf("an upload has no upstream; if no node has it, upload the same files again, "+
		"or import it from a backup: %w", err)
}
