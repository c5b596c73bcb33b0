package catalog

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
	"modmirror/mirror/base/printable"
)

// BlockCommand records that an upstream refuses a version as malware, or lifts that block. A block
// leaves the manifest unchanged: the zip is kept as evidence, and can be served again if an
// operator adds a waiver.
type BlockCommand struct {
	artifact.Block
	Lift bool
}

func (BlockCommand) kind() byte { return kindBlock }

func (c BlockCommand) apply(tx Tx) (Result, error) { return blocks{tx}.apply(c) }

func (c BlockCommand) encode(b []byte) ([]byte, error) {
	if !isEncodable(c.Time) {
		return nil, errors.New("time of a block out of range")
	}
	return appendFlag(appendBlock(b, c.Block), c.Lift), nil
}

func decodeBlockCommand(d *codec.Decoder) Command {
	return BlockCommand{Block: decodeBlock(d), Lift: d.Flag()}
}

func appendBlock(b []byte, k artifact.Block) []byte {
	b = binary.AppendUvarint(appendModule(b, k.Module), uint64(k.Time.UnixNano()))
	b = codec.AppendString(b, k.Source)
	return codec.AppendString(b, k.Reason)
}

func decodeBlock(d *codec.Decoder) artifact.Block {
	return artifact.Block{
		Module: decodeModule(d),
		Time:   time.Unix(0, d.Int()).UTC(),
		Source: d.Text(),
		Reason: d.Text(),
	}
}

// parseBlock parses a row of bucketBlocks. The value repeats the key, so that a damaged key cannot
// lift a block unnoticed.
func parseBlock(key, value []byte) (artifact.Block, error) {
	d := codec.Decoder{Rest: value}
	b := decodeBlock(&d)
	if !bytes.Equal(moduleKey(b.Module), key) {
		d.Fail("it belongs to %q", b.Module)
	}
	if err := errors.Join(d.End(), checkBlock(b)); err != nil {
		return artifact.Block{}, damaged(err, "block of %q", key)
	}
	return b, nil
}

func checkBlock(b artifact.Block) error {
	m := b.Module
	if len(moduleKey(m)) > maxKey || m.Version == "" || module.CanonicalVersion(m.Version) != m.Version {
		return fmt.Errorf("%.200q is too long, or not an exact version", m)
	}
	for _, text := range []string{b.Source, b.Reason} {
		if text == "" || len(text) > artifact.MaxBlockText || !isPlain(text) {
			return fmt.Errorf("source and reason must each be one line of 1 to %d bytes", artifact.MaxBlockText)
		}
	}
	return module.Check(m.Path, m.Version)
}

// blocks applies two kinds of commands in a transaction. A [BlockCommand] blocks a version as
// malware. An [OwnershipCommand] accepts or rejects versions that were stored as public before
// their module became private. Both require the feature level blockLevel.
type blocks struct{ tx Tx }

func (s blocks) apply(c BlockCommand) (Result, error) {
	if err := checkBlock(c.Block); err != nil {
		return invalid("block: %v", err), nil
	}

	key := moduleKey(c.Module)
	rows := s.tx.bucket(bucketBlocks)
	isBlocked := rows.Get(key) != nil
	wantBlocked := !c.Lift
	if isBlocked == wantBlocked {
		return Result{}, nil
	}

	row, known, err := s.tx.manifest(key)
	if err != nil {
		return Result{}, err
	}
	if known && row.Record.IsOwn() && !c.Lift {
		return invalid("a private version cannot be blocked"), nil
	}

	// Only audit blocks of versions whose zip was stored. Any client can trigger the other blocks
	// by requesting malware, and could then push older entries out of the audit log.
	if s.hadZip(key, row) {
		entry := Audit{Time: c.Time, Actor: "upstream", Action: ActionBlock}
		entry.Reason = printable.Truncate(c.Module.String()+": "+c.Reason, MaxAuditReason)
		if c.Lift {
			entry.Action = ActionLiftBlock
		}
		if res, err := s.tx.applyAudit(entry); err != nil || res.Err != nil {
			return res, err
		}
	}

	if c.Lift {
		return Result{Retention: true}, rows.Delete(key)
	}
	return Result{Retention: true}, rows.Put(key, appendBlock(nil, c.Block))
}

// hadZip reports whether the zip of a version is stored, or was dropped or removed.
func (s blocks) hadZip(key []byte, row manifestRow) bool {
	return !row.Zip.IsZero() || s.tx.get(bucketDrops, key) != nil
}

// Blocks reads malware blocks from the catalog.
type Blocks struct{ reader *Reader }

// Blocks returns the reader of malware blocks.
func (c *Reader) Blocks() Blocks { return Blocks{c} }

// Epoch returns a counter that increases whenever a block is added or lifted. It is the same
// counter as [Retention.Epoch].
func (b Blocks) Epoch() uint64 { return b.reader.Retention().Epoch() }

// All returns the blocks, sorted by module path and version. See [artifact.BlockOfRow].
func (b Blocks) All(ctx context.Context) ([]artifact.Block, error) {
	return collect(walk(ctx, b.reader, bucketBlocks, func(tx Tx, k, v []byte) (artifact.Block, bool, error) {
		block, err := parseBlock(k, v)
		// Ignore the error, so that a version stays blocked even if its manifest is damaged.
		row, _, _ := tx.manifest(k)
		block.Stored = blocks{tx}.hadZip(k, row)
		return block, !row.Record.IsOwn(), err
	}))
}

// Fetched iterates over the versions that clients may have downloaded, that is, those whose zip
// is or once was stored. If path is not empty, it covers only that module.
func (b Blocks) Fetched(ctx context.Context, path string) iter.Seq2[artifact.Fetched, error] {
	parse := func(tx Tx, k, v []byte) (artifact.Fetched, bool, error) {
		row, err := parseManifestRow(v)
		if err != nil {
			return artifact.Fetched{}, false, damaged(err, "catalog row %q", k)
		}
		if !(blocks{tx}).hadZip(k, row) {
			return artifact.Fetched{}, false, nil
		}

		l, err := tx.leaf(row.seq)
		changed := time.UnixMicro(l.unixMicro())
		return artifact.Fetched{Module: row.Module, Changed: changed, Private: row.Record.IsOwn()}, true, err
	}

	if path != "" {
		path += "@"
	}
	return walkAfter(ctx, b.reader, bucketManifests, []byte(path), []byte(path), parse)
}
