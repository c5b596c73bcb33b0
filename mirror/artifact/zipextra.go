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
	le := binary.LittleEndian
	for len(b) > 0 {
		if len(b) < 4 || int(le.Uint16(b[2:])) > len(b)-4 {
			return nil, errors.New("its extra fields are cut short")
		}
		id, field := le.Uint16(b), b[4:4+le.Uint16(b[2:])]
		b = b[4+len(field):]

		switch {
		case id == unicodePathField && (len(field) < 5 || string(field[5:]) != name):
			return nil, fmt.Errorf("an extra field gives it another name, %s",
				quote(string(field[min(5, len(field)):])))
		case id == zip64Field && sizes != nil:
			return nil, errors.New("two extra fields with zip64 sizes")
		case id == zip64Field:
			sizes = field
		}
	}

	return sizes, nil
}

// checkDirectoryExtra checks the extra fields of a directory entry. They may have a zip64 size only
// if the header announces it with 0xffffffff, as "zip -fz" does. Programs disagree about a size that
// is given twice.
func checkDirectoryExtra(f *zip.File) error {
	sizes, err := checkExtra(f.Extra, f.Name)
	if err != nil {
		return err
	}

	announced := 0
	for _, size := range [...]uint32{f.UncompressedSize, f.CompressedSize} {
		if size == math.MaxUint32 {
			announced += 8
		}
	}
	if sizes != nil && (announced == 0 || len(sizes) != announced) {
		return errors.New("zip64 sizes in the directory that its header does not announce")
	}
	return nil
}

// checkLocalExtra checks the extra fields of a local header, and returns their zip64 sizes. The
// sizes must be present if and only if the header announces them.
func checkLocalExtra(r io.ReaderAt, from, to int64, name string, announced bool) (packed, raw uint64, err error) {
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
