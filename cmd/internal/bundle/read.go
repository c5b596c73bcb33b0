package bundle

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/remote/rules"
)

// Bundle is a bundle whose entries are located. Its files are verified when they are read. It is
// safe for concurrent use.
type Bundle struct {
	Contents
	Cut error // why the archive ends early, or nil

	data      io.ReaderAt
	digest    [sha256.Size]byte // of CONTENTS
	signature []byte
	entries   map[string]entry // by name; has each listed file
}

type entry struct {
	file   int   // index in Files
	offset int64 // 0: the archive lacks the file
}

// ErrMissing means that a file is listed, but not in the archive.
var ErrMissing = errors.New("the file is listed in " + ContentsName + ", but is not in the archive")

// begins reports whether head is the start of a bundle.
func begins(head []byte) bool {
	return len(head) >= block+len(magic) && bytes.HasPrefix(head, []byte(ContentsName+"\x00")) &&
		bytes.HasPrefix(head[block:], []byte(magic))
}

// Read locates the entries of the archive in data.
func Read(ctx context.Context, data io.ReaderAt, size int64) (*Bundle, error) {
	at := io.NewSectionReader(data, 0, size)
	t, b := tar.NewReader(at), &Bundle{data: data, entries: map[string]entry{}}
	text, err := readEntry(t, ContentsName, MaxContents)
	if err != nil {
		return nil, err
	}
	if b.Contents, err = ParseContents(text); err != nil {
		return nil, err
	}
	if b.signature, err = readEntry(t, SignatureName, rules.MaxSigned); err != nil {
		return nil, err
	}
	b.digest = sha256.Sum256(text)
	for i, f := range b.Files {
		b.entries[f.Name] = entry{file: i}
	}
	for ctx.Err() == nil {
		h, err := t.Next()
		if err == io.EOF {
			return b, nil
		}
		if err != nil {
			b.Cut = err
			return b, nil
		}
		offset, _ := at.Seek(0, io.SeekCurrent) // cannot fail
		if err := b.locate(h, offset, size); err != nil {
			return nil, fmt.Errorf("the entry %.200q %v, so modmirror export did not write this file", h.Name, err)
		}
	}
	return nil, context.Cause(ctx)
}

// readEntry reads the next entry, which must have this name.
func readEntry(t *tar.Reader, name string, limit int64) (text []byte, err error) {
	h, err := t.Next()
	if err == nil && (h.Name != name || h.Typeflag != tar.TypeReg || h.Size > limit) {
		return nil, fmt.Errorf("it has the entry %.200q of %d bytes in place of %s", h.Name, h.Size, name)
	}
	if err == nil {
		text, err = io.ReadAll(t)
	}
	if err != nil {
		return nil, fmt.Errorf("it is cut short or damaged in %s (%v); copy it again", name, err)
	}
	return text, nil
}

func (b *Bundle) locate(h *tar.Header, offset, end int64) error {
	e, listed := b.entries[h.Name]
	switch {
	case h.Typeflag != tar.TypeReg:
		return errors.New("is no regular file")
	case !listed:
		return errors.New("is not listed in " + ContentsName)
	case e.offset != 0:
		return errors.New("is in the archive twice")
	case h.Size != b.Files[e.file].Size:
		return fmt.Errorf("has %d bytes in place of %d", h.Size, b.Files[e.file].Size)
	case offset+h.Size <= end:
		b.entries[b.Files[e.file].Name] = entry{e.file, offset}
	}
	return nil
}

// Verify returns an error unless the key has signed the list of contents.
func (b *Bundle) Verify(key note.Verifier) error {
	st, err := rules.Open(b.signature, key, rules.KindBundle)
	if err == nil && st.Digest != b.digest {
		return fmt.Errorf("%s was changed after the export: %w", ContentsName, rules.ErrUnverified)
	}
	return err
}

// Lists reports whether the list of contents has a file.
func (b *Bundle) Lists(p Place) bool {
	_, listed := b.entries[p.Name()]
	return listed
}

// Has reports whether the archive has a file.
func (b *Bundle) Has(p Place) bool { return b.entries[p.Name()].offset != 0 }

// Open returns the bytes of a file. Errors match [ErrMissing] or [ErrAltered], or are those of the
// medium.
func (b *Bundle) Open(p Place) (io.Reader, error) {
	e := b.entries[p.Name()]
	if e.offset == 0 {
		return nil, ErrMissing
	}
	f := b.Files[e.file]
	return f.verify(io.NewSectionReader(b.data, e.offset, f.Size)), nil
}

// ReadFile is Open for a small file. Its errors name the file.
func (b *Bundle) ReadFile(p Place) (data []byte, err error) {
	r, err := b.Open(p)
	if err == nil {
		data, err = io.ReadAll(r)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", p.Name(), err)
	}
	return data, nil
}

// Places yields the place of each listed file, in the order of the list.
func (b *Bundle) Places(yield func(Place) bool) {
	for _, f := range b.Files {
		if p, err := ParseName(f.Name, b.Databases); err == nil && !yield(p) { // ParseContents has checked it
			return
		}
	}
}
