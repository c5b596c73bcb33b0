package catalog

import (
	"encoding/binary"
	"fmt"
	"time"

	"golang.org/x/mod/sumdb/tlog"
)

// The catalog and the log are built from uvarints, strings (uvarint length, bytes) and raw 32-byte
// hashes. Every value has only one encoding. Parsers enforce that by encoding again and comparing.

// AppendString appends a string or bytes.
func AppendString[T string | []byte](b []byte, s T) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	return append(b, s...)
}

// AppendOptional appends bytes that may be absent: nil is the byte 0, anything else the byte 1 and a string.
func AppendOptional(b, s []byte) []byte {
	if s == nil {
		return append(b, 0)
	}
	return AppendString(append(b, 1), s)
}

func appendStrings(b []byte, list []string) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, s := range list {
		b = AppendString(b, s)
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

// maxHashes bounds a proof: a consistency proof has at most two hashes for each of 63 levels.
const maxHashes = 128

// Decoder takes fields off the front of Rest. After the first error it returns zeros.
type Decoder struct {
	Rest []byte // the bytes that are not decoded yet
	Err  error  // the first error
}

// Fail sets the error, unless one is set already.
func (d *Decoder) Fail(format string, args ...any) {
	if d.Err == nil {
		d.Err = fmt.Errorf(format, args...)
	}
}

// Take returns the next n bytes. The result aliases the decoder's input.
func (d *Decoder) Take(n int) []byte {
	if d.Err != nil || n < 0 || n > len(d.Rest) {
		d.Fail("cut short")
		return nil
	}
	out := d.Rest[:n:n]
	d.Rest = d.Rest[n:]
	return out
}

// Byte returns the next byte.
func (d *Decoder) Byte() byte {
	if b := d.Take(1); b != nil {
		return b[0]
	}
	return 0
}

// Flag returns the next byte, which is 1 for true and 0 for false.
func (d *Decoder) Flag() bool {
	b := d.Byte()
	if b > 1 {
		d.Fail("malformed flag")
	}
	return b == 1
}

// Int returns a uvarint field.
func (d *Decoder) Int() int64 {
	if d.Err != nil {
		return 0
	}
	v, n := binary.Uvarint(d.Rest)
	if n <= 0 || int64(v) < 0 || n > 1 && d.Rest[n-1] == 0 { // also rejects a padded encoding
		d.Fail("malformed number")
		return 0
	}
	d.Rest = d.Rest[n:]
	return int64(v)
}

// Bytes returns a string field. The result aliases the decoder's input.
func (d *Decoder) Bytes() []byte {
	n := d.Int()
	if n > int64(len(d.Rest)) {
		d.Fail("cut short")
		return nil
	}
	return d.Take(int(n))
}

// Text returns a string field.
func (d *Decoder) Text() string { return string(d.Bytes()) }

// Optional returns a field that AppendOptional made; nil if it is absent.
func (d *Decoder) Optional() []byte {
	switch d.Byte() {
	case 0:
		return nil
	case 1:
		if b := d.Bytes(); b != nil {
			return b
		}
		return []byte{}
	}
	d.Fail("malformed flag")
	return nil
}

// texts returns a field that appendStrings made, with at most limit elements.
func (d *Decoder) texts(limit int64, what string) (list []string) {
	n := d.Int()
	if n > limit {
		d.Fail("%d %s", n, what)
	}
	for ; n > 0 && d.Err == nil; n-- {
		list = append(list, d.Text())
	}
	return list
}

func (d *Decoder) hash() (h tlog.Hash) {
	copy(h[:], d.Take(tlog.HashSize))
	return h
}

func (d *Decoder) hashes() []tlog.Hash {
	n := d.Int()
	if n > maxHashes {
		d.Fail("%d hashes", n)
	}
	if n == 0 || d.Err != nil {
		return nil
	}

	hs := make([]tlog.Hash, n)
	for i := range hs {
		hs[i] = d.hash()
	}
	return hs
}

// End returns the first error. Unread bytes are an error too.
func (d *Decoder) End() error {
	if d.Err == nil && len(d.Rest) > 0 {
		d.Fail("%d bytes too many", len(d.Rest))
	}
	return d.Err
}

// bigEndian encodes a number for a key, so that keys sort numerically.
func bigEndian(n int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

func fromBigEndian(b []byte) int64 { return int64(binary.BigEndian.Uint64(b)) }
