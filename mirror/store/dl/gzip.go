package dl

import (
	"encoding/binary"
	"hash/crc32"
	"io"
	"math"
)

// gzipHeader names no file, time or operating system (RFC 1952, section 2.3).
const gzipHeader = "\x1f\x8b\x08\x00\x00\x00\x00\x00\x00\xff"

// storedGzip writes a gzip stream without compression (RFC 1951, section 3.2.4). Users pin the hash
// of an archive, and the bytes of compress/gzip differ between Go releases, even at level 0.
type storedGzip struct {
	w         io.Writer
	block     []byte // the data that is not yet written
	crc, size uint32
	err       error // the first error of w
}

func newStoredGzip(w io.Writer) *storedGzip {
	z := &storedGzip{w: w, block: make([]byte, 0, math.MaxUint16)}
	z.send([]byte(gzipHeader))
	return z
}

// Write implements [io.Writer].
func (z *storedGzip) Write(p []byte) (written int, err error) {
	for written < len(p) && z.err == nil {
		n := min(len(p)-written, cap(z.block)-len(z.block))
		z.block = append(z.block, p[written:written+n]...)
		written += n

		if len(z.block) == cap(z.block) {
			z.sendBlock(innerBlock)
		}
	}
	return written, z.err
}

// Close ends the stream with an empty block, the checksum and the size.
func (z *storedGzip) Close() error {
	if len(z.block) > 0 {
		z.sendBlock(innerBlock)
	}
	z.sendBlock(finalBlock)

	trailer := binary.LittleEndian.AppendUint32(nil, z.crc)
	z.send(binary.LittleEndian.AppendUint32(trailer, z.size))
	return z.err
}

// The first byte of a stored block.
const (
	innerBlock = 0
	finalBlock = 1
)

func (z *storedGzip) sendBlock(kind byte) {
	length := uint16(len(z.block))
	header := binary.LittleEndian.AppendUint16([]byte{kind}, length)
	z.send(binary.LittleEndian.AppendUint16(header, ^length))
	z.send(z.block)

	z.crc = crc32.Update(z.crc, crc32.IEEETable, z.block)
	z.size += uint32(length)
	z.block = z.block[:0]
}

func (z *storedGzip) send(b []byte) {
	if z.err == nil {
		_, z.err = z.w.Write(b)
	}
}
