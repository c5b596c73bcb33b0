package export

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"
	"golang.org/x/sync/errgroup"

	"modmirror/cmd/internal/feature/bundle"
	"modmirror/sumdb"
)

// The importing ("inner") mirror cannot reach a checksum database, so the bundle must carry its own
// proofs. For each database, these are one signed tree head and two sets of Merkle tree tiles. One
// set proves that the tree includes each exported record. The other proves that the tree extends
// the trees of earlier exports, one of which the inner mirror already trusts.

// maxEarlierExports is the number of earlier exports for which a bundle includes consistency
// proofs. Each proof takes up to 32 KiB.
const maxEarlierExports = 256

// proofs collects the tree head and tiles that a bundle needs from one checksum database.
type proofs struct {
	head   []byte
	size   int64
	common []file // the files that every part of the bundle needs
	tiles  bundle.Index

	database string
	leaves   map[int64]bool // indexes of the level-0 tiles that cover the exported records
	newest   version        // the version with the highest record number
}

// leafRecords is the number of records covered by one level-0 tile.
const leafRecords = 256

func (r *run) proofsOf(database string) *proofs {
	if r.proofs[database] == nil {
		r.proofs[database] = &proofs{database: database, tiles: r.tiles, leaves: map[int64]bool{}}
	}
	return r.proofs[database]
}

// addRecord notes that the bundle must contain an inclusion proof for v.
func (p *proofs) addRecord(v version) {
	p.leaves[v.ID/leafRecords] = true
	if v.ID >= p.newest.ID {
		p.newest = v
	}
}

func (p *proofs) placeOf(t tlog.Tile) bundle.Place {
	return bundle.Place{Role: bundle.Tile, Database: p.database, Tile: t}
}

// addProofs downloads a database's latest tree head, and the tiles that prove the bundle's records.
// The importing mirror accepts that head only with a proof that it extends the tree the mirror
// already has. So addProofs also downloads the tiles that lead to the last record of each
// previously exported tree.
func (r *run) addProofs(ctx context.Context, database string, earlier []int64) (*proofs, error) {
	p := r.proofs[database]
	if err := p.fetchHead(ctx, r.node); err != nil {
		return nil, err
	}

	p.common = r.spool.add(nil, bundle.Place{Role: bundle.Supported, Database: database}, []byte{})
	p.common = r.spool.add(p.common, bundle.Place{Role: bundle.Head, Database: database}, p.head)

	common := sumdb.EdgeTiles(p.size)
	if err := r.addRecordTiles(ctx, p); err != nil {
		return nil, err
	}
	if err := r.addTiles(ctx, p, common); err != nil {
		return nil, err
	}

	recentSizes := earlier[max(0, len(earlier)-maxEarlierExports):]
	for _, size := range slices.Concat(recentSizes, r.InnerTrees) {
		path := sumdb.PathTiles(p.size, size-1)
		if err := r.addTiles(ctx, p, path); err != nil {
			r.addProblem(module.Version{Path: database},
				fmt.Sprintf("the tiles for a mirror whose tree has %d records: %v", size, err))
			continue
		}
		common = append(common, path...)
	}
	p.common = append(p.common, p.filesOf(common)...)
	return p, r.spool.err
}

// fetchHead gets a tree head that includes the newest record.
func (p *proofs) fetchHead(ctx context.Context, n node) error {
	head, err := n.file(ctx, "/"+bundle.Place{Role: bundle.Head, Database: p.database}.Name())
	if err != nil {
		return err
	}
	if err := p.setHead(head); err != nil {
		return err
	}
	if p.newest.ID < p.size {
		return nil
	}

	// A node's latest head is an older one until the tiles of a new record have reached it. A lookup
	// makes the node fetch them.
	lookup, err := n.file(ctx, "/"+bundle.Place{Role: bundle.Lookup, Database: p.database, Module: p.newest.Module}.Name())
	if err != nil {
		return err
	}
	if _, _, head, err = tlog.ParseRecord(lookup); err != nil {
		return err
	}
	return p.setHead(head)
}

// setHead does not check the signature. The importing mirror verifies it.
func (p *proofs) setHead(head []byte) error {
	tree, err := tlog.ParseTree(head)
	p.head, p.size = head, tree.N
	return err
}

// addRecordTiles fetches the tiles on the path from each record to the root. Records in the same
// level-0 tile share that path.
func (r *run) addRecordTiles(ctx context.Context, p *proofs) error {
	for leaves := range slices.Chunk(slices.Sorted(maps.Keys(p.leaves)), batchSize) {
		var tiles []tlog.Tile
		for _, n := range leaves {
			tiles = append(tiles, sumdb.PathTiles(p.size, n*leafRecords)...)
		}
		if err := r.addTiles(ctx, p, tiles); err != nil {
			return err
		}
	}
	return nil
}

// addTiles downloads the given tiles, skipping any that p already has.
func (r *run) addTiles(ctx context.Context, p *proofs, tiles []tlog.Tile) error {
	missing := map[tlog.Tile]bool{}
	for _, t := range tiles {
		if _, ok := p.tiles.Find(p.placeOf(t).Name()); !ok {
			missing[t] = true
		}
	}

	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(r.Jobs)
	var mu sync.Mutex // guards the spool and p.tiles
	for t := range missing {
		g.Go(func() error {
			place := p.placeOf(t)
			data, err := r.node.file(ctx, "/"+place.Name())
			if err != nil {
				return fmt.Errorf("%s: %w", t.Path(), err)
			}

			mu.Lock()
			defer mu.Unlock()
			p.tiles.Add(r.spool.add(nil, place, data)[0])
			return r.spool.err
		})
	}
	return g.Wait()
}

func (p *proofs) filesOf(tiles []tlog.Tile) (files []file) {
	for _, t := range tiles {
		// The lookup succeeds, because addTiles has already downloaded the tile.
		f, _ := p.tiles.Find(p.placeOf(t).Name())
		files = append(files, f)
	}
	return files
}

// prove returns the files that prove the record of v: its tiles and its lookup response.
func (p *proofs) prove(s *spool, v version) ([]file, error) {
	lookup, err := tlog.FormatRecord(v.ID, v.Record)
	if err != nil {
		return nil, fmt.Errorf("the record of %s: %w", v.Module, err)
	}
	place := bundle.Place{Role: bundle.Lookup, Database: v.Database, Module: v.Module}
	return s.add(p.filesOf(sumdb.PathTiles(p.size, v.ID)), place, append(lookup, p.head...)), s.err
}
