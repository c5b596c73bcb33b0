package artifact

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/base/codec"
)

// All nodes must encode a manifest to the same bytes, because their hash is a leaf of the
// catalog's Merkle tree. So there is exactly one encoding:
//
//	byte     format, 1
//	string   module path, version
//	string   database; uvarint id; string text; uvarint tree size
//	uvarint  number of proof hashes, then 32 bytes for each
//	string   go.mod sum, zip sum
//	ref      info, go.mod, zip
//
// A string is a uvarint length and the bytes. A ref is the byte 0, or the byte 1, the SHA-256 and
// a uvarint size.
const manifestFormat = 1

// An encoded ref begins with one of these bytes.
const (
	refAbsent  = 0
	refPresent = 1
)

// maxProof is the maximum number of hashes in an inclusion proof. A proof has one hash per tree
// level, so this is more than enough for a tree of 2^62 records.
const maxProof = 64

// AppendBinary appends the canonical encoding of m to b.
func (m Manifest) AppendBinary(b []byte) ([]byte, error) {
	if m.Record.ID < 0 || m.Record.TreeSize < 0 || len(m.Record.Proof) > maxProof {
		return b, fmt.Errorf("encode manifest of %s: record out of range", m.Module)
	}

	const rest = 256 // estimated size of the sums, refs and integers
	texts := len(m.Module.Path) + len(m.Module.Version) + len(m.Record.Database) + len(m.Record.Text)
	b = slices.Grow(b, texts+len(m.Record.Proof)*tlog.HashSize+rest)

	b = append(b, manifestFormat)
	b = codec.AppendString(b, m.Module.Path)
	b = codec.AppendString(b, m.Module.Version)

	b = codec.AppendString(b, m.Record.Database)
	b = binary.AppendUvarint(b, uint64(m.Record.ID))
	b = codec.AppendString(b, m.Record.Text)
	b = binary.AppendUvarint(b, uint64(m.Record.TreeSize))
	b = binary.AppendUvarint(b, uint64(len(m.Record.Proof)))
	for _, h := range m.Record.Proof {
		b = append(b, h[:]...)
	}

	b = codec.AppendString(b, m.ModSum)
	b = codec.AppendString(b, m.ZipSum)
	for _, r := range []Ref{m.Info, m.Mod, m.Zip} {
		if r.Size < 0 {
			return b, fmt.Errorf("encode manifest of %s: negative size", m.Module)
		}
		if r.IsZero() {
			b = append(b, refAbsent)
			continue
		}
		b = append(b, refPresent)
		b = append(b, r.Digest[:]...)
		b = binary.AppendUvarint(b, uint64(r.Size))
	}

	return b, nil
}

// UnmarshalBinary decodes a manifest. It accepts only the canonical encoding that
// [Manifest.AppendBinary] produces.
func (m *Manifest) UnmarshalBinary(data []byte) error {
	d := codec.Decoder{Rest: data}
	if f := d.Byte(); d.Err == nil && f != manifestFormat {
		return fmt.Errorf("decode manifest: it has format %d, and this version of modmirror knows format %d: a later version may have written it",
			f, manifestFormat)
	}

	var out Manifest
	out.Module = module.Version{Path: d.Text(), Version: d.Text()}

	out.Record.Database = d.Text()
	out.Record.ID = d.Int()
	if text := d.Bytes(); len(text) > 0 {
		out.Record.Text = bytes.Clone(text)
	}
	out.Record.TreeSize = d.Int()
	if n := d.Int(); n > maxProof {
		d.Fail("proof of %d hashes", n)
	} else if n > 0 && d.Err == nil {
		out.Record.Proof = make(tlog.RecordProof, n)
		for i := range out.Record.Proof {
			copy(out.Record.Proof[i][:], d.Take(tlog.HashSize))
		}
	}

	out.ModSum, out.ZipSum = d.Text(), d.Text()
	for _, r := range []*Ref{&out.Info, &out.Mod, &out.Zip} {
		if d.Byte() == refAbsent {
			continue
		}
		copy(r.Digest[:], d.Take(len(r.Digest)))
		r.Size = d.Int()
	}

	if err := d.End(); err != nil {
		return fmt.Errorf("decode manifest: %w", err)
	}
	if again, err := out.AppendBinary(nil); err != nil || !bytes.Equal(again, data) {
		return fmt.Errorf("decode manifest: not in canonical form")
	}

	*m = out
	return nil
}

// IsHeld is like [Manifest.IsHeld], but takes an encoded manifest. For speed it skips the fields
// that it does not need, since a module may have 10,000 versions.
func IsHeld(manifest []byte) bool {
	d := codec.Decoder{Rest: manifest}
	d.Take(1) // format
	path := d.Bytes()
	d.Bytes()                                 // version
	d.Bytes()                                 // database
	d.Int()                                   // id
	d.Bytes()                                 // text
	d.Int()                                   // tree size
	proofLen := int(min(d.Int(), maxProof+1)) // capped so that the product cannot overflow
	d.Take(proofLen * tlog.HashSize)
	d.Bytes() // go.mod sum
	d.Bytes() // zip sum

	skipRef(&d) // info
	hasMod := skipRef(&d)
	hasZip := skipRef(&d)
	if d.Err != nil {
		return false
	}
	return hasZip && (hasMod || string(path) == toolchain)
}

// skipRef skips an encoded [Ref], and reports whether its artifact is published.
func skipRef(d *codec.Decoder) bool {
	if d.Byte() != refPresent {
		return false
	}
	d.Take(len(Digest{}))
	d.Int() // size
	return true
}
