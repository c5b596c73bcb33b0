package fetch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
	"modmirror/mirror/guard"
	"modmirror/mirror/store/gate"
)

// MaxImports is how many versions a node imports at a time.
const MaxImports = 64

// Importing a version uses CPU time, which delays client requests on a busy node. While clients are
// active, versions therefore take turns, on a quarter of the CPU cores.
const (
	importQuiet = 2 * time.Second // idle time after which imports run at full speed
	// maxImportTurn keeps a version that waits for the network from holding up the others.
	maxImportTurn = 50 * time.Millisecond
)

// Importer stores versions that no client has requested, such as versions copied from another
// module store and newly pushed git tags.
type Importer struct {
	fetcher  *Fetcher
	answered func() uint64
	slots    task.Semaphore
	turns    task.Semaphore // limits concurrent imports while clients are active

	mu sync.Mutex // guards the fields below
	// requests is the number of client requests that had been answered at the last check.
	requests uint64
	// quietAt is when imports may return to full speed. New client requests postpone it.
	quietAt time.Time
}

// NewImporter returns an Importer that verifies and stores versions through f. It slows down while
// answered, the number of completed client requests, is rising. It then verifies one version at a
// time for every four CPU cores, and at least one.
func NewImporter(f *Fetcher, answered func() uint64) *Importer {
	return &Importer{
		fetcher:  f,
		answered: answered,
		slots:    make(task.Semaphore, MaxImports),
		turns:    make(task.Semaphore, max(1, runtime.GOMAXPROCS(0)/4)),
	}
}

// IsServed reports whether the mirror serves a module as private. The checksums of such a module
// are recorded by the cluster itself, and not by a public checksum database.
func (im *Importer) IsServed(modulePath string) bool {
	return im.fetcher.config.Private.IsServed(modulePath)
}

// Stored returns the manifest of mv without asking another host, or an error if the mirror must
// not store mv.
func (im *Importer) Stored(ctx context.Context, mv module.Version) (man artifact.Manifest, _ error) {
	if err := im.checkName(mv); err != nil {
		return man, err
	}
	return im.manifestUnlessRemoved(ctx, mv)
}

// manifestUnlessRemoved returns the manifest of mv, or an error if an operator has removed the
// version.
func (im *Importer) manifestUnlessRemoved(ctx context.Context, mv module.Version) (man artifact.Manifest, _ error) {
	const lookUpCommits = false
	if err := im.fetcher.config.Guard.CheckRemoved(ctx, mv, lookUpCommits); err != nil {
		return man, err
	}
	return im.fetcher.catalog.Manifest(ctx, mv)
}

// Lacks reports whether an artifact is a published blob that this node should have but does not.
// Importing the version restores such a blob.
func (im *Importer) Lacks(ctx context.Context, man artifact.Manifest, k artifact.Kind) bool {
	ref := man.Ref(k)
	if ref.IsZero() || !k.IsBlob(ref.Size) || im.fetcher.config.Store.Has(ref) {
		return false
	}
	return im.fetcher.config.Syncer.Wants(ctx, man.Module, k)
}

// restore uses the uploaded files to replace published blobs that are missing from this node.
func (im *Importer) restore(ctx context.Context, current artifact.Manifest, o gate.Offer) error {
	if o.Mod != nil && im.Lacks(ctx, current, artifact.Mod) {
		goMod := bytes.NewReader(o.Mod)
		if err := im.fetcher.gate.Admit(ctx, current, artifact.Mod, current.Mod,
			gate.Delivery{Body: goMod, Source: "import"}); err != nil {
			return err
		}
	}
	if o.Zip == nil || !im.Lacks(ctx, current, artifact.Zip) {
		return nil
	}

	err := im.fetcher.gate.RestoreZip(ctx, current, o)
	if repacked, ok := errors.AsType[*gate.RepackedError](err); ok {
		_, err = im.fetcher.replaceLostZip(ctx, current, repacked)
	}
	return err
}

// checkName returns an error if the mirror does not accept this module path and version.
func (im *Importer) checkName(mv module.Version) error {
	c := &im.fetcher.config
	if err := c.Private.Of(mv.Path).CheckHost(mv.Path); err != nil {
		return err
	}
	if _, err := c.Guard.AudienceOf(mv.Path); err != nil || c.Resolver.IsUnlisted(mv.Path) {
		return fmt.Errorf("the module is private and not served here; give it a `match` entry under `private`: %w",
			artifact.ErrPolicy)
	}
	if inner := im.privateSuffix(mv.Path); inner != "" {
		return fmt.Errorf("the path ends in the private module %s; import the root directory of the store: %w",
			inner, artifact.ErrPolicy)
	}
	if im.fetcher.checkRequest(mv, artifact.Zip) != nil {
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
	entries := im.fetcher.config.Private
	if entries.Of(path) != nil {
		return ""
	}

	for path != "" {
		_, path, _ = strings.Cut(path, "/")
		if module.CheckPath(path) == nil && entries.IsConfigured(path) {
			break
		}
	}
	return path
}

// Prepare looks up a version's checksum record in advance. This is the slow part of an import, and
// it can be done before the files are uploaded.
func (im *Importer) Prepare(ctx context.Context, mv module.Version) error {
	return im.runInSlot(ctx, func(ctx context.Context) error {
		current, err := im.checkUpload(ctx, Upload{Offer: gate.Offer{Module: mv}})
		if err == nil {
			_, err = im.fetcher.gate.ImportRecord(ctx, current)
		}
		return err
	})
}

// Upload is a version that an operator has submitted for import.
type Upload struct {
	gate.Offer

	// Prove is set for a public version that comes with its record, so that it can be imported
	// offline. It returns that record, verified against a committed tree head.
	Prove func(context.Context) (artifact.Record, error)
}

// ImportOne verifies and stores an uploaded version. It returns nil once the version is committed.
func (im *Importer) ImportOne(ctx context.Context, u Upload) error {
	return im.importBatch(ctx, ctx, []Upload{u}, 1)[0] // no other version waits for it, so it needs no batchTime
}

// begin checks that the upload is allowed, and restores any of its blobs that are missing locally.
// It returns the manifest to which the uploaded files will be added.
func (im *Importer) begin(ctx context.Context, u Upload) (artifact.Manifest, error) {
	current, err := im.checkUpload(ctx, u)
	if err != nil {
		return current, err
	}

	// An upload from a bundle brings its own proof, which is needed only for a new version.
	needsProof := u.Prove != nil && current.Record.IsZero()
	if !needsProof {
		return current, im.restore(ctx, current, u.Offer)
	}

	r, err := u.Prove(ctx)
	if err != nil {
		return current, err
	}
	return artifact.NewManifest(u.Module, r)
}

// checkUpload checks that the rules allow the upload and that the disk can store it. It returns the
// version's manifest.
func (im *Importer) checkUpload(ctx context.Context, u Upload) (artifact.Manifest, error) {
	c := &im.fetcher.config
	mv := u.Module
	if err := im.checkName(mv); err != nil {
		return artifact.Manifest{}, err
	}
	if err := im.fetcher.checkWritable(); err != nil {
		return artifact.Manifest{}, err
	}

	switch {
	case u.ZipSum != "": // a private version that comes without its zip
		return im.checkGoModUpload(ctx, u.Offer)
	case u.Prove != nil:
		return im.checkProvenUpload(ctx, u.Offer)
	}

	current, err := im.manifestUnlessRemoved(ctx, mv)
	if err != nil {
		return current, err
	}
	if err := im.checkVerifiable(current); err != nil {
		return current, err
	}
	// An uploaded module has no source that knows more commits than the catalog. Asking for one
	// fails while the bucket of a restored cluster has the very upload that is being imported.
	if c.Resolver.Source(mv.Path).IsCatalog {
		return current, nil
	}
	return current, c.Guard.MayStore(ctx, current, artifact.Zip)
}

// checkVerifiable returns an error if the version needs a record that this mirror cannot look up.
func (im *Importer) checkVerifiable(current artifact.Manifest) error {
	if im.fetcher.config.Resolver.IsOffline() && current.Record.IsZero() && !im.IsServed(current.Module.Path) {
		return fmt.Errorf("a mirror with --offline cannot verify a new public version; "+
			"start it without that flag, or import a file from modmirror export: %w", artifact.ErrPolicy)
	}
	return nil
}

// CheckPublic returns the refusal that the import of a public version would get, as far as this
// node knows without contacting another host. The manifest comes from [Importer.Stored]. If a
// cooldown may apply, the error is [guard.ErrAgeUnknown].
func (im *Importer) CheckPublic(ctx context.Context, current artifact.Manifest) error {
	if err := im.checkVerifiable(current); err != nil {
		return err
	}
	if !current.Zip.IsZero() {
		return nil // the policy applies only to new zips
	}

	mv := current.Module
	return im.fetcher.config.Guard.Check(ctx, mv.Path, guard.Alias{}, guard.Question{Version: mv.Version, Zip: true})
}

// runInSlot waits for a free import slot and calls work. It cancels the work if the caller's
// context is cancelled or the disk fails.
func (im *Importer) runInSlot(callerCtx context.Context, work func(context.Context) error) error {
	flights := im.fetcher.config.Flights
	err := flights.Run("import", flights.ZipBudget, im.slots, func(ctx context.Context) error {
		ctx, cancel := im.fetcher.gate.WhileWriting(ctx)
		defer cancel()
		defer context.AfterFunc(callerCtx, cancel)()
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

// yieldToClients waits for a turn if clients are active. The caller must call endTurn after its work.
func (im *Importer) yieldToClients(ctx context.Context) (endTurn func()) {
	if !im.clientsAreActive() {
		return func() {}
	}
	release, err := im.turns.Take(ctx)
	if err != nil {
		return func() {}
	}

	timeout := time.AfterFunc(maxImportTurn, release)
	return func() {
		if timeout.Stop() {
			release()
		}
	}
}

// clientsAreActive reports whether a request was answered in about the last importQuiet.
func (im *Importer) clientsAreActive() bool {
	im.mu.Lock()
	defer im.mu.Unlock()

	if n := im.answered(); n != im.requests {
		im.requests = n
		im.quietAt = time.Now().Add(importQuiet)
	}
	return time.Now().Before(im.quietAt)
}
