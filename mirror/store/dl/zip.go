package dl

import (
	"encoding/binary"
	"hash/crc32"
	"io"
	"math"
	"strings"
	"unicode/utf8"
)

// This file writes the same bytes as a [zip.Writer] (PKWARE APPNOTE.TXT, section 4.3). That type keeps
// a header for each file until the end, which takes 2.5 MiB for each download.

const (
	zipVersion    = 20
	zip64Version  = 45
	madeOnUnix    = 3 << 8
	hasDescriptor = 0x8
	hasUTF8Name   = 0x800
	zipDate       = 20<<9 | 1<<5 | 1 // the date of modified, in the form of MS-DOS

	// The lengths of the records around a file's name and content.
	localHeaderLen, timeFieldLen, descriptorLen = 30, 9, 16
)

func (a *Archive) writeZip(w io.Writer, content func(io.Writer, entry) error) error {
	crcs, crc := make([]uint32, len(a.entries)), crc32.NewIEEE()
	hashed := io.MultiWriter(w, crc)

	var r record
	for i, e := range a.entries {
		r = r.text("PK\x03\x04").header(e, 0, 0).nameAndTime(e)
		if err := r.flush(w); err != nil {
			return err
		}
		if e.mode().IsDir() {
			continue
		}

		crc.Reset()
		if err := content(hashed, e); err != nil {
			return err
		}
		crcs[i] = crc.Sum32()
		r = r.text("PK\x07\x08").uint32s(crcs[i], uint32(e.size), uint32(e.size))
	}

	if err := r.flush(w); err != nil {
		return err
	}
	return a.writeZipDirectory(w, crcs)
}

// writeZipDirectory ends a zip. A module has at most 500 MiB, so sizes and offsets fit 32 bits.
func (a *Archive) writeZipDirectory(w io.Writer, crcs []uint32) error {
	const unixFile, unixDir, dosDir = 0x8000 << 16, 0x4000 << 16, 0x10

	var r record
	var offset, size uint32
	for i, e := range a.entries {
		kind, contentLen := uint32(unixFile), uint32(e.size)+descriptorLen
		if e.mode().IsDir() {
			kind, contentLen = unixDir|dosDir, 0
		}

		r = r.text("PK\x01\x02").uint16s(madeOnUnix|zipVersion).header(e, crcs[i], uint32(e.size))
		r = r.uint16s(0, 0, 0).uint32s(kind|uint32(e.mode().Perm())<<16, offset).nameAndTime(e)
		size += uint32(len(r))
		offset += localHeaderLen + uint32(len(e.name)) + timeFieldLen + contentLen
		if err := r.flush(w); err != nil {
			return err
		}
	}

	n := uint32(len(a.entries))
	if n >= math.MaxUint16 { // the zip64 records, in which a zero is the upper half of most numbers
		r = r.text("PK\x06\x06").uint32s(44, 0).uint16s(zip64Version, zip64Version)
		r = r.uint32s(0, 0, n, 0, n, 0, size, 0, offset, 0).text("PK\x06\x07").uint32s(0, offset+size, 0, 1)
		n = math.MaxUint16
	}
	r = r.text("PK\x05\x06").uint16s(0, 0, uint16(n), uint16(n)).uint32s(size, offset).uint16s(0)
	return r.flush(w)
}

// record builds the records of a zip. Its methods append to it.
type record []byte

// header appends the fields that the local header and the directory share.
func (r record) header(e entry, crc, size uint32) record {
	var flags uint16
	if !e.mode().IsDir() {
		flags = hasDescriptor
	}
	dependsOnEncoding := func(c rune) bool { return c < ' ' || c > '}' || c == '\\' }
	if utf8.ValidString(e.name) && strings.ContainsFunc(e.name, dependsOnEncoding) {
		flags |= hasUTF8Name
	}

	const stored, midnight = 0, 0
	r = r.uint16s(zipVersion, flags, stored, midnight, zipDate).uint32s(crc, size, size)
	return r.uint16s(uint16(len(e.name)), timeFieldLen)
}

func (r record) nameAndTime(e entry) record {
	return r.text(e.name).text("UT\x05\x00\x01").uint32s(uint32(modified.Unix()))
}

func (r record) text(s string) record { return append(r, s...) }

func (r record) uint16s(values ...uint16) record {
	for _, v := range values {
		r = binary.LittleEndian.AppendUint16(r, v)
	}
	return r
}

func (r record) uint32s(values ...uint32) record {
	for _, v := range values {
		r = binary.LittleEndian.AppendUint32(r, v)
	}
	return r
}

// flush writes r to w, and empties it.
func (r *record) flush(w io.Writer) error {
	_, err := w.Write(*r)
	*r = (*r)[:0]
	return err
}
