package catalog

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/base/codec"
)

// The catalog and the log are built from uvarints, strings (uvarint length, bytes) and raw 32-byte
// hashes. Every value has only one encoding. Parsers enforce that by encoding again and comparing.

func appendStrings(b []byte, list []string) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, s := range list {
		b = codec.AppendString(b, s)
	}
	return b
}

// isEncodable reports whether t can be stored as nanoseconds since 1970.
func isEncodable(t time.Time) bool { return t.UnixNano() > 0 && t.Equal(time.Unix(0, t.UnixNano())) }

func appendHashes[T ~[]tlog.Hash](b []byte, hs T) []byte {
	b = binary.AppendUvarint(b, uint64(len(hs)))
	for _, h := range hs {
		b = append(b, h[:]...)
	}
	return b
}

// maxHashes limits the number of hashes in a proof. A consistency proof has at most two hashes for
// each of 63 levels.
const maxHashes = 128

// decodeStrings decodes a list encoded by appendStrings. It fails if there are more than limit
// elements. The what argument names the elements in that error.
func decodeStrings(d *codec.Decoder, limit int64, what string) []string {
	return decodeList(d, limit, what, d.Text)
}

// decodeList reads a count of at most limit, and then calls next for each element.
func decodeList[T any](d *codec.Decoder, limit int64, what string, next func() T) (list []T) {
	n := d.Int()
	if n > limit {
		d.Fail("%d %s", n, what)
	}
	for ; n > 0 && d.Err == nil; n-- {
		list = append(list, next())
	}
	return list
}

func decodeHash(d *codec.Decoder) (h tlog.Hash) {
	copy(h[:], d.Take(tlog.HashSize))
	return h
}

func decodeHashes(d *codec.Decoder) []tlog.Hash {
	n := d.Int()
	if n > maxHashes {
		d.Fail("%d hashes", n)
	}
	if n == 0 || d.Err != nil {
		return nil
	}

	hs := make([]tlog.Hash, n)
	for i := range hs {
		hs[i] = decodeHash(d)
	}
	return hs
}

// bigEndian encodes a number for a key, so that keys sort numerically.
func bigEndian(n int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

func fromBigEndian(b []byte) int64 { return int64(binary.BigEndian.Uint64(b)) }

func appendFlag(b []byte, set bool) []byte {
	if set {
		return append(b, 1)
	}
	return append(b, 0)
}

func appendModule(b []byte, m module.Version) []byte {
	b = codec.AppendString(b, m.Path)
	return codec.AppendString(b, m.Version)
}

func decodeModule(d *codec.Decoder) module.Version {
	return module.Version{Path: d.Text(), Version: d.Text()}
}

func appendInts(b []byte, ints ...int64) []byte {
	for _, n := range ints {
		b = binary.AppendUvarint(b, uint64(n))
	}
	return b
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// appendChecksum appends the CRC-32C of key and value to value.
func appendChecksum(key, value []byte) []byte {
	return binary.BigEndian.AppendUint32(value, checksum(key, value))
}

func checksum(a, b []byte) uint32 {
	return crc32.Update(crc32.Checksum(a, castagnoli), castagnoli, b)
}

// verifyChecksum verifies and strips the checksum added by appendChecksum, and returns a decoder
// for the rest of the value.
func verifyChecksum(key, value []byte) codec.Decoder {
	n := len(value) - crc32.Size
	if n < 0 || binary.BigEndian.Uint32(value[n:]) != checksum(key, value[:n]) {
		return codec.Decoder{Err: errors.New("the row is missing, or its checksum is wrong")}
	}
	return codec.Decoder{Rest: value[:n]}
}
