package bundle

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/base/units"
	"modmirror/mirror/remote/rules"
)

// Bundle is an open bundle, with an index of its files. Each file is verified when it is read. A
// Bundle is safe for concurrent use.
type Bundle struct {
	Contents
	// DamageErr is non-nil if the archive is truncated or damaged. Files before that point are still
	// readable.
	DamageErr error

	data      io.ReaderAt
	digest    [sha256.Size]byte // the SHA-256 of CONTENTS
	signature []byte
	// entries indexes every file listed in CONTENTS. An offset of 0 means that the file is missing
	// from the archive.
	entries Index
	// listEnd is the position in entries at which the rows parsed from CONTENTS end. Later rows
	// repeat those files with their offsets.
	listEnd int64
}

// ErrMissing means that a file is listed, but not in the archive.
var ErrMissing = errors.New("the file is listed in " + ContentsName + ", but is not in the archive")

// isBundleStart reports whether head is the start of a bundle.
func isBundleStart(head []byte) bool {
	return len(head) >= blockSize+len(magic) && bytes.HasPrefix(head, []byte(ContentsName+"\x00")) &&
		bytes.HasPrefix(head[blockSize:], []byte(magic))
}

// Read scans the archive in data, and records the offset of each file in index, which must be
// empty.
func Read(ctx context.Context, data io.ReaderAt, size int64, index Index) (*Bundle, error) {
	archive := io.NewSectionReader(data, 0, size)
	t := tar.NewReader(archive)
	b := &Bundle{data: data, entries: index}
	if err := b.readContents(t); err != nil {
		return nil, err
	}

	for ctx.Err() == nil {
		h, err := t.Next()
		if err == io.EOF {
			return b, b.Err()
		}
		if err != nil {
			b.DamageErr = err
			return b, b.Err()
		}

		offset, _ := archive.Seek(0, io.SeekCurrent) // cannot fail
		if err := b.locate(h, offset, size); err != nil {
			err = fmt.Errorf("the entry %.200q %v, so modmirror export did not write this file", h.Name, err)
			return nil, cmp.Or(b.Err(), err)
		}
	}
	return nil, context.Cause(ctx)
}

// readContents reads CONTENTS and its signature. It hashes and parses in a single pass, so the file
// cannot be changed between the two.
func (b *Bundle) readContents(t *tar.Reader) error {
	sum := sha256.New()
	err := readEntry(t, ContentsName, MaxContents, func() (err error) {
		b.Contents, err = parseContents(io.TeeReader(t, sum), b.entries)
		return err
	})
	if err != nil {
		return err
	}
	b.digest = [sha256.Size]byte(sum.Sum(nil))
	b.listEnd = b.entries.End()

	return readEntry(t, SignatureName, rules.MaxSigned, func() (err error) {
		b.signature, err = io.ReadAll(t)
		return err
	})
}

// readEntry advances to the next tar entry, which must have the given name, and calls read. If the
// entry is truncated or damaged, it reports that instead of the callback's error.
func readEntry(t *tar.Reader, name string, limit int64, read func() error) error {
	damaged := func(err error) error {
		return fmt.Errorf("it is truncated or damaged in %s (%v); copy it again", name, err)
	}

	h, err := t.Next()
	if err != nil {
		return damaged(err)
	}
	if h.Name != name || h.Typeflag != tar.TypeReg {
		return fmt.Errorf("it has the entry %.200q instead of %s", h.Name, name)
	}
	if h.Size > limit {
		return fmt.Errorf("its %s is larger than the limit of %s, so modmirror export did not write this file",
			name, units.FormatSize(limit))
	}

	readErr := read()
	// Drain the entry. This also reveals an I/O error that the callback ran into, because a
	// tar.Reader keeps returning its first error.
	if _, err := io.Copy(io.Discard, t); err != nil {
		return damaged(err)
	}
	return readErr
}

// locate checks a tar entry against CONTENTS and records its offset in the index. A truncated entry
// is not recorded, so it counts as missing.
func (b *Bundle) locate(h *tar.Header, offset, end int64) error {
	e, listed := b.entries.Find(h.Name)
	switch {
	case h.Typeflag != tar.TypeReg:
		return errors.New("is not a regular file")
	case !listed:
		return errors.New("is not listed in " + ContentsName)
	case e.Offset != 0:
		return errors.New("is in the archive twice")
	case h.Size != e.Size:
		return fmt.Errorf("has %d bytes instead of %d", h.Size, e.Size)
	case offset+h.Size <= end:
		b.entries.Add(Entry{File: e.File, Offset: offset})
	}
	return nil
}

// Verify checks that the bundle's CONTENTS file was signed with the given key.
func (b *Bundle) Verify(key note.Verifier) error {
	st, err := rules.Open(b.signature, key, rules.KindBundle)
	if err == nil && st.Digest != b.digest {
		return fmt.Errorf("%s was changed after the export: %w", ContentsName, rules.ErrUnverified)
	}
	return err
}

// Lists reports whether CONTENTS lists the file p.
func (b *Bundle) Lists(p Place) bool {
	_, listed := b.entries.Find(p.Name())
	return listed
}

// Has reports whether the file p is actually present in the archive.
func (b *Bundle) Has(p Place) bool {
	e, _ := b.entries.Find(p.Name())
	return e.Offset != 0
}

// Err returns the first I/O error of the index. After such an error, files may appear to be
// unlisted, and none can be opened.
func (b *Bundle) Err() error { return b.entries.Err() }

// Open returns a reader that verifies the file p as it is read. Apart from I/O errors, it fails
// with [ErrMissing] or [ErrAltered].
func (b *Bundle) Open(p Place) (_ io.Reader, size int64, _ error) {
	e, _ := b.entries.Find(p.Name())
	if err := b.Err(); err != nil {
		return nil, 0, err
	}
	if e.Offset == 0 {
		return nil, 0, ErrMissing
	}
	return e.verify(io.NewSectionReader(b.data, e.Offset, e.Size)), e.Size, nil
}

// ReadFile reads and verifies a small file. Its errors include the file name.
func (b *Bundle) ReadFile(p Place) (data []byte, err error) {
	r, _, err := b.Open(p)
	if err == nil {
		data, err = io.ReadAll(r)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", p.Name(), err)
	}
	return data, nil
}

// Places yields the parsed name of each file in CONTENTS, in order.
func (b *Bundle) Places(yield func(Place) bool) {
	for f := range b.entries.Entries(0, b.listEnd) {
		// ParseName cannot fail here, because parseContents has validated every name.
		if p, err := ParseName(f.Name, b.Databases); err == nil && !yield(p) {
			return
		}
	}
}
