package catalog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

type (
	// RemovalCommand removes a version or undoes its removal, and records the action in the audit
	// log.
	RemovalCommand struct {
		artifact.Removal
		Undo bool
	}

	// DropCommand drops the zip of a public version to free disk space.
	DropCommand struct {
		Module module.Version
		Used   int64 // time of last use as seen by the proposer, in microseconds since 1970
	}

	// ReclaimCommand announces that a dropped zip is about to be published again, so that nodes
	// stop erasing their copies of it.
	ReclaimCommand struct{ Module module.Version }

	// RepublishCommand is like [PublishCommand], but for a zip that was dropped earlier.
	RepublishCommand struct {
		artifact.Publication
		// Drop is the seq of the change that dropped the zip. The publisher must commit the
		// corresponding [ReclaimCommand] before asking nodes to confirm that they have stored the
		// zip.
		Drop int64
	}

	// RequestedCommand records that clients have recently requested the zips of the listed
	// versions. It may list at most [MaxRequested] versions.
	RequestedCommand struct{ Modules []module.Version }
)

// MaxRequested limits the number of versions in a [RequestedCommand], so that the command fits into
// a Raft log entry even with the longest module paths.
const MaxRequested = 250

func (RemovalCommand) kind() byte   { return kindRemoval }
func (DropCommand) kind() byte      { return kindDrop }
func (ReclaimCommand) kind() byte   { return kindReclaim }
func (RepublishCommand) kind() byte { return kindRepublish }
func (RequestedCommand) kind() byte { return kindRequested }

func (c RemovalCommand) apply(tx Tx) (Result, error)   { return tx.retention().applyRemoval(c) }
func (c DropCommand) apply(tx Tx) (Result, error)      { return tx.retention().applyDrop(c) }
func (c ReclaimCommand) apply(tx Tx) (Result, error)   { return tx.retention().applyReclaim(c.Module) }
func (c RepublishCommand) apply(tx Tx) (Result, error) { return tx.applyPublish(c.Publication, c.Drop) }

func (c RequestedCommand) apply(tx Tx) (Result, error) {
	return tx.retention().applyRequested(c.Modules)
}

func (c RemovalCommand) encode(b []byte) ([]byte, error) {
	if !isEncodable(c.Time) {
		return nil, errors.New("time of a removal out of range")
	}
	return appendFlag(appendRemoval(b, c.Removal), c.Undo), nil
}

func decodeRemovalCommand(d *codec.Decoder) Command {
	return RemovalCommand{Removal: decodeRemoval(d), Undo: d.Flag()}
}

func (c DropCommand) encode(b []byte) ([]byte, error) {
	if c.Used < 0 {
		return nil, errors.New("time before 1970")
	}
	return binary.AppendUvarint(appendModule(b, c.Module), uint64(c.Used)), nil
}

func decodeDropCommand(d *codec.Decoder) Command {
	return DropCommand{Module: decodeModule(d), Used: d.Int()}
}

func (c ReclaimCommand) encode(b []byte) ([]byte, error) { return appendModule(b, c.Module), nil }

func decodeReclaimCommand(d *codec.Decoder) Command { return ReclaimCommand{decodeModule(d)} }

func (c RepublishCommand) encode(b []byte) ([]byte, error) {
	if c.Drop < 0 {
		return nil, errors.New("number of a change out of range")
	}
	return appendPublication(binary.AppendUvarint(b, uint64(c.Drop)), c.Publication)
}

func decodeRepublishCommand(d *codec.Decoder) Command {
	return RepublishCommand{Drop: d.Int(), Publication: decodePublication(d)}
}

func (c RequestedCommand) encode(b []byte) ([]byte, error) {
	if len(c.Modules) > MaxRequested {
		return nil, errors.New("too many requested versions")
	}

	b = binary.AppendUvarint(b, uint64(len(c.Modules)))
	for _, m := range c.Modules {
		b = appendModule(b, m)
	}
	return b, nil
}

func decodeRequested(d *codec.Decoder) RequestedCommand {
	next := func() module.Version { return decodeModule(d) }
	return RequestedCommand{decodeList(d, MaxRequested, "requested versions", next)}
}

func appendRemoval(b []byte, r artifact.Removal) []byte {
	b = binary.AppendUvarint(appendModule(b, r.Module), uint64(r.Time.UnixNano()))
	b = codec.AppendString(b, r.By)
	return codec.AppendString(b, r.Reason)
}

func decodeRemoval(d *codec.Decoder) artifact.Removal {
	return artifact.Removal{Module: decodeModule(d), Time: time.Unix(0, d.Int()).UTC(), By: d.Text(), Reason: d.Text()}
}

// parseRemoval parses a row of bucketRemovals. The value includes a copy of the key, so that a
// corrupt key is detected instead of silently making a removed version available again.
func parseRemoval(key, value []byte) (artifact.Removal, error) {
	d := codec.Decoder{Rest: value}
	r := decodeRemoval(&d)
	if !bytes.Equal(moduleKey(r.Module), key) {
		d.Fail("it belongs to %q", r.Module)
	}
	if err := errors.Join(d.End(), CheckRemoval(r)); err != nil {
		return artifact.Removal{}, damaged(err, "removal of %q", key)
	}
	return r, nil
}

// dropRow records the last time a version's zip was dropped, that is, deleted from its manifest.
// The row is kept even after the zip is published again.
type dropRow struct {
	seq   int64 // the change that dropped the zip; never 0, because an earlier change published it
	zip   artifact.Ref
	erase bool // whether nodes must erase the zip; cleared by ReclaimCommand
}

func (r dropRow) encode() []byte {
	b := append(binary.AppendUvarint(nil, uint64(r.seq)), r.zip.Digest[:]...)
	return appendFlag(binary.AppendUvarint(b, uint64(r.zip.Size)), r.erase)
}

func parseDropRow(key, value []byte) (r dropRow, err error) {
	d := codec.Decoder{Rest: value}
	r.seq = d.Int()
	if r.seq == 0 {
		d.Fail("no change")
	}
	copy(r.zip.Digest[:], d.Take(len(r.zip.Digest)))
	r.zip.Size, r.erase = d.Int(), d.Flag()

	if err := d.End(); err != nil {
		return dropRow{}, damaged(err, "eviction of %q", key)
	}
	return r, nil
}
