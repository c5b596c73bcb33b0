package artifact

import (
	"archive/zip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
)

// IDs of the extra fields that repeat information from an entry's header (APPNOTE.TXT, 4.5.3 and
// 4.6.9). Programs differ in which copy they trust: Info-ZIP's unzip uses the Unicode path, and
// archive/zip ignores it. The go command writes neither field.
const (
	zip64Field = 0x0001
	// unicodePathField identifies a field that holds a version byte, the CRC-32 of the name in the
	// header, and an alternative name.
	unicodePathField = 0x7075
)

// checkExtra validates the extra fields of a zip entry. They must not be truncated, give the entry
// a different name, or contain more than one zip64 field. It returns the contents of the zip64
// field, or nil if there is none.
func checkExtra(b []byte, name string) (sizes []byte, err error) {
	const (
		headerLen  = 4 // each field begins with a 16-bit ID and a 16-bit length
		nameOffset = 5 // offset of the name in a Unicode path field
	)

	le := binary.LittleEndian
	for len(b) > 0 {
		if len(b) < headerLen || int(le.Uint16(b[2:])) > len(b)-headerLen {
			return nil, errors.New("its extra fields are truncated")
		}
		id := le.Uint16(b)
		fieldLen := le.Uint16(b[2:])
		field := b[headerLen : headerLen+fieldLen]
		b = b[headerLen+len(field):]

		switch {
		case id == unicodePathField && (len(field) < nameOffset || string(field[nameOffset:]) != name):
			otherName := field[min(nameOffset, len(field)):]
			return nil, fmt.Errorf("an extra field gives it another name, %s", quote(string(otherName)))
		case id == zip64Field && sizes != nil:
			return nil, errors.New("two extra fields with zip64 sizes")
		case id == zip64Field:
			sizes = field
		}
	}

	return sizes, nil
}

// checkDirectoryExtra checks the extra fields of an entry in the central directory. They may
// contain a zip64 size only if the header announces it by setting the 32-bit size to 0xffffffff, as
// "zip -fz" does. Otherwise the entry would have two sizes, and programs differ in which one they
// use.
func checkDirectoryExtra(f *zip.File) error {
	sizes, err := checkExtra(f.Extra, f.Name)
	if err != nil {
		return err
	}

	wantLen := 0
	for _, size := range [...]uint32{f.UncompressedSize, f.CompressedSize} {
		if size == math.MaxUint32 {
			wantLen += 8
		}
	}
	if sizes != nil && (wantLen == 0 || len(sizes) != wantLen) {
		return errors.New("zip64 sizes in the directory that its header does not announce")
	}
	return nil
}

// checkLocalExtra checks the extra fields of a local header, and returns their zip64 sizes. The
// sizes must be present if and only if announced is true, meaning that the header's 32-bit sizes
// defer to zip64.
func checkLocalExtra(r io.ReaderAt, from, to int64, name string, announced bool) (packed, unpacked uint64, err error) {
	b := make([]byte, to-from)
	if err := readFull(r, b, from); err != nil {
		return 0, 0, err
	}

	sizes, err := checkExtra(b, name)
	switch {
	case err != nil:
		return 0, 0, err
	case !announced && sizes == nil:
		return 0, 0, nil
	case !announced:
		return 0, 0, errors.New("its local header has zip64 sizes that it does not announce")
	case len(sizes) != 16:
		return 0, 0, errors.New("its local header lacks the zip64 sizes that it announces")
	}

	return binary.LittleEndian.Uint64(sizes[8:]), binary.LittleEndian.Uint64(sizes), nil
}
