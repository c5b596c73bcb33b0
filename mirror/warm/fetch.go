package warm

import (
	"context"
	"errors"
	"net/http"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/warm/modlist"
)

const (
	requestTimeout = 10 * time.Minute
	// applyLag is how long we wait for a version stored by one node to become visible on another.
	applyLag = time.Second
)

// Limits on how many bytes of a response are read.
const (
	// Requesting only the first byte makes the mirror store the whole file, without counting the
	// request as a download.
	firstByte     = 1
	smallResponse = 64 << 10 // enough for an .info file, a proof or nearly any go.mod
)

// fetch makes the mirror store the files of a version, and checks them against the caller's go.sum.
func (r *run) fetch(ctx context.Context, mv module.Version, it *item) error {
	if it.onlyInfo {
		return r.fetchOptionalInfo(ctx, mv)
	}

	kinds := []artifact.Kind{artifact.Mod}
	if it.needsZip {
		kinds = []artifact.Kind{artifact.Zip, artifact.Mod, artifact.Info}
	}
	if err := r.noteIfMissing(ctx, mv, kinds[0], it); err != nil {
		return err
	}

	for _, k := range kinds {
		if _, err := r.Source.get(ctx, requestFor(mv, k), firstByte); err != nil {
			return err
		}
	}

	if e := r.List.Versions[mv]; e != nil && len(e.Pins) > 0 {
		if err := r.compareSums(ctx, mv, e); err != nil {
			return err
		}
	}

	if it.selected && !it.needsZip {
		return r.fetchOptionalInfo(ctx, mv)
	}
	return nil
}

// fetchOptionalInfo makes the mirror store an .info file that only "go list -m all" needs. It
// ignores 4xx responses, because such a version may be refused, or may never have existed.
func (r *run) fetchOptionalInfo(ctx context.Context, mv module.Version) error {
	if modlist.Check(mv) != nil {
		return nil
	}

	_, err := r.Source.get(ctx, requestFor(mv, artifact.Info), firstByte)
	if f, ok := errors.AsType[*versionError](err); ok && f.status < http.StatusInternalServerError {
		return nil
	}
	return err
}

// noteIfMissing checks whether the mirror already stores a file. If not, it marks the item so that
// the report counts it as fetched.
func (r *run) noteIfMissing(ctx context.Context, mv module.Version, k artifact.Kind, it *item) error {
	if err := modlist.Check(mv); err != nil {
		return &versionError{text: err.Error()}
	}

	req := requestFor(mv, k)
	req.CachedOnly = true
	_, err := r.Source.get(ctx, req, firstByte)
	if _, ok := errors.AsType[*versionError](err); ok {
		it.fetched = true
		return nil
	}
	return err
}

// compareSums checks the mirror's sums for a stored version against the caller's go.sum lines.
func (r *run) compareSums(ctx context.Context, mv module.Version, e *modlist.Entry) error {
	var s sums
	err := retry.Loop{Window: applyLag, Judge: notAppliedYet}.Do(ctx, func(ctx context.Context) (err error) {
		s, err = r.Source.sums(ctx, mv)
		return err
	})
	if err != nil {
		return err
	}

	if differences, _ := e.Compare("the mirror", s.ModSum, s.ZipSum); differences != nil {
		r.largeFileMu.Lock()
		defer r.largeFileMu.Unlock()
		return &versionError{text: ExplainMismatch(ctx, r.Source, mv, differences)}
	}
	return nil
}

// notAppliedYet treats a 404 as temporary, because another node may have just stored the version,
// and the node that answered may not have applied that commit yet.
func notAppliedYet(err error) *retry.Fault {
	if f, ok := errors.AsType[*versionError](err); ok && f.status == http.StatusNotFound {
		return &retry.Fault{Err: err}
	}
	return nil
}

func requestFor(mv module.Version, k artifact.Kind) artifact.Request {
	return artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: k}
}
