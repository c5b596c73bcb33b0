package export

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"
	"golang.org/x/sync/errgroup"

	"modmirror/cmd/internal/bundle"
	"modmirror/sumdb"
)

// maxEarlier is to how many earlier exports a bundle connects. Each costs up to 32 KiB.
const maxEarlier = 256

// proofs are the head and tiles of one checksum database.
type proofs struct {
	head   []byte
	size   int64
	common []file // for every part
	tiles  map[tlog.Tile]file
}

// addProofs gets the newest head of a database, and the tiles of its records. An inner mirror moves
// its head only with the right edge of its own tree, in the shape of the new one. So the tiles also
// lead to the end of each earlier tree.
func (r *run) addProofs(ctx context.Context, database string, earlier []int64) (*proofs, error) {
	p := &proofs{tiles: map[tlog.Tile]file{}}
	place := bundle.Place{Role: bundle.Head, Database: database}
	var err error
	if p.head, err = r.node.call(ctx, http.MethodGet, filePath("/"+place.Name()), nil); err != nil {
		return nil, err
	}
	tree, err := tlog.ParseTree(p.head) // the inner mirror checks the signature
	if err != nil {
		return nil, err
	}
	p.size = tree.N
	p.common = r.spool.add(nil, bundle.Place{Role: bundle.Supported, Database: database}, []byte{})
	p.common = r.spool.add(p.common, place, p.head)
	needed := sumdb.EdgeTiles(p.size)
	common := slices.Clone(needed)
	for _, v := range r.versions {
		if v.database != database {
			continue
		}
		if v.id >= p.size {
			return nil, fmt.Errorf("the node does not have the tiles for %s yet; try again", v.Version)
		}
		needed = append(needed, sumdb.PathTiles(p.size, v.id)...)
	}
	if err := r.addTiles(ctx, database, p, needed); err != nil {
		return nil, err
	}
	for _, size := range slices.Concat(earlier[max(0, len(earlier)-maxEarlier):], r.InnerTrees) {
		path := sumdb.PathTiles(p.size, size-1)
		if err := r.addTiles(ctx, database, p, path); err != nil {
			r.problem(module.Version{Path: database}, fmt.Sprintf("the tiles for a mirror whose tree has %d records: %v", size, err))
			continue
		}
		common = append(common, path...)
	}
	p.common = append(p.common, p.filesOf(common)...)
	return p, r.spool.err
}

// addTiles gets those tiles that p lacks.
func (r *run) addTiles(ctx context.Context, database string, p *proofs, tiles []tlog.Tile) error {
	missing := map[tlog.Tile]bool{}
	for _, t := range tiles {
		if _, ok := p.tiles[t]; !ok {
			missing[t] = true
		}
	}
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(r.Jobs)
	var mu sync.Mutex // guards the spool and p.tiles
	for t := range missing {
		g.Go(func() error {
			place := bundle.Place{Role: bundle.Tile, Database: database, Tile: t}
			data, err := r.node.call(ctx, http.MethodGet, filePath("/"+place.Name()), nil)
			if err != nil {
				return fmt.Errorf("%s: %w", t.Path(), err)
			}
			mu.Lock()
			defer mu.Unlock()
			p.tiles[t] = r.spool.add(nil, place, data)[0]
			return r.spool.err
		})
	}
	return g.Wait()
}

func (p *proofs) filesOf(tiles []tlog.Tile) (files []file) {
	for _, t := range tiles {
		files = append(files, p.tiles[t])
	}
	return files
}

// prove returns the tiles and the lookup of v.
func (p *proofs) prove(s *spool, v *version) ([]file, error) {
	lookup, err := tlog.FormatRecord(v.id, v.record)
	if err != nil {
		return nil, fmt.Errorf("the record of %s: %w", v.Version, err)
	}
	place := bundle.Place{Role: bundle.Lookup, Database: v.database, Module: v.Version}
	return s.add(p.filesOf(sumdb.PathTiles(p.size, v.id)), place, append(lookup, p.head...)), s.err
}
