package replicate

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// Publisher reads and commits module versions and their listings.
type Publisher struct {
	Reader
	proposer     *Proposer
	registration *Registration
	retention    Retention
	guard        *diskGuard
	log          *slog.Logger
}

// Publish adds the publication's artifacts to the manifest of its version, and returns the
// committed manifest. The first publication of an artifact wins, so the caller must serve the
// artifacts that the returned manifest lists. The blobs must already be durable.
//
// The error matches:
//
//   - [artifact.ErrConflict] if different content is committed. The committed manifest is
//     returned, and both are kept as evidence.
//   - [artifact.ErrRefused] if the proof in p is invalid.
//   - [artifact.ErrUnavailable] if the log cannot accept p now, or a fork has frozen its checksum
//     database. [artifact.ErrNoQuorum] and [ErrTooFewAcks] are special cases.
func (m Publisher) Publish(ctx context.Context, p artifact.Publication) (artifact.Manifest, error) {
	have, known, err := m.db.Knows(ctx, p)
	if err != nil {
		return artifact.Manifest{}, err
	}
	if known {
		return have, m.heal(ctx, have, p)
	}

	if len(blobs(p.Manifest)) > 0 {
		m.registration.awaitBriefly(ctx)
	}
	c, acks, err := m.command(ctx, p)
	if err != nil {
		return artifact.Manifest{}, err
	}

	r, err := m.proposer.propose(ctx, c, acks...)
	return r.Manifest, err
}

// command builds the command for a publication, and returns it with the acks that are still valid.
// If the zip was evicted earlier, acks from before the eviction are discarded, because those nodes
// may have deleted the zip since. This node's own ack is always valid, because a blob is protected
// from deletion while it is being published.
func (m Publisher) command(ctx context.Context, p artifact.Publication) (catalog.Command, []artifact.Ack, error) {
	var drop int64
	if !p.Manifest.Zip.IsZero() {
		var err error
		if drop, err = m.retention.Reclaim(ctx, p.Manifest.Module); err != nil {
			return nil, nil, err
		}
	}
	if drop == 0 {
		return catalog.Publishing(p), m.proposer.acks.withOwn(p), nil
	}

	outdated := func(a artifact.Ack) bool { return a.Ref == p.Manifest.Zip && a.Drop != drop }
	p.Acks = slices.DeleteFunc(slices.Clone(p.Acks), outdated)
	return catalog.RepublishCommand{Publication: p, Drop: drop}, m.proposer.acks.withOwn(p), nil
}

// PublishListing updates a module's version list, its @latest, or both. Each is replaced only if
// its timestamp is set in the listing. Nothing is written if only a timestamp would change. The
// error matches [artifact.ErrMalformed] or [artifact.ErrUnavailable].
func (m Publisher) PublishListing(ctx context.Context, l artifact.Listing) error {
	if known, err := m.db.KnowsListing(ctx, l); err != nil || known {
		return err
	}
	return m.proposer.commit(ctx, catalog.ListingCommand{Listing: l})
}

// heal uses a publication to repair a .info or go.mod whose inline copy in the catalog is missing
// or damaged. This needs no log entry, because the committed digest already determines the content.
func (m Publisher) heal(ctx context.Context, have artifact.Manifest, p artifact.Publication) error {
	if err := m.healPart(ctx, have, artifact.Info, p.Info); err != nil {
		return err
	}
	return m.healPart(ctx, have, artifact.Mod, p.Mod)
}

// healPart repairs the catalog's copy of a .info or go.mod file if it is missing or damaged. It
// does nothing unless data matches the committed digest.
func (m Publisher) healPart(ctx context.Context, have artifact.Manifest, kind artifact.Kind, data []byte) error {
	ref := have.Ref(kind)
	if data == nil || artifact.RefOf(data) != ref || ref.Size > artifact.MaxInline {
		return nil
	}

	_, err := m.Inline(ctx, ref.Digest)
	lost := errors.Is(err, artifact.ErrDamaged) || errors.Is(err, fs.ErrNotExist)
	if !lost {
		return err
	}

	err = m.guard.write("repair inline bytes", func() error {
		return m.db.Update(func(s catalog.Tx) error { return s.HealInline(ref.Digest, have.Module, data) })
	})
	if err != nil {
		return err
	}

	m.log.Warn("repaired bytes that the disk had lost",
		"module", have.Module.Path, "version", have.Module.Version, "kind", kind)
	return nil
}
