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

// This file contains a minimal zip reader that streams the central directory. Package archive/zip
// would keep about 300 bytes in memory per file, and a feed may contain millions of files. The
// field offsets come from PKWARE's APPNOTE.TXT, sections 4.3.7 to 4.5.3.

// Each zip record starts with one of these signatures.
const (
	localHeaderMagic = "PK\x03\x04"
	dirHeaderMagic   = "PK\x01\x02"
	endMagic         = "PK\x05\x06"
	locator64Magic   = "PK\x06\x07"
	end64Magic       = "PK\x06\x06"
)

// The length in bytes of the fixed part of each zip record, which excludes names, extra fields and
// comments.
const (
	localHeaderLen = 30
	dirHeaderLen   = 46
	endLen         = 22
	locator64Len   = 20
	end64Len       = 56
)

var le = binary.LittleEndian

// member is a file in a zip.
type member struct {
	offset         int64 // where its local header begins
	compressedSize int64
	size           int64 // the uncompressed size
	crc            uint32
	method         uint16
}

// walkZip calls visit for each file of a zip, until visit returns an error.
func walkZip(r *io.SectionReader, visit func(name string, m member) error) error {
	start, length, err := findDirectory(r)
	if err != nil {
		return err
	}

	dir := bufio.NewReader(io.NewSectionReader(r, start, length))
	header := make([]byte, dirHeaderLen)
	rest := make([]byte, 3*math.MaxUint16) // for the name, the extra field and the comment
	for {
		_, err := io.ReadFull(dir, header)
		if err == io.EOF {
			return nil
		}
		if err != nil || string(header[:4]) != dirHeaderMagic {
			return zip.ErrFormat
		}

		nameLen := int(le.Uint16(header[28:]))
		extraLen := int(le.Uint16(header[30:]))
		commentLen := int(le.Uint16(header[32:]))
		if _, err := io.ReadFull(dir, rest[:nameLen+extraLen+commentLen]); err != nil {
			return zip.ErrFormat
		}

		m := member{
			method:         le.Uint16(header[10:]),
			crc:            le.Uint32(header[16:]),
			compressedSize: int64(le.Uint32(header[20:])),
			size:           int64(le.Uint32(header[24:])),
			offset:         int64(le.Uint32(header[42:])),
		}
		m.applyZip64(rest[nameLen : nameLen+extraLen])
		if min(m.offset, m.compressedSize, m.size) < 0 || max(m.offset, m.compressedSize) > r.Size() {
			return zip.ErrFormat
		}

		if err := visit(string(rest[:nameLen]), m); err != nil {
			return err
		}
	}
}

// findDirectory returns the offset and length of the zip's central directory.
func findDirectory(r *io.SectionReader) (start, length int64, err error) {
	// Only a comment of up to 64 KiB can follow the end record.
	tail := make([]byte, min(r.Size(), locator64Len+endLen+math.MaxUint16))
	if _, err := r.ReadAt(tail, r.Size()-int64(len(tail))); err != nil {
		return 0, 0, err
	}

	// Ignore a signature that is too close to the end of the file to start a complete record.
	searchLen := max(len(tail)-endLen+len(endMagic), 0)
	endOffset := bytes.LastIndex(tail[:searchLen], []byte(endMagic))
	if endOffset < 0 {
		return 0, 0, zip.ErrFormat
	}
	length = int64(le.Uint32(tail[endOffset+12:]))
	start = int64(le.Uint32(tail[endOffset+16:]))
	dirEnd := r.Size() - int64(len(tail)-endOffset) // where the directory must end

	// In a zip64 archive, a locator points to a second end record with the 64-bit offset and
	// length.
	if endOffset >= locator64Len && string(tail[endOffset-locator64Len:][:4]) == locator64Magic {
		b := make([]byte, end64Len)
		dirEnd = int64(le.Uint64(tail[endOffset-locator64Len+8:]))
		if _, err := r.ReadAt(b, dirEnd); err != nil || string(b[:4]) != end64Magic {
			return 0, 0, zip.ErrFormat
		}
		length = int64(le.Uint64(b[40:]))
		start = int64(le.Uint64(b[48:]))
	}

	// The directory must extend exactly to the end record. Otherwise we could miss some files.
	if start < 0 || length < 0 || start != dirEnd-length {
		return 0, 0, zip.ErrFormat
	}
	return start, length, nil
}

// applyZip64 replaces sizes and offsets that overflowed 32 bits with their values from the zip64
// extra field.
func (m *member) applyZip64(extra []byte) {
	const zip64Tag = 1
	for len(extra) >= 4 {
		tag, length := le.Uint16(extra), int(le.Uint16(extra[2:]))
		field := extra[4:min(4+length, len(extra))]
		extra = extra[4+len(field):]

		for _, n := range []*int64{&m.size, &m.compressedSize, &m.offset} {
			if tag == zip64Tag && *n == math.MaxUint32 && len(field) >= 8 {
				*n = int64(le.Uint64(field))
				field = field[8:]
			}
		}
	}
}

// raw returns a reader for the file's data without decompressing it.
func (m member) raw(archive io.ReaderAt) (*io.SectionReader, error) {
	h := make([]byte, localHeaderLen)
	if _, err := archive.ReadAt(h, m.offset); err != nil || string(h[:4]) != localHeaderMagic {
		return nil, zip.ErrFormat
	}
	if m.method != zip.Store && m.method != zip.Deflate {
		return nil, zip.ErrAlgorithm
	}

	nameLen, extraLen := int64(le.Uint16(h[26:])), int64(le.Uint16(h[28:]))
	return io.NewSectionReader(archive, m.offset+localHeaderLen+nameLen+extraLen, m.compressedSize), nil
}

// unpacker decompresses files from a zip and verifies their size and CRC. It reuses its buffers
// from one file to the next.
type unpacker struct {
	member   // the current file; its size field counts the bytes left to read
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
	u.member = m
	u.from = &u.buffer
	u.sum = crc32.NewIEEE()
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
	u.size -= int64(n)

	endsWrong := err == io.EOF && (u.size > 0 || u.sum.Sum32() != u.crc)
	if u.size < 0 || endsWrong {
		return 0, zip.ErrChecksum
	}
	return n, err
}

// writeGzip writes the file in gzip format (RFC 1952). It reuses the compressed stream and the CRC
// from the zip, because compressing the file again would allocate 1 MB per request.
func (m member) writeGzip(w io.Writer, archive io.ReaderAt) error {
	raw, err := m.raw(archive)
	if err != nil {
		return err
	}

	header := []byte{0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff} // deflate, no flags or time, unknown OS
	parts := []io.Reader{bytes.NewReader(header)}
	if m.method == zip.Deflate {
		parts = append(parts, raw)
	} else {
		// The file is not compressed, so wrap it in "stored" deflate blocks (RFC 1951, 3.2.4).
		for left := m.compressedSize; left > 0; left -= math.MaxUint16 {
			n := uint16(min(left, math.MaxUint16))
			blockHeader := le.AppendUint16(le.AppendUint16([]byte{0}, n), ^n)
			parts = append(parts, bytes.NewReader(blockHeader), io.LimitReader(raw, int64(n)))
		}
		parts = append(parts, bytes.NewReader([]byte{1, 0, 0, 0xff, 0xff})) // an empty final block
	}

	trailer := le.AppendUint32(le.AppendUint32(nil, m.crc), uint32(m.size))
	parts = append(parts, bytes.NewReader(trailer))
	_, err = io.Copy(w, io.MultiReader(parts...))
	return err
}
