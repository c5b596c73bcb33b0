package gate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/store"
)

// These source names mark a published blob that no peer sends. The gate checks it in the same way.
const (
	FromBucket   = "the bucket"
	FromUpstream = "the upstream" // continues what a slow peer has begun
)

// TransferStall is how long the sender of a published or pushed blob may be silent.
const TransferStall = 15 * time.Second

// Delivery is a blob, or the rest of one, as it arrives from a source.
type Delivery struct {
	Body   io.Reader
	Source string
	Pace   Pacer // may be nil

	// Resumes makes Body continue the bytes that [Gate.Kept] counts. If they do not fit together, the
	// error matches [ErrStartOver].
	Resumes bool
	Start   int64 // the position of Body in the blob
}

// Admit verifies and stores a blob that a peer has pushed to this node, or that this node is
// pulling. The manifest man identifies the version, k the kind of file, and ref its size and
// digest. Admit trusts neither the manifest nor the body. Each step establishes one fact:
//
//	record    man has the sums of its record, and a committed tree head includes the record.
//	          If the catalog knows the version, its sums must match instead. The record of a new
//	          private version cannot be proven yet, and is accepted only if this node's own
//	          configuration lists the module as private
//	download  size and SHA-256 match ref
//	check     the zip is a valid module zip with the record's h1, or the go.mod has its sum
//	store     the blob is durable, so this node may acknowledge it (see package upkeep)
//
// Admit publishes nothing. It does not read body if the blob is already stored and intact.
//
// After a failed check, it logs the source, quarantines the bytes and returns
// artifact.ErrVerification. It returns ErrUnavailable if the body is truncated or stalls, or the
// record cannot be proven yet. It returns ErrStale if the catalog already lists a different digest
// for this artifact. The bytes of an incomplete body are kept for a while.
func (g *Gate) Admit(ctx context.Context, man artifact.Manifest, k artifact.Kind, ref artifact.Ref,
	from Delivery) error {
	// Fail early, so that the sender can ask another node.
	if err := cmp.Or(g.config.Store.Err(), g.CheckSpaceFor(ref)); err != nil {
		return err
	}

	// The calls that hold the admission slots may be stuck in disk I/O, so stop waiting for a slot
	// if the store stops accepting writes.
	waitCtx, cancel := g.WhileWriting(ctx)
	defer cancel()
	releaseSlot, err := g.admitSlots.Take(waitCtx)
	if err != nil {
		return err
	}
	defer releaseSlot()

	a := &admission{
		gate:   g,
		mv:     man.Module,
		kind:   k,
		ref:    ref,
		source: from.Source,

		isAwaited: true,
	}
	if err := a.checkManifest(ctx, man); err != nil {
		return a.refuse(nil, err)
	}

	release, err := g.config.Reserve(ref.Digest)
	if err != nil {
		return err
	}
	// Even after the release, the garbage collector keeps the blob for another 24 hours.
	defer release()

	err = g.config.Store.DurableIntact(ctx, ref)
	switch {
	case err == nil && a.inCatalog:
		return g.CheckGenuine(ctx, a.blobManifest(), k)
	case err == nil:
		if err := a.checkStored(ctx); err != nil {
			return a.refuse(nil, err)
		}
		return nil
	case errors.Is(err, artifact.ErrDamaged):
		// Quarantine the damaged file. If that fails, the Commit below still overwrites it.
		g.config.Condemn(ctx, ref.Digest, err)
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}

	draft, err := a.complete(ctx, from, func() (*store.Draft, error) { return g.createClaimed(ref.Size, ref.Size+1) })
	if err != nil {
		return err
	}
	defer draft.Discard()

	if !a.inCatalog { // the eraser waits for a published blob, whose digest it knows
		if err := g.checkNotRemoved(ctx, a.mv, k); err != nil {
			return err
		}
	}

	defer trace.Begin(ctx, trace.Store).End()
	if _, err := draft.Commit(); err != nil {
		return err
	}
	g.config.Stored(ref.Digest, storedFromPeer)
	a.reportStored()
	return nil
}

// Check is like [Gate.Admit], but returns the verified bytes instead of storing them. A node uses
// it when its disk is full.
func (g *Gate) Check(ctx context.Context, man artifact.Manifest, k artifact.Kind, ref artifact.Ref,
	from Delivery) ([]byte, error) {
	a := &admission{
		gate:   g,
		mv:     man.Module,
		kind:   k,
		ref:    ref,
		source: from.Source,
	}
	if err := a.checkManifest(ctx, man); err != nil {
		return nil, a.refuse(nil, err)
	}

	d, err := a.complete(ctx, from, func() (*store.Draft, error) { return g.config.Store.Create(ref.Size + 1) })
	if err != nil {
		return nil, err
	}
	defer d.Discard()
	return readDraft(d)
}

// WhileWriting returns a child of ctx that is canceled when the store stops or pauses writing.
func (g *Gate) WhileWriting(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(g.config.Store.Writing(), func() { cancel(g.config.Store.Err()) })
	return ctx, func() {
		stop()
		cancel(context.Canceled)
	}
}

// admission holds the state for receiving and verifying one [Delivery].
type admission struct {
	gate      *Gate
	mv        module.Version
	kind      artifact.Kind
	ref       artifact.Ref
	source    string
	expected  artifact.Manifest // the sender's manifest, with the expected go.sum hashes
	inCatalog bool              // whether the catalog already lists this blob for this version
	isAwaited bool              // whether to fsync the blob during its check, because a client may be waiting
}

// blobManifest returns a manifest that refers only to the blob being admitted.
func (a *admission) blobManifest() artifact.Manifest {
	man := withoutArtifacts(a.expected)
	if a.kind == artifact.Zip {
		man.Zip = a.ref
	} else {
		man.Mod = a.ref
	}
	return man
}

// checkStored verifies that a blob that is already on disk belongs to this version. This is
// necessary because it may have been stored for a different module.
func (a *admission) checkStored(ctx context.Context) error {
	release, err := a.gate.config.Checks.Take(ctx)
	if err != nil {
		return err
	}
	defer release()

	f, err := a.gate.config.Store.OpenContext(ctx, a.ref)
	if err != nil {
		return artifact.NotAbsent(err)
	}
	defer f.Close()

	if a.kind == artifact.Mod {
		return artifact.CheckOf(ctx, f, a.blobManifest(), a.kind)
	}
	sums, err := artifact.CheckZip(ctx, f, a.ref.Size, a.mv)
	if err != nil {
		return err
	}
	return compareSums(sums, a.expected)
}

// checkManifest validates the sender's manifest and the blob's size before the blob is read. It
// sets a.expected and a.inCatalog.
func (a *admission) checkManifest(ctx context.Context, man artifact.Manifest) error {
	isBlob := a.kind == artifact.Zip || a.kind == artifact.Mod && a.ref.Size > artifact.MaxInline
	if !isBlob || a.ref.Size < 0 || a.ref.Size > a.kind.Limit() {
		return fmt.Errorf("a %s of %d bytes is not a blob: %w", a.kind, a.ref.Size, artifact.ErrVerification)
	}
	if err := man.Validate(); err != nil {
		return fmt.Errorf("manifest: %w: %w", err, artifact.ErrVerification)
	}

	current, err := a.gate.config.Catalog.Manifest(ctx, man.Module)
	if err != nil && !artifact.IsAbsent(err) {
		return fmt.Errorf("%s: catalog: %w", man.Module, err)
	}

	a.expected = man
	if current.Record.IsZero() {
		return a.gate.proveRecord(ctx, man)
	}

	if current.ZipSum != man.ZipSum || current.ModSum != man.ModSum {
		return fmt.Errorf("manifest: committed zip %s and go.mod %s, not zip %s and go.mod %s: %w",
			current.ZipSum, current.ModSum, man.ZipSum, man.ModSum, artifact.ErrConflict)
	}
	committed := current.Ref(a.kind)
	if !committed.IsZero() && committed != a.ref {
		return fmt.Errorf("%v is committed already, not %v: %w", committed, a.ref, artifact.ErrStale)
	}
	a.inCatalog = !committed.IsZero()
	return nil
}

// proveRecord returns nil if a tree head known to this node includes the manifest's record.
func (g *Gate) proveRecord(ctx context.Context, man artifact.Manifest) error {
	if g.config.Prover == nil {
		return fmt.Errorf("this node cannot check records: %w", artifact.ErrUnavailable)
	}
	// No public checksum database confirms a record in the cluster's own log. Accept such a record
	// only for a private module. Otherwise a peer could make up the hashes of any public module.
	if man.Record.IsOwn() && !g.config.Private.IsServed(man.Module.Path) {
		return fmt.Errorf("no entry of this node's configuration says that the module is private; give all nodes the same entries: %w",
			artifact.ErrUnavailable)
	}
	if err := g.config.Prover.Proven(ctx, man); err != nil {
		return fmt.Errorf("record: %w", artifact.NotAbsent(err))
	}
	return nil
}

// complete receives and checks a delivery, and returns the whole blob. It calls create unless the
// delivery continues a kept draft.
func (a *admission) complete(ctx context.Context, from Delivery,
	create func() (*store.Draft, error)) (d *store.Draft, err error) {
	if from.Resumes {
		d = a.gate.partials.take(a.ref)
	}
	if d == nil {
		if d, err = create(); err != nil {
			return nil, err
		}
	}
	if from.Start > d.Size() {
		return nil, a.abandon(d, ErrGap)
	}

	body := from.Body
	if from.Source != FromUpstream { // which watches its own bodies
		watched := stall.NewReader(ctx, body, a.ref.Size, TransferStall)
		defer watched.Close()
		body = watched
	}

	mayDiffer := d.Size() > 0 || from.Source == FromUpstream
	err = a.receive(ctx, d, resumeBody(ctx, d, Paced(ctx, body, from.Pace), from.Start, a.ref.Size))
	if mayDiffer && artifact.IsBadData(err) && d.Ref() != a.ref {
		err = ErrStartOver
	}
	if err != nil {
		return nil, a.abandon(d, err)
	}

	a.gate.partials.discard(a.ref)
	return d, nil
}

// abandon is like refuse, but also takes over the draft, and keeps it if it is only incomplete.
func (a *admission) abandon(d *store.Draft, err error) error {
	err = a.refuse(d, err)
	if artifact.IsBadData(err) {
		d.Discard()
	} else {
		a.gate.partials.keep(a.ref, d)
	}
	return err
}

// receive reads the bytes from body into d, and checks them.
func (a *admission) receive(ctx context.Context, d *store.Draft, body io.Reader) error {
	// One extra byte reveals a body that is too long.
	err := download(d, io.LimitReader(body, a.ref.Size-d.Size()+1), unknownSize, a.kind)
	if isComplete := d.Size() == a.ref.Size && d.Err() == nil; err != nil && !isComplete {
		return err
	}
	if d.Size() < a.ref.Size {
		return fmt.Errorf("truncated after %d of %d bytes: %w", d.Size(), a.ref.Size, artifact.ErrUnavailable)
	}
	if got := d.Ref(); got != a.ref {
		return fmt.Errorf("%v, not %v: %w", got, a.ref, artifact.ErrVerification)
	}

	if a.isAwaited {
		d.Flush()
	}

	if a.kind == artifact.Zip {
		err = a.gate.checkZip(ctx, d, a.expected)
	} else {
		_, err = checkMod(d, a.expected)
	}
	if a.inCatalog && artifact.IsBadData(err) {
		// The bytes match the committed digest but not the record. So the sender is not at fault:
		// the cluster has committed the wrong digest.
		err = &forgedError{ref: a.ref, cause: err}
		a.gate.forgeries.add(a.blobManifest(), a.kind, err)
	}
	return err
}

// refuse adds the sender's name to err. If the sender is at fault, refuse also reports a
// verification failure and quarantines draft, which holds the received bytes. The draft is nil if
// there are none.
func (a *admission) refuse(draft *store.Draft, err error) error {
	from, reason := "peer "+a.source, FailPeer
	switch a.source {
	case FromBucket:
		from, reason = a.source, FailBucket
	case FromUpstream:
		from = a.source
	}
	err = fmt.Errorf("%s %s: from %s: %w", a.mv, a.kind, from, err)

	// If two nodes computed different hashes for a private version, the sender is not at fault. The
	// node whose commit fails reports the conflict.
	privateConflict := errors.Is(err, artifact.ErrConflict) && a.expected.Record.IsOwn()
	if !artifact.IsBadData(err) || privateConflict {
		return err
	}

	e := Event{Module: a.mv, Kind: a.kind, Source: a.source, Bytes: a.ref.Size}
	a.gate.config.Reporter.Alarm(reason, reason, err, e, "digest", a.ref.Digest)

	if draft == nil || draft.Size() == 0 {
		return err
	}
	if quarantineErr := draft.Quarantine(a.mv, err.Error()); quarantineErr != nil {
		a.gate.log.Warn("cannot quarantine the bytes from a peer",
			append(e.attrs(), "digest", a.ref.Digest, "err", quarantineErr)...)
	}
	return err
}

// reportStored reports the stored blob in the metrics and as an event.
func (a *admission) reportStored() {
	if a.source != FromBucket && a.source != FromUpstream {
		a.gate.peerBytes.Add(float64(a.ref.Size))
	}
	e := Event{
		What:   Stored,
		Module: a.mv,
		Kind:   a.kind,
		Bytes:  a.ref.Size,
		Source: a.source,
	}
	a.gate.config.Reporter.Emit(e, nil)
}
