package repack

import (
	"archive/zip"
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/klauspost/compress/flate"

	"modmirror/mirror/artifact"
)

// ErrUnchanged means that a zip is served as it is, because repacking would gain nothing or exceed
// the go command's size limit. The decision depends only on the zip, so all nodes agree.
var ErrUnchanged = errors.New("the zip does not benefit from repacking")

// Sizes of the zip format's records, excluding file names (PKWARE APPNOTE.TXT, 4.3.7 to 4.3.16).
const (
	headersLen = 30 + 46 // local header plus central directory header, per entry
	endLen     = 22
	end64Len   = 56 + 20 // zip64 end records, needed for 65,535 entries or more
)

// A large zip is not repacked if it would grow by more than a factor of maxGrowth. A client can
// decompress such a zip faster than it could download the uncompressed copy. Also, a few small zips
// could expand to fill the cache of repacked zips.
const (
	maxGrowth = 16
	largeZip  = 1 << 20
)

// plan describes how a zip will be repacked.
type plan struct {
	original *zip.Reader
	files    []*zip.File // sorted by name, as the h1 hash requires
	size     int64       // the size of the repacked zip
}

// newPlan reads the directory of a zip that has passed [artifact.CheckZip].
func newPlan(r io.ReaderAt, size int64) (*plan, error) {
	z, err := zip.NewReader(r, size)
	if err != nil {
		return nil, damagedError(err)
	}

	p := &plan{original: z, files: slices.Clone(z.File), size: endLen}
	slices.SortFunc(p.files, func(a, b *zip.File) int { return strings.Compare(a.Name, b.Name) })
	if len(p.files) >= math.MaxUint16 {
		p.size += end64Len
	}

	// Add up the uncompressed sizes of all entries, and separately of the entries that are
	// compressed.
	var totalBytes, deflatedBytes int64
	for _, f := range p.files {
		n := int64(min(f.UncompressedSize64, artifact.MaxZip))
		totalBytes += n
		if f.CompressedSize64 < f.UncompressedSize64 {
			deflatedBytes += n
		}
		p.size += headersLen + 2*int64(len(f.Name)) + n
	}

	barelyCompressed := deflatedBytes <= totalBytes/20
	tooLarge := p.size > artifact.MaxZip || p.size > max(largeZip, maxGrowth*size)
	if barelyCompressed || tooLarge {
		return nil, ErrUnchanged
	}
	return p, nil
}

// buffers holds the reusable memory for repacking one zip.
type buffers struct {
	packed  *bufio.Reader
	inflate io.ReadCloser
	chunk   [64 << 10]byte
	out     *bufio.Writer
}

var bufferPool = sync.Pool{New: func() any {
	packed := bufio.NewReaderSize(nil, 64<<10)
	return &buffers{packed: packed, inflate: flate.NewReader(packed), out: bufio.NewWriterSize(nil, 256<<10)}
}}

// inflater is a [zip.Decompressor] that reuses b's buffers, so only one entry may be open at a
// time.
func (b *buffers) inflater(r io.Reader) io.ReadCloser {
	b.packed.Reset(r)
	_ = b.inflate.(flate.Resetter).Reset(b.packed, nil) // it never fails
	return b.inflate
}

// write writes the repacked zip to w, and returns the h1 hash of its files. It inflates, checks
// CRCs and hashes in a single pass. If the original is corrupt, the error matches
// [artifact.ErrDamaged].
func (p *plan) write(ctx context.Context, w io.Writer) (h1 string, err error) {
	b := bufferPool.Get().(*buffers)
	defer bufferPool.Put(b)
	b.out.Reset(w)
	p.original.RegisterDecompressor(zip.Deflate, b.inflater)

	// The h1 hash is the SHA-256 of a list that has each file's SHA-256 and name on one line.
	listHash, fileHash := sha256.New(), sha256.New()
	zipWriter := zip.NewWriter(b.out)
	for _, f := range p.files {
		entry, err := zipWriter.CreateRaw(storedHeader(f))
		if err != nil {
			return "", err
		}
		fileHash.Reset()
		if err := b.copyEntry(ctx, io.MultiWriter(entry, fileHash), f); err != nil {
			return "", err
		}
		fmt.Fprintf(listHash, "%x  %s\n", fileHash.Sum(nil), f.Name)
	}

	if err := errors.Join(zipWriter.Close(), b.out.Flush()); err != nil {
		return "", err
	}
	return "h1:" + base64.StdEncoding.EncodeToString(listHash.Sum(nil)), nil
}

// storedHeader returns the header for an uncompressed copy of f. It omits f's time, mode and
// comment, which the go command does not use.
func storedHeader(f *zip.File) *zip.FileHeader {
	const (
		version    = 20
		isUTF8     = 0x800
		january1st = 1<<5 | 1 // 1980-01-01, the earliest date that a zip can represent
	)

	h := &zip.FileHeader{
		Name:               f.Name,
		Method:             zip.Store,
		CreatorVersion:     version,
		ReaderVersion:      version,
		CRC32:              f.CRC32,
		CompressedSize64:   f.UncompressedSize64,
		UncompressedSize64: f.UncompressedSize64,
	}
	h.ModifiedDate = january1st //lint:ignore SA1019 CreateRaw does not read Modified
	if utf8.ValidString(f.Name) {
		h.Flags = isUTF8
	}
	return h
}

func (b *buffers) copyEntry(ctx context.Context, w io.Writer, f *zip.File) error {
	if f.UncompressedSize64 == 0 { // some programs write no deflate stream for an empty file
		return nil
	}

	r, err := f.Open() // the reader checks the size and the CRC
	if err != nil {
		return damagedError(err)
	}
	defer r.Close()

	for ctx.Err() == nil {
		n, readErr := r.Read(b.chunk[:])
		if _, err := w.Write(b.chunk[:n]); err != nil {
			return err
		}
		if readErr == io.EOF {
			return nil
		}
		if readErr != nil {
			return damagedError(readErr)
		}
	}
	return context.Cause(ctx)
}

func damagedError(err error) error {
	return fmt.Errorf("read the stored zip: %v: %w", err, artifact.ErrDamaged)
}
