package catalog

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

// Below sourceLineLevel, public versions get legacy records, which newer clients reject (see
// [artifact.Logged.Text]). Signed records cannot change, so from that level on each legacy record
// gets a replacement: a later record with the same sums and source, in the form of go.sum lines.
//
// The migration reads the own log itself. So it covers versions without a manifest, and new
// versions do not queue behind it in the catalog's changes.

// maxMigrate is the maximum number of records that one MigrateCommand checks.
const maxMigrate = 512

// MigrateCommand appends the missing replacements of the legacy records whose IDs are at least From
// and below To.
type MigrateCommand struct{ From, To int64 }

func (MigrateCommand) kind() byte { return kindMigrate }

func (c MigrateCommand) apply(tx Tx) (Result, error) { return tx.ownDB().applyMigrate(c) }

func (c MigrateCommand) encode(b []byte) ([]byte, error) {
	if min(c.From, c.To) < 0 {
		return nil, errors.New("record out of range")
	}
	return appendInts(b, c.From, c.To), nil
}

func decodeMigrateCommand(d *codec.Decoder) Command {
	return MigrateCommand{From: d.Int(), To: d.Int()}
}

func (s ownDB) applyMigrate(c MigrateCommand) (Result, error) {
	if res, err := s.checkAppend(); err != nil || res.Err != nil {
		return res, err
	}

	tree := s.tx.ownTree()
	meta, err := tree.meta()
	if err != nil {
		return Result{}, err
	}
	if c.To > meta.legacyEnd || c.To-c.From > maxMigrate {
		return invalid("records %d to %d of the private checksum database cannot be migrated", c.From, c.To), nil
	}

	rows, err := tree.unreplaced(c.From, c.To)
	if err != nil {
		return Result{}, err
	}
	for _, row := range rows {
		row.Source.GoSumForm = true
		id, err := tree.appendRow(row)
		if err != nil {
			return Result{}, err
		}
		if err := tree.addToIndex(row.Module, id); err != nil {
			return Result{}, err
		}
	}

	// A lookup migrates its record out of turn, and a former leader's command may arrive late.
	if c.From > meta.migrated || c.To <= meta.migrated {
		return Result{}, nil
	}
	return Result{}, tree.updateMeta(func(meta *logMeta) { meta.migrated, meta.replacementEnd = c.To, meta.size })
}

// unreplaced returns the legacy records in a range of IDs that have no replacement yet.
func (s ownTree) unreplaced(from, to int64) (rows []logRow, err error) {
	for id := from; id < to; id++ {
		row, err := s.row(id)
		if err != nil {
			return nil, err
		}
		if !row.IsLegacy() {
			continue
		}

		all, err := s.lookupAll(row.Module)
		if err != nil {
			return nil, err
		}
		if len(all) == 1 && all[0].ID == id {
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// usesGoSumForm reports whether the feature level allows [artifact.Source.GoSumForm].
func (s ownTree) usesGoSumForm() bool { return nodeTable(s).Level() >= sourceLineLevel }

// CanMigrate reports whether the cluster's feature level allows a [MigrateCommand].
func (o Own) CanMigrate(ctx context.Context) (bool, error) {
	return query(ctx, o.reader, func(tx Tx) (bool, error) { return tx.ownTree().usesGoSumForm(), nil })
}

// NextMigration returns the command for the next batch of the migration. Like [Own.NextCatchUp], it
// reads the affected rows in advance.
func (o Own) NextMigration(ctx context.Context) (MigrateCommand, error) {
	return query(ctx, o.reader, func(tx Tx) (MigrateCommand, error) {
		meta, err := tx.ownTree().meta()
		if err != nil {
			return MigrateCommand{}, err
		}

		c := MigrateCommand{From: meta.migrated, To: min(meta.migrated+maxMigrate, meta.legacyEnd)}
		_, err = tx.ownTree().unreplaced(c.From, c.To)
		return c, err
	})
}

// FindReplacement returns the record that replaces the legacy record of a version. If there is
// none, the error matches [fs.ErrNotExist].
func (o Own) FindReplacement(ctx context.Context, m module.Version) (artifact.Logged, error) {
	return query(ctx, o.reader, func(tx Tx) (artifact.Logged, error) {
		all, err := tx.ownTree().lookupAll(m)
		if err != nil {
			return artifact.Logged{}, err
		}
		if len(all) < 2 {
			return artifact.Logged{}, fmt.Errorf("the record of %s has no replacement: %w", m, fs.ErrNotExist)
		}
		return all[1], nil
	})
}
