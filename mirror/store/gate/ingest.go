package gate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/store"
)

// An ingest brings one artifact, such as the zip of example.com/m@v1.0.0, from an upstream into the
// mirror. It has six steps: (1) get the record, which holds the expected go.sum hashes, (2)
// download to a temporary file, the draft, (3) check the draft against the record, (4) store it,
// (5) spread it, that is, copy it to peers, and (6) publish the manifest. The package comment
// explains what a crash leaves behind at each step.

// ErrOtherBytes means that a zip has the right go.sum hash, but is not byte for byte the zip that
// was published. See [Config.Replaces].
var ErrOtherBytes = fmt.Errorf("the zip is packed differently now: %w", artifact.ErrRefused)

// intake holds the state for downloading, verifying and publishing one artifact from an upstream or
// an import.
type intake struct {
	g    *Gate
	kind artifact.Kind
	man  artifact.Manifest // the record and the expected go.sum hashes, without any artifacts
	want artifact.Ref      // the expected ref if the artifact is already published, else zero
	id   string            // ID of the request that started the fetch
	pace Pacer             // limits the download rate; may be nil
	// mute suppresses the alarm if verification fails. It is set for imports, and for a download
	// that will be repeated if it fails.
	mute bool
	// Setting local keeps accept from sending the unverified blob to peers, which would raise an
	// alarm if it turned out to be bad.
	local bool

	// staged postpones the fsync of the blob's directory until [Gate.PublishStaged].
	staged bool

	// modSum returns the go.sum hash of the go.mod, waiting for its download if necessary. It is
	// needed to compute the record of a new private version.
	modSum func(ctx context.Context) (string, error)
	// with lists other artifacts of the same version that are published in the same commit.
	with []*intake

	// ref, source and small are set once accept has succeeded.
	ref    artifact.Ref
	source string  // where the artifact came from
	small  []byte  // the bytes of an info or go.mod
	copies *copies // the running transfer to peers, if any

	// release lets the garbage collector delete the blob again. It is nil unless the blob is
	// reserved.
	release func()
}

// Ingest fetches, verifies and publishes the artifact of kind k. It takes the version's current
// manifest, a request ID, and an optional rate limit. It returns the new manifest, and the
// artifact's contents if they are in memory. Its errors do not name the artifact.
//
// If the current manifest already lists the artifact, the upstream must deliver the same bytes. For
// a new private version, all three artifacts are fetched regardless of k. Its manifest lacks the
// info if the source has none.
func (g *Gate) Ingest(ctx context.Context, have artifact.Manifest, k artifact.Kind, id string,
	pace Pacer) (artifact.Manifest, []byte, error) {
	if err := cmp.Or(g.config.Store.Err(), g.config.CheckSpace(0)); err != nil {
		return have, nil, err // do not fetch bytes that cannot be stored
	}

	start, mv := time.Now(), have.Module
	if have.Record.IsZero() && g.isPrivate(mv.Path) && g.config.Sums != nil {
		return g.ingestSigned(ctx, mv, k, id, pace)
	}
	if have.Record.IsZero() && g.isPrivate(mv.Path) {
		won, err := g.ingestPrivate(ctx, mv, id, pace)
		return won, nil, err
	}

	in := &intake{g: g, kind: k, want: have.Ref(k), id: id, pace: pace}
	defer in.endSpread()
	defer in.unreserve()
	ahead := g.askEarly(ctx, mv, k, have)
	defer ahead.drop()

	var err error
	if in.man, err = g.getRecord(ctx, mv, have, ahead, id); err != nil {
		return have, nil, err
	}
	fault.Point(fault.RecordKnown)

	done, err := ahead.admit(ctx, in)
	if !done {
		err = g.config.Upstream.Fetch(ctx, mv, k, func(body io.Reader, size int64, source string) error {
			return in.accept(ctx, body, size, source)
		})
	}
	if err != nil {
		return have, nil, artifact.ExplainTimeout(ctx, g.log, "the upstream", err)
	}
	if in.ref.IsZero() {
		return have, nil, fmt.Errorf("no upstream returned this file: %w", artifact.ErrUnavailable)
	}

	if in.want == in.ref {
		// The artifact was already published, and this node only lacked its contents.
		in.republish(ctx)
		in.stored(start)
		return have, in.small, nil
	}

	if have.Record.IsZero() && g.isPrivate(mv.Path) {
		// The module was configured as private during the fetch. Do not publish public content
		// under a path that is now private.
		return have, nil, errEntryChanged
	}
	won, err := in.publish(ctx)
	if errors.Is(err, artifact.ErrNoQuorum) && !g.isPrivate(mv.Path) {
		return have, nil, &UncommittedError{in.verified(), err}
	}
	if err != nil {
		return have, nil, err
	}

	if won.Ref(k) != in.ref {
		return won, nil, nil
	}
	in.stored(start)
	return won, in.small, nil
}

// accept downloads, verifies and stores a response body. Its error matches artifact.ErrRefused or
// ErrMalformed if the source is at fault.
func (in *intake) accept(ctx context.Context, body io.Reader, size int64, source string) (err error) {
	if err := in.g.config.CheckSpace(max(size, 0)); size <= in.kind.Limit() && err != nil {
		return err
	}

	create := in.g.config.Store.Hold // an info or go.mod stays in memory unless it is large
	if in.kind == artifact.Zip {
		create = in.g.config.Store.Create
	}
	d, err := create(in.kind.Limit())
	if err != nil {
		return err
	}
	defer d.Discard()

	start := time.Now()
	err = download(d, Paced(ctx, body, in.pace), size, in.kind)
	if err == nil && in.kind == artifact.Zip && in.want.IsZero() {
		// Reject a zip that needs too much memory to check before any peer receives a copy.
		err = artifact.CheckZipMemory(d, d.Size())
	}
	if err != nil {
		if artifact.IsRefusal(err) {
			in.reject(d, FailContent, err, source)
		}
		return err
	}

	if in.kind == artifact.Zip {
		d.Flush() // start the fsync now, so that it overlaps with verification
	}
	recorded := !in.man.Record.IsZero()
	if recorded {
		if err := in.spread(ctx, d); err != nil {
			return err
		}
	}
	in.g.reached("download")
	start = in.g.stages.done(stageDownload, start)

	if in.kind == artifact.Info || in.kind == artifact.Mod && !recorded {
		// These files are read into memory to be checked, so reserve that memory first.
		if err := fairshare.Reserve(ctx, d.Size()); err != nil {
			return err
		}
	}
	err = in.check(ctx, d)
	if err == nil && !in.want.IsZero() && in.want != in.refOf(d) {
		if in.kind == artifact.Zip && in.g.config.Replaces {
			return ErrOtherBytes
		}
		err = fmt.Errorf("the upstream now has other bytes than those that were published, %v, not %v; a published version never changes: %w", in.refOf(d), in.want, artifact.ErrRefused)
	}
	if err != nil {
		if artifact.IsRefusal(err) {
			in.reject(d, reasonOf(err), err, source)
		}
		return err
	}
	in.g.reached("check")
	start = in.g.stages.done(stageCheck, start)

	if !recorded && in.kind == artifact.Zip {
		// Peers need the record to verify their copy. For a new private version, the record was
		// only just computed from the zip, so the copying could not start earlier.
		if err := in.spread(ctx, d); err != nil {
			return err
		}
	}
	ref := in.refOf(d)
	// An info is never stored as a blob: it is rewritten in canonical form and kept inline.
	if in.kind != artifact.Info && in.kind.IsBlob(ref.Size) {
		if err := in.reserve(ref.Digest); err != nil {
			return err
		}
		if err := in.keep(d); err != nil {
			return err
		}
	}

	in.ref, in.source = ref, source
	in.g.reached("store")
	in.g.stages.done(stageStore, start)
	return nil
}

// check verifies the download against the version's record. A new private version has no record
// yet, so its files only have to be well formed.
func (in *intake) check(ctx context.Context, d *store.Draft) (err error) {
	recorded := !in.man.Record.IsZero()
	switch {
	case in.kind == artifact.Zip && recorded:
		err = in.g.checkZip(ctx, d, in.man)
	case in.kind == artifact.Zip:
		err = in.recordZip(ctx, d)
	case in.kind == artifact.Mod && recorded:
		in.small, err = checkMod(d, in.man)
	case in.kind == artifact.Mod:
		in.small, err = checkNewMod(d)
	case in.kind == artifact.Info:
		err = in.checkInfo(d)
	}
	return err
}

// keep moves the verified download into the store. An existing file is replaced only if it is
// damaged.
func (in *intake) keep(d *store.Draft) error {
	if in.staged {
		return d.Place()
	}

	ref, err := d.Commit()
	if err == nil {
		in.g.config.Stored(ref.Digest, true)
	}
	return err
}

// reserve protects a blob from garbage collection until unreserve is called.
func (in *intake) reserve(d artifact.Digest) (err error) {
	in.unreserve() // an attempt with an earlier source may have left a reservation
	in.release, err = in.g.config.Reserve(d)
	return err
}

func (in *intake) unreserve() {
	if in.release != nil {
		in.release()
		in.release = nil
	}
}

// refOf returns the digest and size of the data to be published. That is in.small if it is set, and
// otherwise the draft.
func (in *intake) refOf(d *store.Draft) artifact.Ref {
	if in.small != nil {
		return artifact.RefOf(in.small)
	}
	return d.Ref()
}

// download streams body into the draft. The size is -1 if unknown. A truncated body counts as an
// outage rather than a verification failure, because the sender's own copy may be correct.
func download(d *store.Draft, body io.Reader, size int64, k artifact.Kind) error {
	if size > k.Limit() {
		return fmt.Errorf("%d bytes, more than the limit of %d: %w", size, k.Limit(), artifact.ErrRefused)
	}

	n, err := io.Copy(d, body)
	switch {
	case err == nil && size >= 0 && n != size:
		return fmt.Errorf("cut short after %d of %d bytes: %w", n, size, artifact.ErrUnavailable)
	case artifact.IsUnknown(err):
		return fmt.Errorf("broken off after %d bytes: %w: %w", n, err, artifact.ErrUnavailable)
	case err != nil:
		return fmt.Errorf("after %d bytes: %w", n, err)
	}

	fault.Point(fault.DraftWritten)
	return nil
}

// checkZip checks that the draft is a valid module zip with the hash given in the manifest. The
// caller must already have verified the manifest's record.
func (g *Gate) checkZip(ctx context.Context, d *store.Draft, man artifact.Manifest) error {
	sums, err := g.sumZip(ctx, d, man.Module)
	if artifact.IsRefusal(err) {
		// An invalid zip has no h1 hash, so report its SHA-256. The hashes come before the cause in
		// case the message gets truncated.
		return fmt.Errorf("not a module zip: upstream sha256:%v (%d bytes), %s %s (zip): %w",
			d.Ref().Digest, d.Size(), logName(man), man.ZipSum, err)
	}
	if err != nil {
		return err
	}
	return compareSums(sums, man)
}

// sumZip checks that d is a module zip of mv, and returns its sums.
func (g *Gate) sumZip(ctx context.Context, d *store.Draft, mv module.Version) (artifact.ZipSums, error) {
	done, err := g.config.Checks.Take(ctx)
	if err != nil {
		return artifact.ZipSums{}, err
	}
	defer done()
	return artifact.CheckZip(ctx, d, d.Size(), mv)
}

// compareSums checks a zip's h1 hash against the manifest. It does not compare the go.mod inside
// the zip with the .mod file, which has its own hash. The two can legitimately differ, for example
// if .gitattributes contains "* text eol=crlf".
func compareSums(sums artifact.ZipSums, man artifact.Manifest) error {
	if sums.H1 != man.ZipSum {
		return &mismatch{got: sums.H1, want: man.ZipSum, line: "zip", by: logName(man)}
	}
	return nil
}

// checkMod checks a downloaded go.mod against the hash in the manifest. It returns the contents, or
// nil if the file is large.
func checkMod(d *store.Draft, man artifact.Manifest) ([]byte, error) {
	if sum := artifact.ModSumOf(d.Ref().Digest); sum != man.ModSum {
		return nil, &mismatch{got: sum, want: man.ModSum, line: "go.mod", by: logName(man)}
	}
	if d.Size() > fairshare.LargeSize {
		return nil, nil
	}
	return readDraft(d)
}

// checkInfo validates a downloaded info. The record has no hash for an info, so only the version in
// it can be verified.
func (in *intake) checkInfo(d *store.Draft) error {
	b, err := readDraft(d)
	if err == nil {
		in.small, err = artifact.CanonicalInfo(b, in.man.Module)
	}
	return err
}

func readDraft(d *store.Draft) ([]byte, error) {
	b := make([]byte, d.Size())
	if n, err := d.ReadAt(b, 0); n < len(b) {
		return nil, fmt.Errorf("read a draft back: %v: %w", err, artifact.ErrUnavailable)
	}
	return b, nil
}

// mismatch is the error for an artifact whose hash differs from the one in its record.
type mismatch struct {
	got, want string // go.sum hashes
	line      string // which line of the record: "zip" or "go.mod"
	by        string // where the expected hash came from; see logName
}

// logName names the log that holds the record of man, for errors.
func logName(man artifact.Manifest) string {
	if man.Record.IsOwn() {
		return "this cluster"
	}
	return "sumdb"
}

func (e *mismatch) Error() string {
	return fmt.Sprintf("checksum mismatch: upstream %s, %s %s (%s): %v", e.got, e.by, e.want, e.line, artifact.ErrRefused)
}
func (e *mismatch) Unwrap() error { return artifact.ErrRefused }

// reasonOf returns the metric label for a verification failure: FailSum or FailContent.
func reasonOf(err error) string {
	if _, ok := errors.AsType[*mismatch](err); ok {
		return FailSum
	}
	return FailContent
}

// reject quarantines the bytes that a source sent, and raises the alarm.
func (in *intake) reject(d *store.Draft, reason string, err error, source string) {
	if in.mute {
		return
	}

	mv := in.man.Module
	e := Event{Module: mv, Kind: in.kind, Source: source, Bytes: d.Size()}
	in.g.config.Reporter.Alarm(in.id, reason, err, e, "digest", d.Ref().Digest)

	if d.Size() == 0 {
		return
	}
	if qerr := d.Quarantine(fmt.Sprintf("%s %s from %s: %v", mv, in.kind, source, err)); qerr != nil {
		in.g.log.Warn("cannot quarantine the bytes from an upstream",
			"module", mv.Path, "version", mv.Version, "kind", in.kind, "err", qerr)
	}
}

// stored emits a [Stored] event for the artifact, with the time elapsed since start.
func (in *intake) stored(start time.Time) {
	in.g.config.Reporter.Happened(Event{What: Stored, Module: in.man.Module, Kind: in.kind,
		Bytes: in.ref.Size, Took: time.Since(start), Source: in.source}, nil)
}
