package gate

import (
	"context"
	"errors"
	"fmt"
	"io"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/store"
)

// intake holds the state for downloading, verifying and publishing one artifact from an upstream or
// an import. The artifact is downloaded into a temporary [store.Draft], and checked against the
// version's record, which holds its go.sum hashes. Meanwhile it is copied ("spread") to peers.
type intake struct {
	gate    *Gate
	kind    artifact.Kind
	man     artifact.Manifest // the record and the expected go.sum hashes, without any artifacts
	want    artifact.Ref      // the expected ref if the artifact is already published, else zero
	options Options
	record  RecordFunc // looks up the record; if nil, Config.Checksums does
	// quiet suppresses the report and the quarantine if verification fails. It is set for imports,
	// and for a download that will be repeated if it fails.
	quiet bool
	// noSpread keeps accept from sending the unverified blob to peers, which would report a
	// verification failure if the blob turned out to be bad.
	noSpread bool
	// isResumed is true if the download has continued after a break; see resume.go.
	isResumed bool
	// yieldsToPull lets [Gate.TakeOver] stop the download.
	yieldsToPull bool
	// mayDeferCommit ends the wait for a slow copy to peers, but not the copy.
	mayDeferCommit bool

	// staged postpones the fsync of the blob's directory until [Gate.PublishStaged].
	staged bool
	// upload is set if a client publishes the version.
	upload *artifact.Provenance

	// revision is set for a new private version, whose artifacts must come from one commit.
	revision artifact.Revision
	// modSum returns the go.sum hash of the go.mod, waiting for its download if necessary. It is
	// needed to compute the record of a new private version.
	modSum func(ctx context.Context) (string, error)
	// mayBeCut is set for the go.mod of a new private version from a module proxy. Its syntax error then
	// waits in syntaxErr, because only the zip shows whether the author or the proxy has caused it.
	mayBeCut  bool
	syntaxErr error
	// siblings lists other artifacts of the same version that are published in the same commit.
	siblings []*intake
	// companion is the prefetch of the go.mod beside an info, or nil.
	companion *earlyFetch

	// ref, source and data are set once accept has succeeded.
	ref      artifact.Ref
	source   string        // where the artifact came from
	data     []byte        // the bytes of an info or go.mod
	transfer *peerTransfer // the running transfer to peers, if any

	// release removes the blob's protection from garbage collection. It is nil unless the blob is
	// reserved.
	release func()
}

// accept downloads, verifies and stores a response body. Its error matches artifact.ErrVerification
// or ErrMalformed if the source is at fault.
func (in *intake) accept(ctx context.Context, body io.Reader, size int64, source string) error {
	draft, err := in.createDraft(size)
	if err != nil {
		return err
	}
	if in.kind == artifact.Zip {
		body = stall.ReportingFile(ctx, body, 0, size)
	}

	if err := in.receive(ctx, draft, body, size, source); err != nil {
		draft.Discard()
		return err
	}
	return in.store(ctx, draft, source)
}

// store verifies and stores a complete download.
func (in *intake) store(ctx context.Context, draft *store.Draft, source string) error {
	defer trace.Begin(ctx, trace.Store).End()
	defer draft.Discard()

	if in.kind == artifact.Zip {
		draft.Flush() // start the fsync now, so that it overlaps with verification
	}
	// Peers need the record to verify their copy, and that of a new private version is computed by
	// the check. They would also raise an alarm about a resumed zip whose parts do not fit.
	spreadsEarly := !in.man.Record.IsZero() && !in.isResumed
	if spreadsEarly {
		if err := in.spread(ctx, draft); err != nil {
			return err
		}
	}
	in.gate.stepDone("download")

	if err := in.verify(ctx, draft, source); err != nil {
		return err
	}
	in.gate.stepDone("check")

	if err := in.gate.checkNotRemoved(ctx, in.man.Module, in.kind); err != nil {
		return err
	}
	if !spreadsEarly && in.kind == artifact.Zip {
		if err := in.spread(ctx, draft); err != nil {
			return err
		}
	}
	ref := in.refOf(draft)
	// An info is never stored as a blob: it is rewritten in canonical form and kept in the catalog.
	if in.kind != artifact.Info && in.kind.IsBlob(ref.Size) {
		if err := in.reserve(ref.Digest); err != nil {
			return err
		}
		if err := in.storeBlob(draft); err != nil {
			return err
		}
	}

	in.ref, in.source = ref, source
	in.gate.stepDone("store")
	return nil
}

// createDraft returns an empty draft for a download of the given size, which may be unknownSize.
func (in *intake) createDraft(size int64) (*store.Draft, error) {
	config := &in.gate.config
	limit := in.kind.Limit()

	// An oversized artifact is refused later, so do not report it as a lack of disk space.
	if err := config.CheckSpace(max(size, 0)); size <= limit && err != nil {
		return nil, err
	}

	if in.kind == artifact.Zip {
		return config.Store.Create(limit)
	}
	return config.Store.Hold(limit) // an info or go.mod stays in memory unless it is large
}

// receive appends body to the draft. If the source is at fault, receive reports that.
func (in *intake) receive(ctx context.Context, d *store.Draft, body io.Reader, size int64, source string) error {
	err := download(d, Paced(ctx, body, in.options.Pace), size, in.kind)
	if err == nil && in.kind == artifact.Zip && in.want.IsZero() {
		// If checking the zip would take too much memory, reject it before it is sent to any peer.
		checking := trace.Begin(ctx, trace.Verify)
		err = artifact.CheckZipMemory(d, d.Size())
		checking.End()
	}

	if artifact.IsBadData(err) {
		in.reject(ctx, d, FailContent, err, source)
	}
	return err
}

// verify checks the download against the record and, for a published info or go.mod, against the
// published digest. If the source is at fault, verify reports that and quarantines the draft.
func (in *intake) verify(ctx context.Context, d *store.Draft, source string) error {
	defer trace.Begin(ctx, trace.Verify).End()

	if in.kind == artifact.Info || in.kind == artifact.Mod && in.man.Record.IsZero() {
		// These files are read into memory to be checked, so reserve that memory first.
		if err := fairshare.Reserve(ctx, d.Size()); err != nil {
			return err
		}
	}

	err := in.check(ctx, d)
	needsSameBytes := in.kind != artifact.Zip && !in.want.IsZero()
	if err == nil && needsSameBytes && in.want != in.refOf(d) {
		err = fmt.Errorf("the source now has other bytes than those that were published, %v, not %v; a published version never changes: %w",
			in.refOf(d), in.want, artifact.ErrVerification)
	}

	if err != nil && artifact.IsBadData(err) {
		in.reject(ctx, d, reasonOf(err), err, source)
	}
	return err
}

// check verifies the download against the version's record. A new private version has no record
// yet, so its files only have to be well formed.
func (in *intake) check(ctx context.Context, d *store.Draft) (err error) {
	hasRecord := !in.man.Record.IsZero()
	switch {
	case in.kind == artifact.Zip && hasRecord:
		err = in.gate.checkZip(ctx, d, in.man)
	case in.kind == artifact.Zip:
		err = in.computeRecord(ctx, d)
	case in.kind == artifact.Mod && hasRecord:
		in.data, err = checkMod(d, in.man)
	case in.kind == artifact.Mod:
		err = in.checkNewMod(d)
	case in.kind == artifact.Info:
		err = in.checkInfo(d)
	}
	return err
}

// storeBlob moves the verified download into the store. An existing file is replaced only if it is
// damaged.
func (in *intake) storeBlob(d *store.Draft) error {
	if in.staged {
		return d.Place()
	}

	ref, err := d.Commit()
	if err == nil {
		in.gate.config.Stored(ref.Digest, storedFromUpstream)
	}
	return err
}

// reserve protects a blob from garbage collection until unreserve is called.
func (in *intake) reserve(d artifact.Digest) (err error) {
	in.unreserve() // an attempt with an earlier source may have left a reservation
	in.release, err = in.gate.config.Reserve(d)
	return err
}

func (in *intake) unreserve() {
	if in.release != nil {
		in.release()
		in.release = nil
	}
}

// refOf returns the digest and size of the data to be published. That is in.data if it is set, and
// otherwise the draft.
func (in *intake) refOf(d *store.Draft) artifact.Ref {
	if in.data != nil {
		return artifact.RefOf(in.data)
	}
	return d.Ref()
}

// unknownSize stands for the size of a body whose length was not announced.
const unknownSize = -1

// download appends body to the draft. The size may be unknownSize. A truncated body counts as an
// outage rather than a verification failure, because the sender's own copy may be correct.
func download(d *store.Draft, body io.Reader, size int64, k artifact.Kind) error {
	if size > k.Limit() {
		return fmt.Errorf("%d bytes, more than the limit of %d: %w", size, k.Limit(), artifact.ErrVerification)
	}

	_, err := io.Copy(d, body)
	n := d.Size()
	switch {
	case err == nil && size >= 0 && n != size:
		return fmt.Errorf("truncated after %d of %d bytes: %w", n, size, artifact.ErrUnavailable)
	case errors.As(err, new(*stall.Error)) && !errors.Is(err, artifact.ErrUnavailable):
		return fmt.Errorf("stalled after %d bytes: %v: %w", n, err, artifact.ErrUnavailable)
	case artifact.IsUnknown(err):
		return fmt.Errorf("interrupted after %d bytes: %w: %w", n, err, artifact.ErrUnavailable)
	case err != nil:
		return fmt.Errorf("after %d bytes: %w", n, err)
	}

	fault.Point(fault.DraftWritten)
	return nil
}

// reject quarantines the bytes that a source sent, and reports a verification failure.
func (in *intake) reject(ctx context.Context, d *store.Draft, reason string, err error, source string) {
	if in.quiet || in.isResumed {
		return
	}

	mv := in.man.Module
	e := Event{Module: mv, Kind: in.kind, Source: source, Bytes: d.Size()}
	in.gate.config.Reporter.Alarm(trace.ID(ctx), reason, err, e, "digest", d.Ref().Digest)

	if d.Size() == 0 {
		return
	}
	evidence := fmt.Sprintf("%s %s from %s: %v", mv, in.kind, source, err)
	if quarantineErr := d.Quarantine(mv, evidence); quarantineErr != nil {
		in.gate.log.Warn("cannot quarantine the bytes from an upstream",
			"module", mv.Path, "version", mv.Version, "kind", in.kind, "err", quarantineErr)
	}
}

// reportStored emits a [Stored] event for the artifact.
func (in *intake) reportStored() {
	e := Event{
		What:   Stored,
		Module: in.man.Module,
		Kind:   in.kind,
		Bytes:  in.ref.Size,
		Source: in.source,
	}
	in.gate.config.Reporter.Emit(e, nil)

	if count := in.gate.config.Reporter.OnFetched; count != nil {
		count(e.Module, e.Bytes)
	}
}
