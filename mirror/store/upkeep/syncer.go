package upkeep

import (
	"context"
	"errors"
	"log/slog"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
	"modmirror/mirror/store/gate"
)

// SyncerConfig configures a [Syncer]. Fields are required unless their comment gives a default.
type SyncerConfig struct {
	Store   *store.Store
	Gate    *gate.Gate
	Catalog Catalog // may be nil if Run is never called
	// Node is this node's id. A catalog position saved by a different node is ignored.
	Node string
	// Databases identifies the checksum databases that this node uses. Catalog omits versions whose
	// record comes from any other database.
	Databases string

	// Manifest returns the manifest of mv, which lists no artifacts if mv is not in the catalog.
	Manifest func(ctx context.Context, mv module.Version) (artifact.Manifest, error)
	// Settle waits for this node's catalog to catch up with the cluster; see [Names.Settle]. If it
	// is nil, the catalog is never considered up to date.
	Settle func(ctx context.Context) error

	// Pull fetches one blob of a manifest and stores it durably. The Syncer sets no timeout. The
	// lost argument is true if the pull repairs a blob that was stored before.
	Pull func(ctx context.Context, man artifact.Manifest, k artifact.Kind, lost bool) error
	// PullZips fetches and stores a batch of zips, and returns one error per zip. The error is
	// [errors.ErrUnsupported] if bulk pulls are currently unavailable. If PullZips is nil, zips are
	// pulled individually.
	PullZips func(ctx context.Context, mans []artifact.Manifest) []error
	// Read is called with the module version of each catalog change that the Syncer processes.
	Read func(ctx context.Context, mv module.Version)

	// Placement returns the blobs that this node must store now. If it is nil, the node stores all.
	Placement func(ctx context.Context) (Placement, error)
	// Origin identifies the storage that holds the zips this node does not keep; see [OriginOf]. It
	// is required if Placement is set.
	Origin string

	Scrub    ScrubberConfig // set only Every, Limit, Checks and Busy; NewSyncer sets the rest
	Reporter *gate.Reporter
	Log      *slog.Logger
	Metrics  prometheus.Registerer // may be nil
}

// Syncer pulls missing blobs and repairs damaged ones. It is safe for concurrent use.
type Syncer struct {
	config   SyncerConfig
	log      *slog.Logger
	puller   puller
	losses   *losses
	scrub    *Scrubber
	unproven *Unproven
}

// NewSyncer returns a Syncer. It starts no goroutines.
func NewSyncer(c SyncerConfig) (*Syncer, error) {
	sy := &Syncer{config: c, log: c.Log, losses: newLosses(), unproven: &Unproven{config: c}}
	sy.puller.syncer = sy
	sy.puller.repairs = make(chan *missingBlob)

	s := c.Scrub
	s.Store = c.Store
	s.Changes = c.Catalog
	s.Node = c.Node
	s.Log = c.Log
	s.Metrics = c.Metrics
	s.CheckChange = sy.checkChange
	s.Quarantine = sy.condemnScrubbed

	var err error
	if sy.scrub, err = NewScrubber(s); err != nil {
		return nil, err
	}

	return sy, sy.losses.metrics().Register(c.Metrics)
}

// Run pulls and repairs blobs until ctx is done. Call it once.
func (sy *Syncer) Run(ctx context.Context) error {
	if sy.config.Catalog == nil {
		return errors.New("pull missing blobs: there is no catalog")
	}

	p := &sy.puller
	p.results = make(chan pullResult, Pulls+bulkPulls)
	p.loadCursor()
	// Save the puller's cursor immediately, because it also records where the zips that this node
	// does not keep are stored (SyncerConfig.Origin). If that location has changed, the change must
	// be on disk before the node relies on it to skip or evict a zip.
	p.saveCursor()
	sy.resumeRepairs()

	var others sync.WaitGroup
	others.Go(func() { sy.locate(ctx) })
	// Checking the files in unproven/ may take minutes, and must not hold up the puller.
	others.Go(func() { sy.unproven.Run(ctx) })
	others.Go(func() { sy.spotCheck(ctx) })
	p.run(ctx)
	others.Wait()
	return nil
}

// Progress returns the puller's progress. It is zero before Run has loaded the saved catalog
// position.
func (sy *Syncer) Progress() Progress {
	sy.puller.mu.Lock()
	defer sy.puller.mu.Unlock()
	return sy.puller.progress
}

// Scrubber returns the Syncer's Scrubber, which the caller must run.
func (sy *Syncer) Scrubber() *Scrubber { return sy.scrub }

// ScrubReport combines the state of the scrub and of the repairs.
type ScrubReport struct {
	ScrubStatus
	Health Health `json:"health"`
}

// Report returns the current ScrubReport.
func (sy *Syncer) Report() ScrubReport {
	return ScrubReport{ScrubStatus: sy.scrub.Status(), Health: sy.Health()}
}

// KeepsAll reports whether this node stores every zip; see [SyncerConfig.Placement].
func (sy *Syncer) KeepsAll() bool { return sy.config.Placement == nil }

// IsMissing reports whether a blob waits for a pull or a repair.
func (sy *Syncer) IsMissing(d artifact.Digest) bool { return sy.puller.isMissing(d) }
