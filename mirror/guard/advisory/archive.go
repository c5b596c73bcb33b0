package advisory

import (
	"archive/zip"
	"bufio"
	"bytes"
	"compress/flate"
	"encoding/binary"
	"hash"
	"hash/crc32"
	"io"
	"math"
)

// Package archive/zip keeps about 300 bytes for each file of an archive, and a feed may have
// millions. So this file reads the directory as a stream (APPNOTE.TXT of PKWARE, 4.3.7 to 4.5.3).

var le = binary.LittleEndian

// member is a file in a zip.
type member struct {
	offset, packed, size int64 // offset is that of the local header
	crc                  uint32
	method               uint16
}

// walkZip calls visit for each file of a zip, until visit returns an error.
func walkZip(r *io.SectionReader, visit func(name string, m member) error) error {
	start, length, err := findDirectory(r)
	if err != nil {
		return err
	}

	dir := bufio.NewReader(io.NewSectionReader(r, start, length))
	h, rest := make([]byte, 46), make([]byte, 3*math.MaxUint16)
	for {
		if _, err := io.ReadFull(dir, h); err == io.EOF {
			return nil
		} else if err != nil || string(h[:4]) != "PK\x01\x02" {
			return zip.ErrFormat
		}
		name, extra, comment := int(le.Uint16(h[28:])), int(le.Uint16(h[30:])), int(le.Uint16(h[32:]))
		if _, err := io.ReadFull(dir, rest[:name+extra+comment]); err != nil {
			return zip.ErrFormat
		}
		m := member{method: le.Uint16(h[10:]), crc: le.Uint32(h[16:]),
			packed: int64(le.Uint32(h[20:])), size: int64(le.Uint32(h[24:])), offset: int64(le.Uint32(h[42:]))}
		if m.widen(rest[name : name+extra]); min(m.offset, m.packed, m.size) < 0 || max(m.offset, m.packed) > r.Size() {
			return zip.ErrFormat
		}
		if err := visit(string(rest[:name]), m); err != nil {
			return err
		}
	}
}

// findDirectory returns where the central directory is.
func findDirectory(r *io.SectionReader) (start, length int64, err error) {
	const end, locator, end64 = 22, 20, 56 // lengths of the records
	tail := make([]byte, min(r.Size(), locator+end+math.MaxUint16))
	if _, err := r.ReadAt(tail, r.Size()-int64(len(tail))); err != nil {
		return 0, 0, err
	}
	at := bytes.LastIndex(tail[:max(len(tail)-end+4, 0)], []byte("PK\x05\x06"))
	if at < 0 {
		return 0, 0, zip.ErrFormat
	}
	length, start = int64(le.Uint32(tail[at+12:])), int64(le.Uint32(tail[at+16:]))
	stop := r.Size() - int64(len(tail)-at)
	if at >= locator && string(tail[at-locator:][:4]) == "PK\x06\x07" {
		b := make([]byte, end64)
		stop = int64(le.Uint64(tail[at-locator+8:]))
		if _, err := r.ReadAt(b, stop); err != nil || string(b[:4]) != "PK\x06\x06" {
			return 0, 0, zip.ErrFormat
		}
		length, start = int64(le.Uint64(b[40:])), int64(le.Uint64(b[48:]))
	}

	if start < 0 || length < 0 || start != stop-length { // a shorter directory would hide files
		return 0, 0, zip.ErrFormat
	}
	return start, length, nil
}

// widen takes the numbers that did not fit into 32 bits from the zip64 extra field.
func (m *member) widen(extra []byte) {
	for len(extra) >= 4 {
		tag, field := le.Uint16(extra), extra[4:min(4+int(le.Uint16(extra[2:])), len(extra))]
		extra = extra[4+len(field):]

		for _, n := range []*int64{&m.size, &m.packed, &m.offset} {
			if tag == 1 && *n == math.MaxUint32 && len(field) >= 8 {
				*n, field = int64(le.Uint64(field)), field[8:]
			}
		}
	}
}

// raw returns the bytes of m as the zip has them.
func (m member) raw(archive io.ReaderAt) (*io.SectionReader, error) {
	h := make([]byte, 30)
	if _, err := archive.ReadAt(h, m.offset); err != nil || string(h[:4]) != "PK\x03\x04" {
		return nil, zip.ErrFormat
	}
	if m.method != zip.Store && m.method != zip.Deflate {
		return nil, zip.ErrAlgorithm
	}
	return io.NewSectionReader(archive, m.offset+30+int64(le.Uint16(h[26:]))+int64(le.Uint16(h[28:])), m.packed), nil
}

// unpacker reads one member after the other with the same buffers, and checks size and CRC.
type unpacker struct {
	member
	from     io.Reader
	buffer   bufio.Reader
	inflater io.Reader
	sum      hash.Hash32
}

func (u *unpacker) open(archive io.ReaderAt, m member) error {
	raw, err := m.raw(archive)
	if err != nil {
		return err
	}

	u.buffer.Reset(raw)
	u.member, u.from, u.sum = m, &u.buffer, crc32.NewIEEE()
	if m.method == zip.Store {
		return nil
	}

	if u.inflater == nil {
		u.inflater = flate.NewReader(&u.buffer)
	}
	u.from = u.inflater
	return u.inflater.(flate.Resetter).Reset(&u.buffer, nil)
}

func (u *unpacker) Read(p []byte) (int, error) {
	n, err := u.from.Read(p)
	u.sum.Write(p[:n])
	if u.size -= int64(n); u.size < 0 || err == io.EOF && (u.size > 0 || u.sum.Sum32() != u.crc) {
		return 0, zip.ErrChecksum
	}
	return n, err
}

// writeGzip writes m in the format of RFC 1952. A zip has the compressed stream and the CRC
// already. A compressor would take 1 MB for each request.
func (m member) writeGzip(w io.Writer, archive io.ReaderAt) error {
	raw, err := m.raw(archive)
	if err != nil {
		return err
	}
	parts := []io.Reader{bytes.NewReader([]byte{0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff})}
	if m.method == zip.Deflate {
		parts = append(parts, raw)
	} else {
		for left := m.packed; left > 0; left -= math.MaxUint16 { // stored blocks of RFC 1951, 3.2.4
			n := uint16(min(left, math.MaxUint16))
			parts = append(parts, bytes.NewReader(le.AppendUint16(le.AppendUint16([]byte{0}, n), ^n)), io.LimitReader(raw, int64(n)))
		}
		parts = append(parts, bytes.NewReader([]byte{1, 0, 0, 0xff, 0xff}))
	}
	parts = append(parts, bytes.NewReader(le.AppendUint32(le.AppendUint32(nil, m.crc), uint32(m.size))))
	_, err = io.Copy(w, io.MultiReader(parts...))
	return err
}
