package server

import (
	"context"
	"math"
	"net/http"
	"path/filepath"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/accesslog"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/guard"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/repack"
	"modmirror/mirror/web"
	"modmirror/mirror/web/layout"
)

// openMirror opens the optional features, the parts behind the GOPROXY protocol, and its handler.
func (n *Node) openMirror() (err error) {
	if n.traffic, err = mirror.NewTraffic(n.metrics); err != nil {
		return err
	}
	if n.backup, err = openBackup(n); err != nil {
		return err
	}
	if n.ownSumDB, err = openOwnSumDB(n); err != nil {
		return err
	}
	if n.upkeep.evictor, err = newEvictor(n); err != nil {
		return err
	}
	if n.role.roleParts, err = n.role.openParts(); err != nil {
		return err
	}
	if err := n.openModules(); err != nil {
		return err
	}

	if n.mirror, err = newMirror(n); err != nil {
		return err
	}
	n.parts.onClose(func() {
		ctx, cancel := context.WithCancel(context.Background())
		// Close without waiting, because drain has already given running fetches time to finish.
		cancel()
		_ = n.mirror.Close(ctx)
	})
	if n.upkeep.eraser, err = newEraser(n); err != nil {
		return err
	}

	n.later.mirror.Store(n.mirror)
	n.membership.StopIfDiverged() // the catalog may have diverged before the mirror existed

	m, u := &n.modules, &n.upkeep
	n.parts.add(part{run: u.collector.Run}, part{run: u.syncer.Run}, part{run: u.scrubber.Run})
	n.parts.onRun(u.evictor.Run, u.eraser.Run, m.repacked.Run, m.Fetcher.CommitPending, m.hints.Run)
	m.hints.Handle(m.Prefetcher.Hinted)
	return nil
}

func newMirror(n *Node) (*mirror.Mirror, error) {
	c := mirror.Config{
		Guard:        n.modules.Guard,
		Resolver:     n.modules.Resolver,
		Fetcher:      n.modules.Fetcher,
		Filter:       n.modules.Filter,
		Prefetcher:   n.modules.Prefetcher,
		Repacked:     n.modules.repacked,
		Store:        n.storage.store,
		Traffic:      n.traffic,
		OwnSumDB:     n.role.sumDB,
		Private:      n.privateModules,
		Retry:        n.modules.Retry,
		Requests:     n.requests,
		Proxies:      n.config.Access.Proxies(),
		HotBytes:     n.config.Limits.HotBytes(),
		RequireLogin: n.config.Access.RequireLogin,
		LoginAdvice:  layout.LoginAdvice,
		QuorumLost:   n.replica.QuorumLost,
		Ledger:       n.rules.recorder,
		Requested:    n.role.requested,
		RefusalLink:  n.role.refusalLink,
		Log:          n.log,
		Metrics:      n.metrics,

		CentreRequiresLogin: n.role.requiresLogin,
	}

	if n.config.AccessLog.File != "" {
		c.Answered = accesslog.Note // adds the outcome of a request to its line
	}
	return mirror.New(c)
}

// peerService answers the requests of other nodes. It implements [cluster.Mirror].
type peerService struct {
	*fetch.Fetcher
	*transfer.Server
	mirror *mirror.Mirror
}

func (s peerService) Draining() bool { return s.mirror.Draining() }

// markRequested marks a zip as recently used, for the purpose of eviction. It is called on every
// download.
func (n *Node) markRequested(mv module.Version) {
	n.upkeep.evictor.Requested(mv)
	if n.backup.HasCache() {
		n.backup.Cache.Requested(mv)
	}
}

// onEvent adds a mirror event to the activity feed shown on the web pages. Events never name
// private modules.
func (n *Node) onEvent(e gate.Event) {
	if e.What == gate.Stored && e.Kind != artifact.Zip {
		return // one build stores hundreds of these small files
	}

	entry := web.Event{
		Label:   string(e.What),
		Module:  e.Module.Path,
		Version: e.Module.Version,
		Bytes:   e.Bytes,
		From:    e.Source,
		Reason:  e.Reason,
	}
	if e.Kind != 0 {
		entry.Kind = e.Kind.String()
	}

	switch e.What {
	case gate.Healed:
		entry.Label = "repaired"
	case gate.Refused:
		entry.State = layout.Bad
	case gate.Damaged, gate.Failed:
		entry.State = layout.Warn
	}
	n.activity.Add(entry)
}

// repackedDir is the subdirectory of the data directory that holds uncompressed copies of zips.
const repackedDir = "uncompressed"

// repackMargin is a safety margin in bytes. Uncompressed copies of zips must leave this much space
// free, in addition to the --low-disk threshold.
const repackMargin = 200 << 20

// repackSettings keeps the uncompressed zips from pushing free space below --low-disk.
func repackSettings(n *Node) repack.Settings {
	spare := func() int64 {
		s := n.disk.Status()
		if s.Total == 0 { // the size of the disk is unknown
			return math.MaxInt64
		}
		low, _ := n.config.LowDisk.Of(disk.Usage{Total: s.Total})
		// A disk stays in the "low" state until free space is 25% above the threshold.
		return int64(s.Free) - int64(low+low/4) - repackMargin
	}

	return repack.Settings{
		Dir:      filepath.Join(n.config.DataDir, repackedDir),
		Limit:    int64(n.config.UncompressedSize),
		Spare:    spare,
		Writable: n.checkWritable,
	}
}

// newRepacked returns the cache of uncompressed zips.
func newRepacked(n *Node) *repack.Cache {
	return repack.New(repack.Config{
		Settings: n.role.repacked,
		Manifest: n.modules.Resolver.Manifest,
		OpenZip:  n.modules.Fetcher.OpenZip,
		IsLocal:  func(ref artifact.Ref) bool { return n.storage.store.BlobSize(ref.Digest) > 0 },
		Log:      n.log,
		Metrics:  n.metrics,
	})
}

// refusalLink returns the URL of the page that explains why a version is refused. It uses the
// address at which the client reached the mirror.
func refusalLink(r *http.Request, mv module.Version) string {
	return layout.AddressOf(r).String() + layout.RefusedURL(mv.Path, mv.Version)
}

// countFetched counts an artifact that this node has stored from its source.
func (n *Node) countFetched(mv module.Version, size int64) {
	audience, err := n.later.modules.Guard.AudienceOf(mv.Path)
	if err != nil {
		audience = guard.Readers
	}
	n.traffic.CountFetched(audience, size)
}
