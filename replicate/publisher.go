package replicate

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
	"modmirror/replicate/catalog"
)

// Publisher reads and commits module versions and their listings.
type Publisher struct {
	Reader
	proposer     *Proposer
	registration *Registration
	retention    Retention
	histories    *Histories
	guard        *diskGuard
	log          *slog.Logger
}

// ProposeManifest adds the publication's artifacts to the manifest of its version, and returns the
// committed manifest. The first publication of an artifact wins, so the caller must serve the
// artifacts that the returned manifest lists. The blobs must already be durable.
//
// The error matches:
//
//   - [artifact.ErrConflict] if different content is committed. The committed manifest is
//     returned, and the rejected manifest is kept as evidence.
//   - [artifact.ErrVerification] if the proof in p is invalid.
//   - [artifact.ErrStale] if p.Head does not build on the newest committed tree head.
//   - [artifact.ErrUnavailable] if Raft cannot commit p now, or a fork has frozen p's checksum
//     database. [artifact.ErrNoQuorum] and [ErrTooFewAcks] are special cases.
func (m Publisher) ProposeManifest(ctx context.Context, p artifact.Publication) (artifact.Manifest, error) {
	return m.publish(ctx, p, m.proposer.propose)
}

// ProposeManifestVia is like [Publisher.ProposeManifest], but makes a single attempt, and leaves the request to the
// caller. forward must pass body to [Proposer.Accept] on the leader, and return the response. If it
// fails or reaches another node, the error matches [artifact.ErrUnavailable].
func (m Publisher) ProposeManifestVia(ctx context.Context, p artifact.Publication,
	forward func(ctx context.Context, body []byte) ([]byte, error)) (artifact.Manifest, error) {
	return m.publish(ctx, p, func(ctx context.Context, c catalog.Command, acks ...artifact.Ack) (catalog.Result, error) {
		return m.proposer.proposeVia(ctx, c, acks, forward)
	})
}

func (m Publisher) publish(ctx context.Context, p artifact.Publication,
	propose func(context.Context, catalog.Command, ...artifact.Ack) (catalog.Result, error)) (artifact.Manifest, error) {
	committed, known, err := m.db.Knows(ctx, p)
	if err != nil {
		return artifact.Manifest{}, err
	}
	if known {
		return committed, m.repairInline(ctx, committed, p)
	}

	if err := m.histories.checkPinned(p.Manifest); err != nil && committed.Module.Path == "" {
		return artifact.Manifest{}, err
	}

	if len(catalog.BlobRefs(p.Manifest)) > 0 {
		m.registration.awaitBriefly(ctx)
	}
	c, acks, err := m.command(ctx, p)
	if err != nil {
		return artifact.Manifest{}, err
	}

	isApplied := func() bool {
		committed, known, _ = m.db.Knows(ctx, p)
		return known
	}
	var r catalog.Result
	err = m.proposer.untilApplied(ctx, isApplied, func(ctx context.Context) (err error) {
		r, err = propose(ctx, c, acks...)
		return err
	})

	if known {
		return committed, nil
	}
	return r.Manifest, err
}

// command builds the command for a publication, and returns it with the acks that are still valid.
// If the zip was evicted earlier, acks from before the eviction are discarded, because those nodes
// may have deleted the zip since. This node's own ack is always valid, because a blob is protected
// from deletion while it is being published.
func (m Publisher) command(ctx context.Context, p artifact.Publication) (catalog.Command, []artifact.Ack, error) {
	var drop int64 // identifies the last eviction of the zip; 0 if there was none
	if !p.Manifest.Zip.IsZero() {
		var err error
		if drop, err = m.retention.Reclaim(ctx, p.Manifest.Module); err != nil {
			return nil, nil, err
		}
	}
	if drop == 0 {
		return catalog.NewPublishCommand(p), m.proposer.acks.withOwnAcks(p), nil
	}

	outdated := func(a artifact.Ack) bool { return a.Ref == p.Manifest.Zip && a.Drop != drop }
	p.Acks = slices.DeleteFunc(slices.Clone(p.Acks), outdated)
	return catalog.RepublishCommand{Publication: p, Drop: drop}, m.proposer.acks.withOwnAcks(p), nil
}

// PublishListing updates a module's version list, its @latest, or both. Each is replaced only if
// its timestamp is set in the listing. Nothing is written if only a timestamp would change. The
// error matches [artifact.ErrMalformed] or [artifact.ErrUnavailable].
func (m Publisher) PublishListing(ctx context.Context, l artifact.Listing) error {
	if known, err := m.db.KnowsListing(ctx, l); err != nil || known {
		return err
	}

	return m.proposer.commitUntil(ctx, catalog.ListingCommand{Listing: l}, func() bool {
		known, err := m.db.KnowsListing(ctx, l)
		return known && err == nil
	})
}

// PublishResponses stores the last responses of sources.
func (m Publisher) PublishResponses(ctx context.Context, responses []artifact.Response) error {
	for chunk := range slices.Chunk(responses, catalog.MaxResponses) {
		if err := m.proposer.commit(ctx, catalog.ResponsesCommand{Responses: chunk}); err != nil {
			return err
		}
	}
	return nil
}

// PublishFacts changes the facts of modules. It commits nothing for news that the catalog knows.
func (m Publisher) PublishFacts(ctx context.Context, news ...modfacts.News) error {
	commands, level, err := m.db.FactsCommands(ctx, news, time.Now())
	if err != nil {
		return err
	}
	if len(commands) == 0 {
		return nil
	}

	for _, c := range commands {
		if err := m.proposer.commit(ctx, c); err != nil {
			return err
		}
	}

	// Each feature level has its own commands, and the level may have risen before they were applied.
	var hasRisen bool
	if err := m.db.Read(ctx, func(tx catalog.Tx) error { hasRisen = tx.Level() > level; return nil }); err != nil {
		return err
	}
	if hasRisen {
		return m.PublishFacts(ctx, news...)
	}
	return nil
}

// repairInline uses a publication to repair a .info or go.mod whose inline copy in the catalog is
// missing or damaged. This needs no log entry, because the committed digest already determines the
// content.
func (m Publisher) repairInline(ctx context.Context, committed artifact.Manifest, p artifact.Publication) error {
	if err := m.repairFile(ctx, committed, artifact.Info, p.Info); err != nil {
		return err
	}
	return m.repairFile(ctx, committed, artifact.Mod, p.Mod)
}

// repairFile repairs the catalog's copy of a .info or go.mod file if it is missing or damaged. It
// does nothing unless data matches the committed digest.
func (m Publisher) repairFile(ctx context.Context, committed artifact.Manifest, kind artifact.Kind, data []byte) error {
	ref := committed.Ref(kind)
	if data == nil || artifact.RefOf(data) != ref || ref.Size > artifact.MaxInline {
		return nil
	}

	_, err := m.Inline(ctx, ref.Digest)
	lost := errors.Is(err, artifact.ErrDamaged) || errors.Is(err, fs.ErrNotExist)
	if !lost {
		return err
	}

	err = m.guard.Write("repair inline bytes", func() error {
		return m.db.Update(func(s catalog.Tx) error { return s.HealInline(ref.Digest, committed.Module, data) })
	})
	if err != nil {
		return err
	}

	m.log.Warn("repaired bytes that the disk had lost",
		"module", committed.Module.Path, "version", committed.Module.Version, "kind", kind)
	return nil
}
