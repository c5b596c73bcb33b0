package source

import (
	"archive/tar"
	"archive/zip"
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/klauspost/compress/zstd"

	"modmirror/replicate/backup"
	"modmirror/replicate/catalog"
)

// Open opens a stopped node's directory, a modmirror backup, or a zip or tar archive of a module
// store. It detects the format from the content. Temporary files go into the work directory, which
// must be empty.
func Open(ctx context.Context, name, work string, ids backup.Identities) (Source, error) {
	if backup.IsNodeDir(name) {
		return openNode(ctx, name, work)
	}
	if fi, err := os.Stat(name); err != nil || !fi.Mode().IsRegular() {
		return OpenBackup(ctx, name, work, ids)
	}

	root, err := os.OpenRoot(work)
	if err != nil {
		return nil, err
	}
	defer root.Close()

	u := &unpacker{root: root}
	err = u.readArchive(ctx, name)
	switch {
	case errors.Is(err, errNoArchive):
		return OpenBackup(ctx, name, work, ids)
	case err != nil:
		return nil, fmt.Errorf("read %s: %w", name, err)
	}

	s, err := OpenDir(ctx, work)
	if errors.Is(err, errNoVersions) {
		err = fmt.Errorf("the archive %s %w", name, errNoVersions)
	}
	return s, err
}

var (
	errNoArchive = errors.New("not the archive of a store")
	errUnpack    = errors.New("unpack it, and import the result")
)

func damagedArchive(err error) error {
	return fmt.Errorf("the archive is truncated or damaged: %w; copy it again", err)
}

// The magic numbers with which archives and compressed files begin.
const (
	zipMagic      = "PK\x03\x04"
	emptyZipMagic = "PK\x05\x06"
	gzipMagic     = "\x1f\x8b"
	bzip2Magic    = "BZh"
	zstdMagic     = "\x28\xb5\x2f\xfd"
	pzstdMagic    = "\x50\x2a\x4d\x18" // a skippable zstd frame, which pzstd writes first
	xzMagic       = "\xfd7zXZ"
	sevenZipMagic = "7z\xbc\xaf"
	rarMagic      = "Rar!"
	lz4Magic      = "\x04\x22\x4d\x18"
)

// readArchive detects the format of the named file, and extracts the module files from it. It
// returns errNoArchive for a modmirror backup or an unrecognized format.
func (u *unpacker) readArchive(ctx context.Context, name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()

	in := bufio.NewReader(f)
	// Ignore a short read. A file smaller than a tar header may still be in another format.
	head, _ := in.Peek(tarHeaderSize)
	begins := func(magic string) bool { return bytes.HasPrefix(head, []byte(magic)) }

	var plain io.Reader
	switch {
	case isTar(head):
		// A tar file whose first entry is the catalog is a modmirror backup, which the caller opens
		// with OpenBackup instead.
		if begins(catalog.Name + "\x00") {
			return errNoArchive
		}
		plain = in
	case begins(zipMagic), begins(emptyZipMagic):
		return u.readZip(ctx, f)
	case begins(gzipMagic):
		if plain, err = gzip.NewReader(in); err != nil {
			return damagedArchive(err)
		}
	case begins(bzip2Magic):
		plain = bzip2.NewReader(in)
	case begins(zstdMagic), begins(pzstdMagic):
		z, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1))
		if err != nil {
			return err
		}
		defer z.Close()
		plain = z
	case begins(xzMagic), begins(sevenZipMagic), begins(rarMagic), begins(lz4Magic):
		return fmt.Errorf("the formats xz, 7z, rar and lz4 are not supported; %w", errUnpack)
	default:
		return errNoArchive
	}
	return u.readTar(ctx, plain)
}

const tarHeaderSize = 512 // size of a tar header in bytes

func isTar(head []byte) bool {
	const magicOffset = 257
	return len(head) == tarHeaderSize && bytes.HasPrefix(head[magicOffset:], []byte("ustar"))
}

func (u *unpacker) readTar(ctx context.Context, plain io.Reader) error {
	in := bufio.NewReader(plain)
	head, err := in.Peek(tarHeaderSize)
	if err != nil && err != io.EOF {
		return damagedArchive(err)
	}
	if !isTar(head) {
		return fmt.Errorf("the compressed file is not a tar; %w", errUnpack)
	}

	t := tar.NewReader(in)
	for ctx.Err() == nil {
		h, err := t.Next()
		switch {
		case err == io.EOF:
			// Read to the end, so that the decompressor verifies its trailing checksum.
			if _, err := io.Copy(io.Discard, in); err != nil {
				return damagedArchive(err)
			}
			return nil
		case err != nil:
			return damagedArchive(err)
		case h.Typeflag == tar.TypeLink:
			err = u.addHardLink(h.Name, h.Linkname)
		case h.Typeflag != tar.TypeXGlobalHeader:
			err = u.add(h.Name, h.FileInfo().Mode(), func() (io.ReadCloser, error) { return io.NopCloser(t), nil })
		}
		if err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

func (u *unpacker) readZip(ctx context.Context, f *os.File) error {
	fi, err := f.Stat()
	if err != nil {
		return err
	}
	z, err := zip.NewReader(f, fi.Size())
	if err != nil {
		return damagedArchive(err)
	}

	// Bit 0 of an entry's flags indicates encryption. See section 4.4.4 of the zip specification,
	// APPNOTE.TXT.
	const encrypted = 1
	for _, e := range z.File {
		if e.Flags&encrypted != 0 || e.Method != zip.Store && e.Method != zip.Deflate {
			return fmt.Errorf("the zip is encrypted, or its compression is not supported; %w", errUnpack)
		}
		if err := errors.Join(context.Cause(ctx), u.add(e.Name, e.Mode(), e.Open)); err != nil {
			return err
		}
	}
	return nil
}
