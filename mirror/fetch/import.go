package fetch

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/gate"
)

// MaxImports is how many versions a node imports at a time.
const MaxImports = 64

// Importing a version uses several milliseconds of CPU time, which delays client requests on a busy
// node. Imports therefore pause while clients are active.
const (
	importPause = 20 * time.Millisecond // length of one pause
	importQuiet = 2 * time.Second       // idle time after which imports run at full speed
	// If at least busyRequests requests are answered during a pause, imports pause again.
	busyRequests = 20
	// maxImportPauses limits the pauses per version, so that imports finish under any load.
	maxImportPauses = 12
)

// Importer stores versions that no client has requested, such as versions copied from another
// module store and newly pushed git tags.
type Importer struct {
	f     *Fetcher
	slots task.Semaphore

	lock task.Semaphore // one slot; guards the fields below
	// requests is the number of client requests that had been answered when imports last paused.
	requests uint64
	// quietAt is when imports may return to full speed. New client requests postpone it.
	quietAt time.Time
}

// NewImporter returns an Importer.
func NewImporter(f *Fetcher) *Importer {
	return &Importer{f: f, slots: make(task.Semaphore, MaxImports), lock: make(task.Semaphore, 1)}
}

// IsPrivate reports whether the records of a module are in the cluster's own log.
func (im *Importer) IsPrivate(modulePath string) bool {
	return im.f.config.Private.IsServed(modulePath)
}

// Stored returns the manifest of mv without asking another host, or an error if the mirror must
// not store mv.
func (im *Importer) Stored(ctx context.Context, mv module.Version) (man artifact.Manifest, _ error) {
	if err := im.checkName(mv); err != nil {
		return man, err
	}
	return im.unlessRemoved(ctx, mv)
}

// unlessRemoved returns the manifest of mv, or an error if an operator has removed the version.
func (im *Importer) unlessRemoved(ctx context.Context, mv module.Version) (man artifact.Manifest, _ error) {
	if err := im.f.config.Guard.CheckRemoved(ctx, mv, false); err != nil {
		return man, err
	}
	return im.f.catalog.Manifest(ctx, mv)
}

// Lacks reports whether an artifact is a published blob that this node should have but does not.
// Importing the version restores such a blob.
func (im *Importer) Lacks(ctx context.Context, man artifact.Manifest, k artifact.Kind) bool {
	ref := man.Ref(k)
	if ref.IsZero() || !k.IsBlob(ref.Size) || im.f.config.Store.Has(ref) {
		return false
	}
	return im.f.Syncer.Wants(ctx, man.Module, k)
}

// restore uses the uploaded files to replace published blobs that are missing from this node.
func (im *Importer) restore(ctx context.Context, have artifact.Manifest, o gate.Offer) error {
	if o.Mod != nil && im.Lacks(ctx, have, artifact.Mod) {
		if err := im.f.gate.Admit(ctx, have, artifact.Mod, have.Mod, bytes.NewReader(o.Mod), "import", nil); err != nil {
			return err
		}
	}
	if o.Zip != nil && im.Lacks(ctx, have, artifact.Zip) {
		return im.f.gate.Admit(ctx, have, artifact.Zip, have.Zip, o.Zip, "import", nil)
	}
	return nil
}

// checkName returns an error if the mirror does not accept this module path and version.
func (im *Importer) checkName(mv module.Version) error {
	c := &im.f.config
	if _, err := c.Guard.AudienceOf(mv.Path); err != nil || c.Resolver.IsUnlisted(mv.Path) {
		return fmt.Errorf("the module is private and not served here; give it a `match` entry under `private`: %w",
			artifact.ErrPolicy)
	}
	if inner := im.privateSuffix(mv.Path); inner != "" {
		return fmt.Errorf("the path ends in the private module %s; import the root directory of the store: %w",
			inner, artifact.ErrPolicy)
	}
	if im.f.checkRequest(mv, artifact.Zip) != nil {
		return artifact.BadRequest("no client can request this module path and version")
	}
	return nil
}

// privateSuffix returns the private module path that is a suffix of a seemingly public path, or "".
//
// Such paths arise when an operator imports the parent directory of a store. In
// athens.old/corp.example/secret, the directory athens.old looks like a host name. Looking that
// path up in the public checksum database would leak the private name.
func (im *Importer) privateSuffix(path string) string {
	entries := im.f.config.Private
	if entries.Of(path) != nil {
		return ""
	}

	for path != "" {
		_, path, _ = strings.Cut(path, "/")
		if module.CheckPath(path) == nil && entries.IsPrivate(path) {
			break
		}
	}
	return path
}

// Prepare looks up a version's checksum record in advance. This is the slow part of an import, and
// it can be done before the files are uploaded.
func (im *Importer) Prepare(ctx context.Context, mv module.Version) error {
	return im.inFlight(ctx, func(ctx context.Context) error {
		have, err := im.admit(ctx, Upload{Offer: gate.Offer{Module: mv}})
		if err == nil {
			_, err = im.f.gate.ImportRecord(ctx, have)
		}
		return err
	})
}

// Upload is a version that an operator sends.
type Upload struct {
	gate.Offer

	// Prove is set for a public version that comes with its record, so that it can be imported
	// offline. It returns that record, verified against a committed tree head.
	Prove func(context.Context) (artifact.Record, error)
}

// ImportOne takes a version through [gate.Gate.Import], and returns nil once it is committed.
func (im *Importer) ImportOne(ctx context.Context, u Upload) error {
	defer im.yield(ctx)
	return im.inFlight(ctx, func(ctx context.Context) error {
		have, err := im.begin(ctx, u)
		if err != nil {
			return err
		}
		if err := im.f.gate.Import(ctx, have, u.Offer); err != nil {
			return err
		}

		im.f.published(ctx, u.Module)
		return nil
	})
}

// begin checks that the upload is allowed, and restores any of its blobs that are missing locally.
// It returns the manifest to which the uploaded files will be added.
func (im *Importer) begin(ctx context.Context, u Upload) (artifact.Manifest, error) {
	have, err := im.admit(ctx, u)
	if err != nil {
		return have, err
	}
	if u.Prove == nil || !have.Record.IsZero() {
		return have, im.restore(ctx, have, u.Offer)
	}

	r, err := u.Prove(ctx)
	if err != nil {
		return have, err
	}
	return artifact.NewManifest(u.Module, r)
}

// admit checks that the rules allow the upload and that the disk can store it. It returns the
// version's manifest.
func (im *Importer) admit(ctx context.Context, u Upload) (artifact.Manifest, error) {
	c, mv := &im.f.config, u.Module
	switch err := cmp.Or(im.checkName(mv), c.Store.Err(), c.CheckSpace(0)); {
	case err != nil:
		return artifact.Manifest{}, err
	case u.ZipSum != "":
		return im.admitGoMod(ctx, u.Offer)
	case u.Prove != nil:
		return im.admitProven(ctx, u.Offer)
	}

	have, err := im.unlessRemoved(ctx, mv)
	if err != nil {
		return have, err
	}
	if c.Upstream == nil && have.Record.IsZero() && !im.IsPrivate(mv.Path) {
		return have, fmt.Errorf("a mirror with --offline cannot verify a new public version; "+
			"start it without that flag, or import a file from modmirror export: %w", artifact.ErrPolicy)
	}
	return have, c.Guard.MayStore(ctx, have, artifact.Zip)
}

// inFlight waits for a free import slot and calls work. It cancels the work if the caller's context
// is cancelled or the disk fails.
func (im *Importer) inFlight(caller context.Context, work func(context.Context) error) error {
	flights := im.f.config.Flights
	err := flights.Run("import", flights.ZipBudget, im.slots, func(ctx context.Context) error {
		ctx, cancel := im.f.gate.WhileWriting(ctx)
		defer cancel()
		defer context.AfterFunc(caller, cancel)()
		return work(ctx)
	})
	return importFailure(err)
}

// importFailure converts err for the import command. A full disk becomes [artifact.ErrNoSpace], and
// the result never matches "not found".
func importFailure(err error) error {
	if disk.IsFull(err) {
		return fmt.Errorf("%v: %w", err, artifact.ErrNoSpace)
	}
	return artifact.NotAbsent(err)
}

// yield briefly pauses all imports if a client request was answered recently. It pauses for longer
// while the node is busy.
func (im *Importer) yield(ctx context.Context) {
	unlock, err := im.lock.Take(ctx)
	if err != nil {
		return
	}
	defer unlock()

	for pauses := range maxImportPauses {
		n := im.f.config.Load.Answered()
		if n != im.requests {
			im.quietAt = time.Now().Add(importQuiet)
		}

		isQuiet := !time.Now().Before(im.quietAt)
		hasPausedEnough := pauses > 0 && n-im.requests < busyRequests
		if isQuiet || hasPausedEnough {
			return
		}

		im.requests = n
		if !artifact.Sleep(ctx, importPause) {
			return
		}
	}
}

// Pushed calls [resolve.Resolver.Pushed].
func (im *Importer) Pushed(ctx context.Context, root string) { im.f.config.Resolver.Pushed(ctx, root) }

// FetchTag fetches a private version from its source, ignoring any cached "not found". A push event
// spells the path like the repository name. If the go.mod capitalizes it differently, FetchTag
// retries with that spelling.
func (im *Importer) FetchTag(ctx context.Context, mv module.Version) error {
	ctx = fairshare.For(ctx, "webhook")
	err := im.fetchTag(ctx, mv)
	if !artifact.IsAbsent(err) {
		return err
	}

	latest, _, failed := im.f.config.Resolver.Latest(ctx, mv.Path, false)
	if failed != nil {
		return err
	}
	info, _ := artifact.ParseInfo(latest.Body) // the resolver has already validated the info
	if path := info.Spelling(); path != "" && names.Canonical(path) == names.Canonical(mv.Path) {
		return im.fetchTag(ctx, module.Version{Path: path, Version: mv.Version})
	}
	return err
}

func (im *Importer) fetchTag(ctx context.Context, mv module.Version) error {
	have, err := im.Stored(ctx, mv)
	if err != nil || have.IsHeld() {
		return err
	}

	im.f.config.Resolver.ForgetAbsent(flight.Key(artifact.Zip, mv))
	return im.f.Ensure(ctx, artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Zip}, "webhook")
}
