package fetch

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/store/gate"
)

// A go.sum hash covers the files of a zip, and not their compression. So a source can deliver a lost
// zip in other bytes, for example after an upgrade of its compressor.
//
// Such a zip replaces the published one only when all copies of that are known to be gone. Until then,
// it is served uncommitted, and each request fetches it again. That is safe for a private version too,
// because its record is committed.

// replaceLostZip publishes a repacked zip in place of the zip of current, which this node lacks. It
// returns the manifest to serve, which is still current if a copy has turned up. If the error wraps
// repacked, the caller may serve that zip uncommitted.
func (f *Fetcher) replaceLostZip(ctx context.Context, current artifact.Manifest,
	repacked *gate.RepackedError) (artifact.Manifest, error) {
	defer f.config.Store.Reserve(repacked.Verified.Ref.Digest)()

	isLost, err := f.isLostElsewhere(ctx, current)
	switch {
	case err != nil:
		return current, fmt.Errorf("%w; it replaces the published one only if all nodes and any bucket "+
			"confirm the loss, so make them reachable: %v: %w", repacked, err, artifact.ErrUnavailable)
	case !isLost:
		return current, nil
	}

	man, err := f.swapZip(ctx, current, repacked.Verified)
	if err != nil && !errors.Is(err, artifact.ErrPolicy) { // a version that was removed meanwhile is not served
		err = fmt.Errorf("%w, and cannot replace the lost one now: %v: %w", repacked, err, artifact.ErrUnavailable)
	}
	return man, err
}

// swapZip drops the zip of current, and publishes v. If it fails in between, the version has no
// zip, as after an eviction. If another node does the same, the first publication wins.
func (f *Fetcher) swapZip(ctx context.Context, current artifact.Manifest, v *gate.Verified) (artifact.Manifest, error) {
	mv, lost := current.Module, current.Zip
	if err := f.config.DropLost(ctx, mv, lost); err != nil {
		return current, err
	}

	man, err := f.gate.Publish(ctx, v)
	if err != nil {
		return current, err
	}

	const viaUpstream = true
	f.config.Syncer.Stored(lost.Digest, viaUpstream)
	f.config.Log.Info("replaced a zip of which no copy was left; the new one has the same go.sum hash",
		"module", mv.Path, "version", mv.Version, "digest", man.Zip.Digest, "lost", lost.Digest)
	return man, nil
}

// isLostElsewhere reports whether no other node and no bucket has a published zip. If one has it, this
// node gets a copy. If one cannot be read, isLostElsewhere fails, because a copy may exist.
func (f *Fetcher) isLostElsewhere(ctx context.Context, man artifact.Manifest) (bool, error) {
	if f.config.NoOtherCopies || !f.config.Puller.HasSources() {
		return true, nil
	}

	_, err := f.config.Puller.Pull(ctx, man, artifact.Zip)
	mayExist := errors.As(err, new(*retry.Fault)) || errors.Is(err, transfer.ErrBucketUnreadable)
	if errors.Is(err, fs.ErrNotExist) && !mayExist {
		return true, nil
	}
	return false, artifact.NotAbsent(err)
}
