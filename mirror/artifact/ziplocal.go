package artifact

import (
	"archive/zip"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
)

// check compares each entry's local header and data descriptor with the zip's central directory.
// The entries must fill the file from offset 0 to the directory. This ensures that a streaming
// reader sees the same files as a program that uses the directory.
func (d directory) check(ctx context.Context, r io.ReaderAt, files []*zip.File) error {
	if len(files) != len(d.offsets) {
		return fmt.Errorf("a directory of %d entries reads as %d", len(d.offsets), len(files))
	}

	order := indexes(len(files))
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(d.offsets[a], d.offsets[b]) })

	var pos int64
	r = &readAhead{r: r}
	buf := make([]byte, localLen+maxZipName)
	for i, n := range order {
		if err := ctx.Err(); err != nil {
			return err
		}

		f := files[n]
		next := d.start
		if i+1 < len(order) {
			next = int64(d.offsets[order[i+1]])
		}
		if off := int64(d.offsets[n]); off != pos {
			return fmt.Errorf("entry %s begins at %d, not at %d: bytes in front of it that belong to no entry",
				quote(f.Name), off, pos)
		}

		end, err := checkLocal(r, f, pos, next, buf)
		if err != nil {
			return fmt.Errorf("entry %s: %w", quote(f.Name), err)
		}
		pos = end
	}

	if pos != d.start {
		return fmt.Errorf("%d bytes in front of the directory that belong to no entry", d.start-pos)
	}
	return nil
}

// checkLocal checks the local header of f at offset off, and returns the offset where the entry
// ends. The entry must not extend past the offset next.
func checkLocal(r io.ReaderAt, f *zip.File, off, next int64, buf []byte) (end int64, err error) {
	header := buf[:min(localLen+len(f.Name), len(buf))]
	if next-off < int64(len(header)) {
		return 0, errors.New("overlaps the next one")
	}
	if err := readFull(r, header, off); err != nil {
		return 0, err
	}

	le := binary.LittleEndian
	if le.Uint32(header) != localMagic {
		return 0, errors.New("no local header where the directory says")
	}
	if nameLen := int(le.Uint16(header[26:])); nameLen != len(f.Name) || string(header[localLen:]) != f.Name {
		return 0, fmt.Errorf("its local header has another name, %s",
			quote(string(header[localLen:min(len(header), localLen+nameLen)])))
	}
	supported := f.Method == zip.Store || f.Method == zip.Deflate
	if method := le.Uint16(header[8:]); method != f.Method || !supported {
		return 0, fmt.Errorf("compressed by method %d, by %d in the local header", f.Method, method)
	}

	extraOffset := off + int64(len(header))
	extraLen := int64(le.Uint16(header[28:]))
	dataOffset := extraOffset + extraLen
	if dataOffset > next || f.CompressedSize64 > uint64(next-dataOffset) {
		return 0, errors.New("overlaps the next one")
	}
	if err := checkLocalSizes(r, f, header, extraOffset, dataOffset); err != nil {
		return 0, err
	}

	end = dataOffset + int64(f.CompressedSize64)
	if f.Flags&hasDescriptor == 0 {
		return end, nil // the caller checks for a gap before the next entry
	}
	if err := checkDescriptor(r, f, end, next); err != nil {
		return 0, err
	}
	return next, nil
}

// hasDescriptor is the header flag that is set if an entry's checksum and sizes are stored after
// its data.
const hasDescriptor = 8

// checkLocalSizes compares the local header and its extra fields with f, the entry in the zip's
// central directory. The extra fields lie between extraOffset and dataOffset. If f has a data
// descriptor, the CRC and sizes in the local header may be zero, because the real values follow the
// data.
func checkLocalSizes(r io.ReaderAt, f *zip.File, header []byte, extraOffset, dataOffset int64) error {
	le := binary.LittleEndian
	if flags := le.Uint16(header[6:]); flags != f.Flags {
		return fmt.Errorf("flags %#x, %#x in the local header", f.Flags, flags)
	}
	if err := checkDirectoryExtra(f); err != nil {
		return err
	}

	packed, unpacked := uint64(le.Uint32(header[18:])), uint64(le.Uint32(header[22:]))
	isZip64 := packed == math.MaxUint32 && unpacked == math.MaxUint32
	packed64, unpacked64, err := checkLocalExtra(r, extraOffset, dataOffset, f.Name, isZip64)
	if err != nil {
		return err
	}
	if isZip64 {
		packed, unpacked = packed64, unpacked64
	}

	same := func(local, want uint64) bool { return local == want || local == 0 && f.Flags&hasDescriptor != 0 }
	crc := uint64(le.Uint32(header[14:]))
	if !same(crc, uint64(f.CRC32)) || !same(packed, f.CompressedSize64) || !same(unpacked, f.UncompressedSize64) {
		return errors.New("its local header has another checksum or other sizes")
	}
	return nil
}

// checkDescriptor checks that the bytes between two offsets are the data descriptor of f. A
// descriptor consists of an optional signature, the checksum, and two sizes of 4 or 8 bytes each
// (APPNOTE.TXT, 4.3.9).
func checkDescriptor(r io.ReaderAt, f *zip.File, from, to int64) error {
	var buf [24]byte
	n := to - from
	if !slices.Contains([]int64{12, 16, 20, 24}, n) {
		return fmt.Errorf("%d bytes after it, which are not a data descriptor and belong to no entry", n)
	}

	b := buf[:n]
	if err := readFull(r, b, from); err != nil {
		return err
	}

	le := binary.LittleEndian
	validMagic := true
	if hasMagic := n == 16 || n == 24; hasMagic {
		validMagic = le.Uint32(b) == descriptorMagic
		b = b[4:]
	}
	packed, unpacked := uint64(le.Uint32(b[4:])), uint64(le.Uint32(b[8:]))
	if isZip64 := len(b) == 20; isZip64 {
		packed, unpacked = le.Uint64(b[4:]), le.Uint64(b[12:])
	}

	sameSizes := packed == f.CompressedSize64 && unpacked == f.UncompressedSize64
	if !validMagic || le.Uint32(b) != f.CRC32 || !sameSizes {
		return errors.New("its data descriptor has another checksum or other sizes")
	}
	return nil
}

// readAhead buffers small sequential reads, because the descriptor of one entry and the header of
// the next are adjacent, and many entries are small. It is not safe for concurrent use.
type readAhead struct {
	r      io.ReaderAt
	offset int64
	n      int // number of valid bytes in buf, which were read at offset
	buf    [8 << 10]byte
}

func (a *readAhead) ReadAt(p []byte, off int64) (int, error) {
	if len(p) > len(a.buf) {
		return a.r.ReadAt(p, off)
	}

	if off < a.offset || off+int64(len(p)) > a.offset+int64(a.n) {
		n, err := a.r.ReadAt(a.buf[:], off)
		a.offset, a.n = off, n
		if n < len(p) {
			return copy(p, a.buf[:n]), err
		}
	}
	return copy(p, a.buf[off-a.offset:a.n]), nil
}
