package backup

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// Release 0.13.0 refuses a tar with an unknown file. So a tar has the download history in comments,
// which readers of tars skip: extended headers (POSIX.1-2001, pax) with one record each.
//
//	NNN comment=BASE64
//
// Go reads extended headers of up to 1 MiB, so the stream is cut into pieces. Each file after the
// catalog is preceded by one piece, and the manifest by all that remain. Package tar neither writes
// nor returns several headers for one file, so this file handles their blocks. bsdtar refuses a long
// run of them, which takes a large history and few files.

const (
	blockSize   = 512
	pieceSize   = 512 << 10 // bytes of the stream
	maxPiece    = 1 << 20   // bytes of a header, with its blocks and the padding before it
	pieceRecord = "comment"
	pieceName   = "PaxHeaders.0/" + ledgerFile // the name that package tar gives the header
)

// ledgerPieces writes a history between the files of a tar.
type ledgerPieces struct {
	stream *os.File
	tar    io.Writer // below the tar.Writer
}

// spoolLedger writes the history to the work directory. It returns nil if there is none to back up.
func (m *maker) spoolLedger(ctx context.Context, work string, c *checkedCatalog, tar io.Writer) *ledgerPieces {
	f, err := os.CreateTemp(work, ledgerFile)
	if err == nil {
		if err = m.copyLedger(ctx, f, c); err == nil {
			_, err = f.Seek(0, io.SeekStart)
		}
		if err == nil {
			return &ledgerPieces{stream: f, tar: tar}
		}
		_ = f.Close() // the file is of no use
	}

	if !errors.Is(err, errNoLedger) {
		m.warnOfLedger("the download history is not backed up: %v", err)
	}
	return nil
}

// writeBefore writes the pieces that precede the named file.
func (p *ledgerPieces) writeBefore(name string) error {
	for {
		piece, err := io.ReadAll(io.LimitReader(p.stream, pieceSize))
		if err != nil {
			return err
		}
		if len(piece) == 0 {
			return nil
		}

		var blocks bytes.Buffer
		records := map[string]string{pieceRecord: base64.StdEncoding.EncodeToString(piece)}
		if err := tar.NewWriter(&blocks).WriteHeader(&tar.Header{Name: ledgerFile, PAXRecords: records}); err != nil {
			return err
		}
		blocks.Truncate(blocks.Len() - blockSize) // the header of the file itself
		if _, err := blocks.WriteTo(p.tar); err != nil {
			return err
		}

		if name != manifestName {
			return nil
		}
	}
}

// ledgerCollector joins the pieces in a tar to a file.
type ledgerCollector struct {
	path    string
	isFound bool
	err     error // the first one; later pieces are skipped
}

func newLedgerCollector(work string) *ledgerCollector {
	return &ledgerCollector{path: filepath.Join(work, ledgerFile)}
}

// collect takes the pieces from tar, which is at the end of a file with the given size. It leaves
// as many bytes before the next header as that file has padding, because the tar.Reader skips those.
func (c *ledgerCollector) collect(tar *bufio.Reader, fileSize int64) {
	padding := int(-fileSize & (blockSize - 1))
	for {
		// The tar.Reader meets and reports a read error again.
		head, err := tar.Peek(padding + blockSize)
		if err != nil {
			return
		}
		size, isPiece := sizeOfPiece(head[padding:])
		if !isPiece {
			return
		}
		length := blockSize + size + -size&(blockSize-1)
		blocks, err := tar.Peek(padding + length)
		if err != nil {
			return
		}

		c.isFound = true
		if c.err == nil {
			c.err = c.add(blocks[padding+blockSize:][:size])
		}
		_, _ = tar.Discard(length) // these bytes are buffered
	}
}

// sizeOfPiece reads the name, size and type in a header block.
func sizeOfPiece(block []byte) (size int, isPiece bool) {
	text := func(field []byte) string { return strings.Trim(string(field), " \x00") }
	n, err := strconv.ParseUint(text(block[124:136]), 8, 32)
	isPiece = block[156] == tar.TypeXHeader && text(block[:100]) == pieceName
	return int(n), isPiece && err == nil && n < maxPiece-3*blockSize
}

func (c *ledgerCollector) add(record []byte) error {
	_, text, _ := bytes.Cut(record, []byte(" "+pieceRecord+"="))
	piece, decodeErr := base64.StdEncoding.AppendDecode(nil, text) // it ignores the final newline

	f, err := os.OpenFile(c.path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(piece)
	return errors.Join(decodeErr, err, f.Close())
}

func (c *ledgerCollector) result() error {
	if !c.isFound {
		return errNoLedger
	}
	return c.err
}
