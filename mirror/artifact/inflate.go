package artifact

import (
	"archive/zip"
	"bufio"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"sync"

	"github.com/klauspost/compress/flate"
)

// inflater decompresses zip entries. Unlike archive/zip, it detects unused bytes after the
// compressed data. A program that reads the zip as a stream could take those for another entry.
type inflater struct {
	compressed *bufio.Reader // an io.ByteReader, so that flate does not read ahead
	flate      io.ReadCloser
	buf        [64 << 10]byte
}

var inflaters = sync.Pool{New: func() any {
	packed := bufio.NewReaderSize(nil, 32<<10)
	return &inflater{compressed: packed, flate: flate.NewReader(packed)}
}}

// inflate passes the contents of f to the callback. It checks the declared size and CRC, and that
// no compressed bytes remain. It fails as soon as the size is exceeded.
func (in *inflater) inflate(ctx context.Context, f *zip.File, write func([]byte)) error {
	raw, err := f.OpenRaw()
	if err != nil {
		return err
	}
	in.compressed.Reset(raw)
	defer in.compressed.Reset(nil) // so that the pooled inflater does not keep the zip alive

	contents := io.Reader(in.compressed)
	if f.Method == zip.Deflate && f.CompressedSize64 > 0 {
		if err := in.flate.(flate.Resetter).Reset(in.compressed, nil); err != nil {
			return err
		}
		contents = in.flate
	}

	// As in archive/zip, a CRC of 0 means "not set", unless the entry has a data descriptor.
	hasCRC := f.CRC32 != 0 || f.Flags&hasDescriptor != 0
	crc, n, err := in.copy(ctx, contents, f.UncompressedSize64, write)
	switch {
	case err != nil:
		return err
	case n != f.UncompressedSize64:
		return fmt.Errorf("not the %d bytes that it declares", f.UncompressedSize64)
	case hasCRC && crc != f.CRC32:
		return zip.ErrChecksum
	}

	switch _, err := in.compressed.ReadByte(); err {
	case io.EOF:
		return nil
	case nil:
		return errors.New("bytes after the end of its compressed data")
	default:
		return err
	}
}

// copy passes the bytes of r to the callback, and returns their CRC and total length. It stops at
// EOF, or after more than limit bytes.
func (in *inflater) copy(
	ctx context.Context, r io.Reader, limit uint64, write func([]byte),
) (crc uint32, n uint64, err error) {
	for n <= limit {
		if err := ctx.Err(); err != nil {
			return 0, 0, err
		}

		k, err := r.Read(in.buf[:])
		write(in.buf[:k])
		crc = crc32.Update(crc, crc32.IEEETable, in.buf[:k])
		n += uint64(k)
		if err == io.EOF {
			break
		}
		if err != nil {
			return 0, 0, err
		}
	}

	return crc, n, nil
}
