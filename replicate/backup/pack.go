package backup

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"slices"

	"modmirror/mirror/artifact"
)

// An encrypted backup directory stores blobs and tiles in packs: encrypted tar files that each
// cover a range of the catalog's changes. For example, if the first backup packed changes 0 to 499,
// the next one starts a new pack at 500.
//
// The backup command has only the public key, so it cannot read existing packs. It relies on the
// unencrypted index to know what they cover, and rebuilds a damaged pack from the mirror.

// addPacks writes new packs until all of the catalog's blobs and tiles are backed up. It saves
// the index after each pack, so that an interrupted backup can resume.
func (m *maker) addPacks(ctx context.Context, s *encryptedDir, work string, c *checkedCatalog) error {
	for {
		var from int64
		var prevTreeSizes map[string]int64
		if n := len(s.index.Packs); n > 0 {
			from, prevTreeSizes = s.index.Packs[n-1].Through, s.index.Packs[n-1].Trees
		}
		grown := func(db Database) bool { return db.Size > prevTreeSizes[db.Name] }
		if from == c.manifest.Point.Seq && !slices.ContainsFunc(c.manifest.Databases, grown) {
			return nil
		}

		p, err := m.makePack(ctx, s, work, c, from, c.manifest.Point.Seq, prevTreeSizes)
		if err != nil {
			return err
		}

		s.index.Packs = append(s.index.Packs, p)
		s.index.Point = c.manifest.Point
		if err := s.save(ctx); err != nil {
			return err
		}
	}
}

// repairPacks rebuilds any missing or damaged packs. It must run after addPacks: a rebuilt pack
// omits versions that have changed since the original was written, so older backups rely on finding
// those versions in a newer pack.
func (m *maker) repairPacks(ctx context.Context, s *encryptedDir, work string, c *checkedCatalog) error {
	// prevTreeSizes holds the size of each checksum database when the previous pack was written.
	var prevTreeSizes map[string]int64
	for i, p := range s.index.Packs {
		damage, err := m.checkFile(ctx, s, p.file(), p.File)
		if err != nil {
			return err
		}
		// An archived pack stays, because it may have zips that the mirror no longer has.
		if m.skipIfArchived(p.file(), damage) != nil {
			m.reportDamage("%s was missing or damaged in the backup, and is replaced: %v", p.file(), damage)
			if err := m.warnOfDrops(ctx, s, c, p); err != nil {
				return err
			}

			rebuilt, err := m.makePack(ctx, s, work, c, p.From, p.Through, prevTreeSizes)
			if err != nil {
				return err
			}
			// Keep the original tree sizes, because they determined which tiles went into the next
			// pack.
			rebuilt.Trees = p.Trees
			s.index.Packs[i] = rebuilt
			s.index.Point = c.manifest.Point
			if err := s.saveAndSweep(ctx); err != nil {
				return err
			}
		}
		prevTreeSizes = p.Trees
	}
	return nil
}

// makePack writes a pack: an encrypted tar file with the blobs and tiles for the catalog changes
// with seq in [from, through). It stops early if the pack is full. prevTreeSizes gives the size of
// each checksum database when the previous pack was written.
func (m *maker) makePack(ctx context.Context, s *encryptedDir, work string, c *checkedCatalog,
	from, through int64, prevTreeSizes map[string]int64) (p pack, err error) {
	p = pack{From: from, Through: through, Trees: map[string]int64{}}
	for _, db := range c.manifest.Databases {
		p.Trees[db.Name] = db.Size
	}

	blobs, err := newBlobList(work)
	if err != nil {
		return p, err
	}
	defer blobs.Close() // on failure, the file is removed with the work directory
	records, err := c.selectForPack(ctx, &p, blobs)
	if err != nil {
		return p, err
	}

	// Add a random suffix, because two packs can have the same range: a pack may contain only new
	// tiles, or replace a damaged one.
	p.Name = fmt.Sprintf("%012d-%012d-%s", p.From, p.Through, rand.Text())
	dir, err := os.MkdirTemp(work, "pack-")
	if err != nil {
		return p, err
	}
	defer os.RemoveAll(dir)

	filterFor := func(database string) recordFilter {
		edge := partialTiles{size: prevTreeSizes[database]}
		return func(r artifact.Record) bool { return edge.selectRecord(r.ID) || records[database][r.ID] }
	}
	if err := m.collectSelectedTiles(ctx, dir, c, filterFor); err != nil {
		return p, err
	}

	p.File, err = s.createTar(ctx, p.file(), c.manifest, func(t tarWriter) error {
		if err := m.tarBlobs(ctx, t, dir, blobs); err != nil {
			return err
		}
		return t.addTiles(ctx, dir, c.manifest.Databases)
	})
	return p, err
}

// selectForPack adds the blobs in p's range to the list, and returns the IDs of the records in that
// range, by checksum database. It lowers p.Through if the blobs reach packSize.
func (c *checkedCatalog) selectForPack(ctx context.Context, p *pack,
	blobs *blobList) (map[string]map[int64]bool, error) {
	records := map[string]map[int64]bool{}
	counted := make([]bool, c.blobs.indexLimit()) // so that shared blobs are counted once
	var size int64
	for change, err := range c.Changes(ctx, p.From) {
		if err != nil {
			return nil, err
		}
		if change.Seq >= p.Through {
			break
		}

		if err := blobs.add(change.Manifest); err != nil {
			return nil, err
		}
		for _, use := range blobsOf(change.Manifest) {
			b, err := c.blobs.lookup(use)
			if err != nil {
				return nil, err
			}
			if !counted[b.index] {
				counted[b.index] = true
				size += b.ref.Size
			}
		}

		r := change.Manifest.Record
		if records[r.Database] == nil {
			records[r.Database] = map[int64]bool{}
		}
		records[r.Database][r.ID] = true
		if size >= packSize {
			p.Through = change.Seq + 1
		}
	}
	return records, blobs.finish()
}

// partialTiles tracks the tiles that were incomplete at the previous pack's tree size. There is at
// most one per level. They may have grown since, so a new pack must include them again, whereas
// full tiles never change. Tiles are collected by record, so it is enough to select one record
// under each partial tile.
type partialTiles struct {
	size int64
	seen [tileLevels]bool
}

const (
	tileLevels = 7 // enough for a tree of 2^56 records
	tileBits   = 8 // a tile has 2^8 hashes
)

// selectRecord selects the record with the given ID if it lies under a partial tile for which no
// record has been selected yet. It reports whether it did.
func (e *partialTiles) selectRecord(id int64) (selected bool) {
	for level := range tileLevels {
		shift := tileBits * (level + 1)
		if id < e.size && !e.seen[level] && id>>shift == e.size>>shift {
			e.seen[level] = true
			selected = true
		}
	}
	return selected
}

// warnOfDrops warns about older backups that may remain incomplete even after the damaged pack p
// is rebuilt. They may need zips that the mirror has since deleted and can no longer supply. We
// cannot be sure, because reading their catalogs requires the private key.
func (m *maker) warnOfDrops(ctx context.Context, s *encryptedDir, c *checkedCatalog, p pack) error {
	var last int64
	for z, err := range c.Retention().Dropped(ctx) {
		if err != nil {
			return err
		}
		last = max(last, z.Seq)
	}

	for _, g := range s.index.Generations {
		if p.From < g.Point.Seq && g.Point.Seq <= last {
			m.reportDamage("generation %s may need evicted or removed zips from that pack: "+
				"test it with modmirror restore --check --generation", g.Name)
		}
	}
	return nil
}
