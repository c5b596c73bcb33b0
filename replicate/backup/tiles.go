package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/replicate"
	"modmirror/sumdb"
)

// A recordFilter selects the checksum records for which tiles are collected.
type recordFilter func(artifact.Record) bool

func everyRecord(artifact.Record) bool { return true }

// collectTiles copies the tiles needed to verify all of c's records into dir.
func (m *maker) collectTiles(ctx context.Context, dir string, c *checkedCatalog) error {
	return m.collectSelectedTiles(ctx, dir, c, func(string) recordFilter { return everyRecord })
}

// collectSelectedTiles copies the tiles needed to verify some of c's records into dir. It calls
// filterFor once per checksum database to select the records.
func (m *maker) collectSelectedTiles(ctx context.Context, dir string, c *checkedCatalog,
	filterFor func(database string) recordFilter) error {
	m.progress.Stage("tiles", unknownTotal)
	for _, db := range c.manifest.Databases {
		if db.Size == 0 {
			continue
		}

		from, err := m.source.tiles(db.Name)
		if err != nil {
			return err
		}
		if err := collectDatabase(ctx, dir, c.Catalog, db.Name, filterFor(db.Name), from, tileTimeout); err != nil {
			return fmt.Errorf("tiles of %s: %w", db.Name, err)
		}
	}
	return nil
}

// tileTimeout is how long a backup waits for tiles that the nodes may still be fetching.
const tileTimeout = time.Minute

// tileBatch is the number of checksum records for which tiles are collected at a time.
const tileBatch = 256

// noRetry is the timeout that makes [collectDatabase] fail as soon as a tile is missing.
const noRetry time.Duration = 0

// collectDatabase copies the tiles of one checksum database that verify the wanted records. It
// retries missing tiles until the timeout.
func collectDatabase(ctx context.Context, dir string, c *replicate.Catalog, name string,
	wanted recordFilter, from []sumdb.Source, timeout time.Duration) (err error) {
	head, err := headOf(ctx, c, name, math.MaxInt64)
	if err != nil {
		return err
	}
	store, err := sumdb.OpenTiles(sumdb.TilesDir(dir, name))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	col := &sumdb.Collector{Head: head, Store: store, From: from}
	deadline := time.Now().Add(timeout)
	collect := func(batch []artifact.Record) error {
		for {
			err := col.Records(ctx, batch)
			if err == nil || time.Now().After(deadline) || errors.Is(err, artifact.ErrVerification) {
				return err
			}
			if !task.Sleep(ctx, time.Second) {
				return context.Cause(ctx)
			}
		}
	}

	var batch []artifact.Record
	for m, err := range c.Manifests(ctx) {
		if err != nil {
			return err
		}
		if m.Record.Database != name || !wanted(m.Record) {
			continue
		}

		batch = append(batch, m.Record)
		if len(batch) == tileBatch {
			if err := collect(batch); err != nil {
				return err
			}
			batch = batch[:0]
		}
	}
	if err := collect(batch); err != nil {
		return err
	}

	return collectEdges(ctx, c, name, col)
}

// collectEdges copies the tiles that prove older heads (see [anchorHeads]) consistent with the
// newest one. A missing tile is tolerated, because nodes then simply do not use that older head. A
// damaged tile is an error.
func collectEdges(ctx context.Context, c *replicate.Catalog, name string, col *sumdb.Collector) error {
	if err := col.Edge(ctx, col.Head); err != nil {
		return err
	}

	for a, err := range anchorHeads(ctx, c, name, col.Head) {
		if err == nil {
			err = col.Edge(ctx, a)
		}
		isFinal := ctx.Err() != nil || errors.Is(err, artifact.ErrVerification) || errors.Is(err, artifact.ErrDamaged)
		if err != nil && isFinal {
			return err
		}
	}
	return nil
}

// maxOlderHeads is the maximum number of tree heads that collectAvailable tries.
const maxOlderHeads = 100

// collectAvailable is like [collectDatabase], but tolerates missing tiles. It finds the latest tree
// head for which the source has tiles, and copies that tree's tiles. It reports whether that head
// is the newest one in the catalog.
func collectAvailable(ctx context.Context, dir string, c *replicate.Catalog, name string,
	source sumdb.Source) (isNewest bool, err error) {
	// isFinal reports whether an error should abort the copy. Any other error indicates a missing
	// or damaged tile, which is tolerated.
	isFinal := func(err error) bool {
		return ctx.Err() != nil || errors.Is(err, artifact.ErrUnavailable) || errors.Is(err, artifact.ErrVerification)
	}

	from := []sumdb.Source{source}
	if err := collectDatabase(ctx, dir, c, name, everyRecord, from, noRetry); err == nil || isFinal(err) {
		return true, err
	}

	store, err := sumdb.OpenTiles(sumdb.TilesDir(dir, name))
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	// Go back from the newest tree head until the source has the tiles to verify one.
	col := &sumdb.Collector{Store: store, From: from}
	col.Head.N = math.MaxInt64
	for older := 0; ; older++ {
		col.Head, err = headOf(ctx, c, name, col.Head.N)
		if errors.Is(err, fs.ErrNotExist) || older == maxOlderHeads {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		edgeErr := col.Edge(ctx, col.Head)
		if isFinal(edgeErr) {
			return false, edgeErr
		}
		if edgeErr == nil {
			isNewest = older == 0
			break
		}
	}

	for m, err := range c.Manifests(ctx) {
		if err != nil {
			return false, err
		}
		if m.Record.Database != name || m.Record.ID >= col.Head.N {
			continue
		}
		if err := col.Records(ctx, []artifact.Record{m.Record}); isFinal(err) {
			return false, err
		}
	}

	if err := collectEdges(ctx, c, name, col); isFinal(err) {
		return false, err
	}
	return isNewest, nil
}
