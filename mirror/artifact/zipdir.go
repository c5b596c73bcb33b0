package artifact

import (
	"archive/zip"
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
)

// A zip file describes each entry twice: in a local header before the entry's data, and in the
// central directory near the end of the file. A data descriptor with the CRC and sizes may follow
// the data. The end record, which comes last, says where the directory is.
//
// Some programs trust the directory, and others the local headers, so a crafted zip can show them
// different files. To prevent that, readDirectory first finds the offset of each entry. Then
// directory.check verifies that both descriptions agree, and that no bytes hide between entries.

// The signatures and sizes of the records in a zip file (APPNOTE.TXT of PKWARE, 4.3.7 to 4.3.16).
// All numbers in the records are little-endian.
const (
	localMagic     = 0x04034b50
	directoryMagic = 0x02014b50
	end64Magic     = 0x06064b50
	locator64Magic = 0x07064b50
	endMagic       = 0x06054b50

	descriptorMagic = 0x08074b50

	localLen     = 30 // excluding the file name and extra fields
	directoryLen = 46 // excluding the file name, extra fields and comment
	end64Len     = 56 // without extensible data, which no known program writes
	locator64Len = 20
	endLen       = 22 // without the comment
)

// directory holds the positions of a zip's central directory and entries.
type directory struct {
	start   int64    // offset of the first header, which is the end of the last entry
	offsets []uint32 // offset of each entry's local header
	memory  int64    // estimated bytes of memory that one reader of the directory needs
}

// readDirectory walks the central directory and keeps only the offsets, so that an oversized one
// is refused before it is parsed. It accepts only this layout: entries, directory, end, comment.
func readDirectory(r io.ReaderAt, size int64) (directory, error) {
	end, err := readEnd(r, size)
	if err != nil {
		return directory{}, err
	}

	le := binary.LittleEndian
	n := int64(le.Uint16(end[10:])) // the number of entries
	length := int64(le.Uint32(end[12:]))
	start := int64(le.Uint32(end[16:]))
	stop := size - int64(len(end))

	disks, entriesOnDisk := le.Uint32(end[4:]), int64(le.Uint16(end[8:]))
	if disks != 0 || entriesOnDisk != n {
		return directory{}, errors.New("more than one disk")
	}
	if n == math.MaxUint16 || length == math.MaxUint32 || start == math.MaxUint32 {
		if n, length, start, stop, err = readEnd64(r, n, length, start, stop); err != nil {
			return directory{}, err
		}
	}

	if length > MaxZipDirectory {
		return directory{}, fmt.Errorf("a directory of %d bytes, more than the limit of %d", length, MaxZipDirectory)
	}
	if n > length/directoryLen {
		return directory{}, fmt.Errorf("%d entries in a directory of %d bytes", n, length)
	}
	if min(n, length, start) < 0 || start != stop-length {
		return directory{}, fmt.Errorf("bytes in front of the zip or behind its directory: the directory of %d bytes at %d does not end at %d",
			length, start, stop)
	}

	return walkDirectory(r, n, start, length)
}

// readEnd returns the end record and its comment, which must be the last bytes of the file. Like
// archive/zip, it uses the last signature it finds. A fake signature inside the comment is rejected
// later, because no directory precedes it.
func readEnd(r io.ReaderAt, size int64) ([]byte, error) {
	// Few zips have a comment, so first try a short read that assumes there is none.
	if end, err := findEnd(r, size, endLen); err == nil {
		return end, nil
	}
	return findEnd(r, size, endLen+math.MaxUint16)
}

// findEnd searches the last n bytes of the file for the end record; see readEnd.
func findEnd(r io.ReaderAt, size, n int64) ([]byte, error) {
	b := make([]byte, min(size, n))
	if err := readFull(r, b, size-int64(len(b))); err != nil {
		return nil, err
	}

	at := bytes.LastIndex(b[:max(0, len(b)-endLen+4)], binary.LittleEndian.AppendUint32(nil, endMagic))
	if at < 0 {
		return nil, fmt.Errorf("not a zip, or cut short: no end of a directory in %d bytes", size)
	}
	if comment := int(binary.LittleEndian.Uint16(b[at+20:])); at+endLen+comment != len(b) {
		return nil, fmt.Errorf("the end of the directory, with a comment of %d bytes, is not the end of the file: other bytes follow it",
			comment)
	}
	return b[at:], nil
}

// readEnd64 reads the zip64 end record just before the offset stop. If there is no such record, it
// returns its arguments unchanged.
func readEnd64(r io.ReaderAt, n, length, start, stop int64) (n64, length64, start64, stop64 int64, err error) {
	var b [end64Len + locator64Len]byte
	if stop < int64(len(b)) {
		return n, length, start, stop, nil
	}
	if err := readFull(r, b[:], stop-int64(len(b))); err != nil {
		return 0, 0, 0, 0, err
	}

	le := binary.LittleEndian
	end, locator := b[:end64Len], b[end64Len:]
	if le.Uint32(locator) != locator64Magic {
		return n, length, start, stop, nil
	}

	stop -= int64(len(b))
	validLocator := le.Uint32(locator[4:]) == 0 && // the disk of the end record
		le.Uint64(locator[8:]) == uint64(stop) && // the offset of the end record
		le.Uint32(locator[16:]) == 1 // the number of disks
	validEnd := le.Uint32(end) == end64Magic && le.Uint64(end[4:]) == end64Len-12
	oneDisk := le.Uint64(end[16:]) == 0 && le.Uint64(end[24:]) == le.Uint64(end[32:])
	if !validLocator || !validEnd || !oneDisk {
		return 0, 0, 0, 0, errors.New("malformed zip64 end of the directory")
	}

	return int64(le.Uint64(end[32:])), int64(le.Uint64(end[40:])), int64(le.Uint64(end[48:])), stop, nil
}

// walkDirectory checks that the central directory consists of exactly n headers, and that the file
// names are within the limits.
func walkDirectory(r io.ReaderAt, n, start, length int64) (directory, error) {
	b := bufio.NewReaderSize(io.NewSectionReader(r, start, length), 2*maxZipName)
	d := directory{start: start, offsets: make([]uint32, 0, n)}
	var h [directoryLen]byte
	var namesCost int64
	var previousName []byte

	for range n {
		if _, err := io.ReadFull(b, h[:]); err != nil {
			return directory{}, fmt.Errorf("directory of %d entries is cut short: %w", n, err)
		}

		le := binary.LittleEndian
		nameLen := int(le.Uint16(h[28:]))
		extraLen := int(le.Uint16(h[30:]))
		commentLen := int(le.Uint16(h[32:]))
		disk := le.Uint16(h[34:])
		offset := le.Uint32(h[42:])
		if le.Uint32(h[:]) != directoryMagic || disk != 0 || offset == math.MaxUint32 {
			return directory{}, fmt.Errorf("malformed header of entry %d of the directory", len(d.offsets))
		}
		if nameLen > maxZipName {
			return directory{}, fmt.Errorf("entry %d has a name of %d bytes, more than the limit of %d",
				len(d.offsets), nameLen, maxZipName)
		}

		name, err := b.Peek(nameLen)
		if err != nil {
			return directory{}, fmt.Errorf("directory of %d entries is cut short: %w", n, err)
		}
		namesCost += int64(nameLen) * int64(1+bytes.Count(name, []byte("/")))
		if namesCost > maxZipNames {
			return directory{}, fmt.Errorf("names too long and deep together: entry %d, %s",
				len(d.offsets), quote(string(name)))
		}
		if flags := le.Uint16(h[8:]); flags&1 != 0 {
			return directory{}, fmt.Errorf("entry %s: encrypted", quote(string(name)))
		}

		d.memory += newFoldersMemory(name, previousName)
		previousName = append(previousName[:0], name...)
		if _, err := b.Discard(nameLen + extraLen + commentLen); err != nil {
			return directory{}, fmt.Errorf("directory of %d entries is cut short: %w", n, err)
		}
		d.offsets = append(d.offsets, offset)
	}

	if _, err := b.ReadByte(); err != io.EOF {
		return directory{}, fmt.Errorf("bytes between the %d entries of the directory and its end", n)
	}

	d.memory += n*entryMemory + 3*length
	return d, nil
}

// check compares each entry's local header and data descriptor with the directory. The entries must
// fill the file from offset 0 to the directory. This ensures that a streaming reader sees the same
// files as a program that uses the directory.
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
	h := buf[:min(localLen+len(f.Name), len(buf))]
	if next-off < int64(len(h)) {
		return 0, errors.New("overlaps the next one")
	}
	if err := readFull(r, h, off); err != nil {
		return 0, err
	}

	le := binary.LittleEndian
	if le.Uint32(h) != localMagic {
		return 0, errors.New("no local header where the directory says")
	}
	if nameLen := int(le.Uint16(h[26:])); nameLen != len(f.Name) || string(h[localLen:]) != f.Name {
		return 0, fmt.Errorf("its local header has another name, %s",
			quote(string(h[localLen:min(len(h), localLen+nameLen)])))
	}
	supported := f.Method == zip.Store || f.Method == zip.Deflate
	if method := le.Uint16(h[8:]); method != f.Method || !supported {
		return 0, fmt.Errorf("compressed by method %d, by %d in the local header", f.Method, method)
	}

	extra := off + int64(len(h))
	data := extra + int64(le.Uint16(h[28:]))
	if data > next || f.CompressedSize64 > uint64(next-data) {
		return 0, errors.New("overlaps the next one")
	}
	if err := checkLocalSizes(r, f, h, extra, data); err != nil {
		return 0, err
	}

	end = data + int64(f.CompressedSize64)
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

// checkLocalSizes compares the local header h and its extra fields with the directory. The fields
// lie between the offsets extra and data. If f has a data descriptor, the header may have zeros.
func checkLocalSizes(r io.ReaderAt, f *zip.File, h []byte, extra, data int64) error {
	le := binary.LittleEndian
	if flags := le.Uint16(h[6:]); flags != f.Flags {
		return fmt.Errorf("flags %#x, %#x in the local header", f.Flags, flags)
	}
	if err := checkDirectoryExtra(f); err != nil {
		return err
	}

	packed, raw := uint64(le.Uint32(h[18:])), uint64(le.Uint32(h[22:]))
	announced := packed == math.MaxUint32 && raw == math.MaxUint32
	packed64, raw64, err := checkLocalExtra(r, extra, data, f.Name, announced)
	if err != nil {
		return err
	}
	if announced {
		packed, raw = packed64, raw64
	}

	same := func(local, want uint64) bool { return local == want || local == 0 && f.Flags&hasDescriptor != 0 }
	crc := uint64(le.Uint32(h[14:]))
	if !same(crc, uint64(f.CRC32)) || !same(packed, f.CompressedSize64) || !same(raw, f.UncompressedSize64) {
		return errors.New("its local header has another checksum or other sizes")
	}
	return nil
}

// checkDescriptor checks that the bytes between two offsets are the data descriptor of f. It has an
// optional signature, the checksum, and two sizes of 4 or 8 bytes each (APPNOTE.TXT, 4.3.9).
func checkDescriptor(r io.ReaderAt, f *zip.File, from, to int64) error {
	var buf [24]byte
	n := to - from
	if !slices.Contains([]int64{12, 16, 20, 24}, n) {
		return fmt.Errorf("%d bytes behind it, which are no data descriptor and belong to no entry", n)
	}

	b := buf[:n]
	if err := readFull(r, b, from); err != nil {
		return err
	}

	le := binary.LittleEndian
	validMagic := true
	if n == 16 || n == 24 {
		validMagic = le.Uint32(b) == descriptorMagic
		b = b[4:]
	}
	packed, raw := uint64(le.Uint32(b[4:])), uint64(le.Uint32(b[8:]))
	if len(b) == 20 {
		packed, raw = le.Uint64(b[4:]), le.Uint64(b[12:])
	}

	sameSizes := packed == f.CompressedSize64 && raw == f.UncompressedSize64
	if !validMagic || le.Uint32(b) != f.CRC32 || !sameSizes {
		return errors.New("its data descriptor has another checksum or other sizes")
	}
	return nil
}

// readFull fills b from off. A short read is an error.
func readFull(r io.ReaderAt, b []byte, off int64) error {
	n, err := r.ReadAt(b, off)
	if n == len(b) {
		return nil
	}
	if err == nil || err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return err
}

// readAhead buffers small sequential reads, because the descriptor of one entry and the header of
// the next are adjacent, and many entries are small. It is not safe for concurrent use.
type readAhead struct {
	r    io.ReaderAt
	from int64
	n    int // number of valid bytes in buf, read at offset from
	buf  [8 << 10]byte
}

func (a *readAhead) ReadAt(p []byte, off int64) (int, error) {
	if len(p) > len(a.buf) {
		return a.r.ReadAt(p, off)
	}

	if off < a.from || off+int64(len(p)) > a.from+int64(a.n) {
		n, err := a.r.ReadAt(a.buf[:], off)
		a.from, a.n = off, n
		if n < len(p) {
			return copy(p, a.buf[:n]), err
		}
	}
	return copy(p, a.buf[off-a.from:a.n]), nil
}
