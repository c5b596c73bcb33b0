package bundle

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"iter"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/bounded"
)

// Signed is a CONTENTS file together with its signature.
type Signed struct {
	Created   time.Time
	Text      *io.SectionReader // the CONTENTS file
	Signature []byte
	Files     iter.Seq[Entry] // the files listed in Text
}

// Write writes a bundle. It calls open for each file of c in order, and reads exactly the listed
// number of bytes from the result.
func Write(w io.Writer, c Signed, open func(Entry) (io.Reader, error)) error {
	out := &bounded.Counter{To: w}
	t := tar.NewWriter(out)
	buffer := make([]byte, 256<<10)
	add := func(name string, size int64, r io.Reader) error {
		err := t.WriteHeader(&tar.Header{
			Typeflag: tar.TypeReg,
			Name:     name,
			Size:     size,
			Mode:     0o644,
			ModTime:  c.Created,
		})
		if err == nil {
			_, err = io.CopyBuffer(t, r, buffer)
		}
		return err
	}

	if err := add(ContentsName, c.Text.Size(), c.Text); err != nil {
		return err
	}
	if err := add(SignatureName, int64(len(c.Signature)), bytes.NewReader(c.Signature)); err != nil {
		return err
	}

	for f := range c.Files {
		r, err := open(f)
		if err == nil {
			err = add(f.Name, f.Size, f.verify(r))
		}
		if err != nil {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
	}

	if err := t.Close(); err != nil {
		return err
	}
	padding := (recordSize - out.Bytes%recordSize) % recordSize
	_, err := w.Write(make([]byte, padding))
	return err
}

// The tar block and record sizes, in bytes. Bundles are padded to a whole record, because "tar
// --delete" corrupts an archive that is not.
const (
	blockSize  = 512
	recordSize = 20 * blockSize
)

// Cost returns upper bounds for the number of bytes that f adds to the whole bundle and to
// CONTENTS.
func (f File) Cost() (total, listed int64) {
	const (
		lineOverhead     = 2*sha256.Size + 16 // the digest in hex, the size and the separators
		maxShortName     = 100                // a longer name may need an extended tar header
		extendedOverhead = 32                 // the bytes of that header besides the name
	)

	padded := func(size int64) int64 { return (size + blockSize - 1) / blockSize * blockSize }
	nameSize := int64(len(f.Name))
	listed = nameSize + lineOverhead
	total = blockSize + padded(f.Size) + listed
	if nameSize > maxShortName {
		total += blockSize + padded(nameSize+extendedOverhead)
	}
	return total, listed
}

// ErrAltered means that a file does not have the listed SHA-256.
var ErrAltered = errors.New("its SHA-256 is not the one in " + ContentsName)

// verify returns a reader for the next f.Size bytes of r. Its last Read fails with [ErrAltered] if
// they do not match f.Digest.
func (f File) verify(r io.Reader) io.Reader {
	return &verifier{r: r, sum: sha256.New(), want: f.Digest, remaining: f.Size}
}

type verifier struct {
	r         io.Reader
	sum       hash.Hash
	want      artifact.Digest
	remaining int64
}

func (v *verifier) Read(p []byte) (n int, err error) {
	if v.remaining > 0 {
		n, err = v.r.Read(p[:min(int64(len(p)), v.remaining)])
		v.sum.Write(p[:n])
		v.remaining -= int64(n)
	}

	switch {
	case v.remaining > 0 && err == io.EOF:
		return n, io.ErrUnexpectedEOF
	case v.remaining > 0:
		return n, err
	case artifact.Digest(v.sum.Sum(nil)) != v.want:
		return 0, ErrAltered
	}
	return n, io.EOF
}
