// Package codec encodes and decodes the fields of binary formats, such as manifests and commands.
package codec

import (
	"encoding/binary"
	"fmt"
)

// AppendString appends s to b, prefixed with its length as a uvarint.
func AppendString[T string | []byte](b []byte, s T) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	return append(b, s...)
}

// AppendOptional appends a byte slice that may be nil. It encodes nil as the byte 0, and any other
// value as the byte 1 followed by a length-prefixed string.
func AppendOptional(b, s []byte) []byte {
	if s == nil {
		return append(b, 0)
	}
	return AppendString(append(b, 1), s)
}

// Decoder reads binary fields in sequence. After the first error, its methods return zero values.
type Decoder struct {
	Rest []byte // the bytes that are not decoded yet
	Err  error  // the first error
}

// Fail sets d.Err, unless an earlier error has been recorded.
func (d *Decoder) Fail(format string, args ...any) {
	if d.Err == nil {
		d.Err = fmt.Errorf(format, args...)
	}
}

// Take returns the next n bytes. The result aliases the decoder's input.
func (d *Decoder) Take(n int) []byte {
	if d.Err != nil || n < 0 || n > len(d.Rest) {
		d.Fail("truncated")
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

// Flag decodes a boolean byte, which must be 1 for true or 0 for false.
func (d *Decoder) Flag() bool {
	b := d.Byte()
	if b > 1 {
		d.Fail("malformed flag")
	}
	return b == 1
}

// Int decodes a uvarint, which must be minimally encoded and fit in an int64.
func (d *Decoder) Int() int64 {
	if d.Err != nil {
		return 0
	}

	v, n := binary.Uvarint(d.Rest)
	padded := n > 1 && d.Rest[n-1] == 0
	if n <= 0 || int64(v) < 0 || padded {
		d.Fail("malformed number")
		return 0
	}

	d.Rest = d.Rest[n:]
	return int64(v)
}

// Bytes decodes a field written by [AppendString]. The result aliases the decoder's input.
func (d *Decoder) Bytes() []byte {
	n := d.Int()
	if n > int64(len(d.Rest)) {
		d.Fail("truncated")
		return nil
	}
	return d.Take(int(n))
}

// Text is like [Decoder.Bytes], but returns a copy as a string.
func (d *Decoder) Text() string { return string(d.Bytes()) }

// Optional decodes a field written by [AppendOptional]. It returns nil if the field is absent.
func (d *Decoder) Optional() []byte {
	if !d.Flag() {
		return nil
	}
	if b := d.Bytes(); b != nil {
		return b
	}
	return []byte{}
}

// End returns the first error. Unread bytes are an error too.
func (d *Decoder) End() error {
	if d.Err == nil && len(d.Rest) > 0 {
		d.Fail("%d bytes too many", len(d.Rest))
	}
	return d.Err
}
