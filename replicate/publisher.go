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

// Publish adds the parts of p to the manifest of its version, and returns the committed manifest.
// The first publication of a part wins, so the caller must serve the returned parts. The blobs
// must already be durable.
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

// command returns the command that publishes p, and its valid acks. An ack from before a drop is
// invalid, because its node may have erased the zip since. This node still has the zip, because a
// publisher keeps its blobs reserved.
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

// PublishListing updates the version list of a module, its @latest, or both: each is replaced if l
// has a time for it. Nothing is written if only a time would change. The error matches
// [artifact.ErrMalformed] or [artifact.ErrUnavailable].
func (m Publisher) PublishListing(ctx context.Context, l artifact.Listing) error {
	if known, err := m.db.KnowsListing(ctx, l); err != nil || known {
		return err
	}
	return m.proposer.commit(ctx, catalog.ListingCommand{Listing: l})
}

// heal repairs lost inline bytes of a committed manifest with those of p. This needs no log
// entry, because a digest has the same bytes on all nodes.
func (m Publisher) heal(ctx context.Context, have artifact.Manifest, p artifact.Publication) error {
	if err := m.healPart(ctx, have, artifact.Info, p.Info); err != nil {
		return err
	}
	return m.healPart(ctx, have, artifact.Mod, p.Mod)
}

// healPart stores data if it is the committed content of one part, and the catalog has lost it.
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
