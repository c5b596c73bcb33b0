// Package fetchtest builds a fetcher and the parts around it for tests, without an HTTP handler or
// a Raft node. It calls [wiring.Build] as package server does, and has fakes of the catalog, the
// checksum database and the upstream list.
package fetchtest

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/offer"
	"modmirror/mirror/fetch/prefetch"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/guard/shadow"
	"modmirror/mirror/store"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/upkeep"
	"modmirror/mirror/wiring"
)

// Index is the part of the catalog that every test needs. [MemIndex] implements it.
type Index interface {
	resolve.Index
	PublicVersions(ctx context.Context, path string) (all map[string]artifact.Ownership, err error)
}

// Config has the settings that tests vary. The Config of each part explains them. Index and Store
// are required.
type Config struct {
	flight.Limits
	resolve.Settings

	Index     Index
	Changes   upkeep.Catalog
	Store     *store.Store
	Upstream  fetch.Upstream
	Checksums gate.Checksums
	Peers     wiring.Peers
	Proofs    gate.Prover
	Bucket    *transfer.Bucket
	Signer    offer.Signer

	Private  *private.List
	Access   guard.Access
	Removals guard.Removals
	Blocks   guard.Blocks
	Policy   *policy.Enforcer

	Retry        retry.Loop
	Brake        *retry.Brake
	Garbage      upkeep.CollectorConfig
	PullLimit    int64
	AcquireLimit int64
	PassThrough  bool
	NoLookAhead  bool
	Direct       bool
	InCluster    bool // the mirror has other nodes, although Peers may be nil

	Health      func(path string, waited time.Duration) retry.Health
	AsyncCommit func(module.Version) bool
	CheckSpace  func(need int64) error
	Starved     func() error
	Frozen      func(context.Context) error
	Busy        func() bool
	OnEvent     func(gate.Event)
	Step        func(step string)
	Log         *slog.Logger
	Metrics     prometheus.Registerer
}

func (c *Config) setDefaults() {
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	c.Brake = cmp.Or(c.Brake, new(retry.Brake))
	if c.Health == nil {
		c.Health = func(string, time.Duration) retry.Health { return retry.Health{} }
	}
	if c.CheckSpace == nil {
		c.CheckSpace = func(int64) error { return nil }
	}
	if c.Starved == nil {
		c.Starved = func() error { return nil }
	}
	if c.Busy == nil {
		c.Busy = func() bool { return false }
	}
	if c.Garbage.DiskLow == nil {
		c.Garbage.DiskLow = func() bool { return false }
	}
	if c.Frozen == nil {
		c.Frozen = func(context.Context) error { return nil }
	}
}

// Parts are the connected parts. No background work is running.
type Parts struct {
	*wiring.Parts
	Config Config // with its defaults
}

// Build builds the parts. The caller must close the Fetcher.
func Build(c Config) (*Parts, error) {
	c.setDefaults()
	isPrivate := func(path string) bool { return c.Private.Classify(path, c.Index).IsPrivate() }

	p, err := wiring.Build(wiring.Config{
		Index: c.Index, Changes: c.Changes, Store: c.Store, Upstream: c.Upstream, Checksums: c.Checksums,
		Peers: c.Peers, Private: c.Private, OwnSumDB: c.Signer, Limits: c.Limits, Retry: c.Retry,
		Busy: c.Busy, Log: c.Log, Metrics: c.Metrics,
		QuorumLost: func() time.Time { return time.Time{} },
		Events:     &gate.Reporter{Log: c.Log, OnEvent: c.OnEvent, Private: isPrivate},

		Resolver: resolve.Config{
			Settings: c.Settings, Health: c.Health, Direct: c.Direct, TakesUploads: c.Private.IsFromUploads,
			Sync:        func(context.Context) error { return c.Starved() },
			CheckAbsent: func(module.Version) error { return nil },

			HasOtherNodes: func() bool { return c.InCluster },
		},
		Licences: guard.LicencesConfig{Catalog: noLicences{}, Policy: c.Policy, IsPrivate: isPrivate},
		Guard: guard.Config{
			Access: c.Access, Removals: c.Removals, Blocks: c.Blocks, Policy: c.Policy,
			Shadowed: shadow.NewFinder(shadowCatalog{index: c.Index}, c.Private),
		},
		Collector: c.Garbage,
		Gate: gate.Config{
			Prover: c.Proofs, CheckSpace: c.CheckSpace, Step: c.Step, Companions: !c.NoLookAhead, Brake: c.Brake,
		},
		Puller: transfer.Config{Bucket: c.Bucket, Limit: c.PullLimit, Step: c.Step},
		Fetcher: fetch.Config{
			AcquireLimit: c.AcquireLimit, PassThrough: c.PassThrough, AsyncCommit: c.AsyncCommit,
			Starved: c.Starved, Frozen: c.Frozen, Brake: c.Brake,
			// The fake catalogs cannot drop a zip, so a repacked one stays uncommitted.
			DropLost: func(context.Context, module.Version, artifact.Ref) error { return artifact.ErrNoQuorum },
		},
		Prefetcher: prefetch.Config{Off: c.NoLookAhead},
	})
	return &Parts{p, c}, err
}

// noLicences records no licences, so the guard reads them from the zips. It has only the methods
// that requests call.
type noLicences struct{ guard.LicenceCatalog }

func (noLicences) ModuleEpoch(string) uint64 { return 0 }

func (noLicences) Licences(context.Context, string) (map[string]artifact.Licence, error) {
	return nil, nil
}

// shadowCatalog has only the method that requests call.
type shadowCatalog struct {
	shadow.Catalog
	index Index
}

func (c shadowCatalog) PublicVersions(ctx context.Context, path string) (map[string]artifact.Ownership, error) {
	return c.index.PublicVersions(ctx, path)
}
