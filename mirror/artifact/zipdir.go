package artifact

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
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

// encryptedFlag is the header flag that is set if an entry is encrypted.
const encryptedFlag = 1

// directory holds the positions of a zip's central directory and entries.
type directory struct {
	start   int64    // offset of the central directory, which directly follows the last entry
	offsets []uint32 // offset of each entry's local header
	memory  int64    // estimated bytes of memory that one reader of the directory needs
}

// endRecord holds the information from a zip's end record, or from its zip64 end record.
type endRecord struct {
	entries   int64 // number of entries in the central directory
	dirSize   int64 // size of the central directory in bytes
	dirOffset int64 // offset of the central directory
	offset    int64 // offset of the record itself
}

// readDirectory walks the central directory and keeps only the offsets of the entries. This lets it
// refuse an oversized directory before archive/zip loads it into memory. The file must consist of
// exactly the entries, the directory, the end record and its comment, in that order.
func readDirectory(r io.ReaderAt, size int64) (directory, error) {
	end, err := readEndRecord(r, size)
	if err != nil {
		return directory{}, err
	}

	if end.dirSize > MaxZipDirectory {
		return directory{}, fmt.Errorf("a directory of %d bytes, more than the limit of %d",
			end.dirSize, MaxZipDirectory)
	}
	if end.entries > end.dirSize/directoryLen {
		return directory{}, fmt.Errorf("%d entries in a directory of %d bytes", end.entries, end.dirSize)
	}
	if min(end.entries, end.dirSize, end.dirOffset) < 0 || end.dirOffset != end.offset-end.dirSize {
		return directory{}, fmt.Errorf("bytes in front of the zip or behind its directory: the directory of %d bytes at %d does not end at %d",
			end.dirSize, end.dirOffset, end.offset)
	}

	return walkDirectory(r, end.entries, end.dirOffset, end.dirSize)
}

// readEndRecord finds and parses the end record, which locates the central directory.
func readEndRecord(r io.ReaderAt, size int64) (endRecord, error) {
	b, err := readEndBytes(r, size)
	if err != nil {
		return endRecord{}, err
	}

	le := binary.LittleEndian
	diskNumbers := le.Uint32(b[4:]) // two 16-bit fields
	entriesOnDisk := int64(le.Uint16(b[8:]))
	end := endRecord{
		entries:   int64(le.Uint16(b[10:])),
		dirSize:   int64(le.Uint32(b[12:])),
		dirOffset: int64(le.Uint32(b[16:])),
		offset:    size - int64(len(b)),
	}
	if diskNumbers != 0 || entriesOnDisk != end.entries {
		return endRecord{}, errors.New("more than one disk")
	}

	// If a field has its maximum value, the real value may be in a zip64 end record.
	if end.entries == math.MaxUint16 || end.dirSize == math.MaxUint32 || end.dirOffset == math.MaxUint32 {
		return readEnd64(r, end)
	}
	return end, nil
}

// readEndBytes returns the end record and its comment, which must be the last bytes of the file.
// Like archive/zip, it uses the last signature it finds. A fake signature inside the comment is
// rejected later, because no directory precedes it.
func readEndBytes(r io.ReaderAt, size int64) ([]byte, error) {
	// Few zips have a comment, so first try a short read that assumes there is none.
	if end, err := findEnd(r, size, endLen); err == nil {
		return end, nil
	}
	return findEnd(r, size, endLen+math.MaxUint16)
}

// findEnd searches the last n bytes of the file for the end record; see readEndBytes.
func findEnd(r io.ReaderAt, size, n int64) ([]byte, error) {
	b := make([]byte, min(size, n))
	if err := readFull(r, b, size-int64(len(b))); err != nil {
		return nil, err
	}

	// Ignore a signature that is too close to the end of the file to begin a complete record.
	magic := binary.LittleEndian.AppendUint32(nil, endMagic)
	at := bytes.LastIndex(b[:max(0, len(b)-endLen+len(magic))], magic)
	if at < 0 {
		return nil, fmt.Errorf("not a zip, or truncated: no end of a directory in %d bytes", size)
	}
	if comment := int(binary.LittleEndian.Uint16(b[at+20:])); at+endLen+comment != len(b) {
		return nil, fmt.Errorf("the end of the directory, with a comment of %d bytes, is not the end of the file: other bytes follow it",
			comment)
	}
	return b[at:], nil
}

// readEnd64 reads the zip64 end record and its locator, which directly precede the ordinary end
// record end32. If there is no zip64 record, it returns end32.
func readEnd64(r io.ReaderAt, end32 endRecord) (endRecord, error) {
	var b [end64Len + locator64Len]byte
	offset := end32.offset - int64(len(b))
	if offset < 0 {
		return end32, nil
	}
	if err := readFull(r, b[:], offset); err != nil {
		return endRecord{}, err
	}

	le := binary.LittleEndian
	end, locator := b[:end64Len], b[end64Len:]
	if le.Uint32(locator) != locator64Magic {
		return end32, nil
	}

	validLocator := le.Uint32(locator[4:]) == 0 && // the disk of the end record
		le.Uint64(locator[8:]) == uint64(offset) && // the offset of the end record
		le.Uint32(locator[16:]) == 1 // the number of disks

	recordSize := le.Uint64(end[4:])   // excludes the first 12 bytes
	diskNumbers := le.Uint64(end[16:]) // two 32-bit fields
	entriesOnDisk := le.Uint64(end[24:])
	entries := le.Uint64(end[32:])
	validEnd := le.Uint32(end) == end64Magic && recordSize == end64Len-12
	oneDisk := diskNumbers == 0 && entriesOnDisk == entries
	if !validLocator || !validEnd || !oneDisk {
		return endRecord{}, errors.New("malformed zip64 end of the directory")
	}

	return endRecord{
		entries:   int64(entries),
		dirSize:   int64(le.Uint64(end[40:])),
		dirOffset: int64(le.Uint64(end[48:])),
		offset:    offset,
	}, nil
}

// walkDirectory checks that the central directory consists of exactly n headers, and that the file
// names are within the limits.
func walkDirectory(r io.ReaderAt, n, start, length int64) (directory, error) {
	reader := bufio.NewReaderSize(io.NewSectionReader(r, start, length), 2*maxZipName)
	dir := directory{start: start, offsets: make([]uint32, 0, n)}
	var header [directoryLen]byte
	var namesCost int64 // sum over all names of length times number of path elements
	var previousName []byte

	for range n {
		if _, err := io.ReadFull(reader, header[:]); err != nil {
			return directory{}, fmt.Errorf("directory of %d entries is truncated: %w", n, err)
		}

		le := binary.LittleEndian
		nameLen := int(le.Uint16(header[28:]))
		extraLen := int(le.Uint16(header[30:]))
		commentLen := int(le.Uint16(header[32:]))
		disk := le.Uint16(header[34:])
		offset := le.Uint32(header[42:])
		if le.Uint32(header[:]) != directoryMagic || disk != 0 || offset == math.MaxUint32 {
			return directory{}, fmt.Errorf("malformed header of entry %d of the directory", len(dir.offsets))
		}
		if nameLen > maxZipName {
			return directory{}, fmt.Errorf("entry %d has a name of %d bytes, more than the limit of %d",
				len(dir.offsets), nameLen, maxZipName)
		}

		name, err := reader.Peek(nameLen)
		if err != nil {
			return directory{}, fmt.Errorf("directory of %d entries is truncated: %w", n, err)
		}
		namesCost += int64(nameLen) * int64(1+bytes.Count(name, []byte("/")))
		if namesCost > maxZipNames {
			return directory{}, fmt.Errorf("names too long and deep together: entry %d, %s",
				len(dir.offsets), quote(string(name)))
		}
		if flags := le.Uint16(header[8:]); flags&encryptedFlag != 0 {
			return directory{}, fmt.Errorf("entry %s: encrypted", quote(string(name)))
		}

		dir.memory += newFoldersMemory(name, previousName)
		previousName = append(previousName[:0], name...)
		if _, err := reader.Discard(nameLen + extraLen + commentLen); err != nil {
			return directory{}, fmt.Errorf("directory of %d entries is truncated: %w", n, err)
		}
		dir.offsets = append(dir.offsets, offset)
	}

	if _, err := reader.ReadByte(); err != io.EOF {
		return directory{}, fmt.Errorf("bytes between the %d entries of the directory and its end", n)
	}

	dir.memory += n*entryMemory + 3*length
	return dir, nil
}

// readFull fills b with the bytes of r at offset off. A short read is an error.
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
