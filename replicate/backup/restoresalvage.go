package backup

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"io/fs"
	"slices"
	"strings"
	"syscall"

	"filippo.io/age"
)

const (
	ageChunk = 64 << 10 // age authenticates this many bytes at a time; see c2sp.org/age
	tarBlock = 512      // each file of a tar starts at a multiple of this
)

// salvage unpacks the files in the intact chunks of a pack whose read has failed with readErr. It
// needs random access, which a bucket does not offer, and an intact header and last chunk.
func (s *encryptedSource) salvage(p pack, in *packUnpacker, readErr error) error {
	f, err := s.dir.open(in.ctx, p.file())
	if err != nil {
		return readErr
	}
	defer f.Close()

	file, ok := f.(io.ReaderAt)
	if !ok {
		return readErr
	}
	plain, size, err := age.DecryptReaderAt(file, p.File.Bytes, s.ids...)
	if err != nil {
		return readErr
	}

	in.prevName = ""
	for offset := int64(0); offset < size && in.ctx.Err() == nil; {
		r := &chunkReader{plain: plain, offset: offset}
		h, err := tar.NewReader(r).Next()
		if err == nil && (strings.HasPrefix(h.Name, "blobs/") || in.tileStores[tilePrefixOf(h.Name)] != nil) {
			r.offset = offset
			in.tarSource = &tarSource{name: p.file(), tar: tar.NewReader(r)}
			if err := in.unpackFiles(); r.err == nil {
				return err
			}
		}

		switch {
		case r.err == nil: // inside a file whose beginning is lost
			offset += tarBlock
		case errors.As(r.err, new(*fs.PathError)) && !errors.Is(r.err, syscall.EIO): // the chunk may be intact
			return r.err
		default:
			in.copier.damagedPacks = slices.Compact(append(in.copier.damagedPacks, p.file()))
			offset = (r.offset/ageChunk + 1) * ageChunk
		}
	}
	return context.Cause(in.ctx)
}

// chunkReader reads a decrypted pack up to the first unreadable chunk.
type chunkReader struct {
	plain  io.ReaderAt
	offset int64
	err    error // why the chunk at offset is unreadable
}

func (r *chunkReader) Read(p []byte) (int, error) {
	n, err := r.plain.ReadAt(p, r.offset)
	r.offset += int64(n)
	if err != nil && err != io.EOF {
		r.err = err
	}
	return n, err
}
