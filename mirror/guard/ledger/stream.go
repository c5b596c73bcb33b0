package ledger

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
)

// Peers, backups and buckets get rows as a stream: one or more gzip members with these lines.
//
//	rows              the next lines are rows of nodes, with "ORIGIN CLIENT" as the client
//	rows 73697465     the next lines are rows of the edge with this hex-encoded name
//	addresses         the next lines are those of the file of addresses
//	end {"nodes":…}   the last line of a member: the [Coverage] of the stream up to here
//
// Counts are running totals, so a ledger can read streams twice, and in any order.

const (
	streamFormat = "modmirror ledger 1" // the name in each gzip header
	streamBuffer = 256 << 10            // bytes; also limits a line

	rowsPart      = "rows "
	addressesPart = "addresses"
	endLine       = "end "
)

// StreamWriter writes one member of a stream.
type StreamWriter struct {
	zip     *gzip.Writer
	out     *bufio.Writer // keeps its first error, which each later write reports
	part    string        // the line that heads the rows written last
	expired uint32        // rows whose last request is older are omitted
	oldest  uint32        // the oldest last request among the written rows
}

// NewStreamWriter begins a stream. Readers refuse it unless [StreamWriter.End] has succeeded.
func NewStreamWriter(w io.Writer) *StreamWriter {
	zip, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // the level is valid
	zip.Name = streamFormat
	return &StreamWriter{zip: zip, out: bufio.NewWriterSize(zip, 64<<10), oldest: math.MaxUint32}
}

func (s *StreamWriter) writeLine(part string, line []byte) error {
	if last, isRow := lastRequestOf(line); isRow {
		if last < s.expired {
			return nil
		}
		s.oldest = min(s.oldest, last)
	}

	if part != s.part {
		s.part = part
		_, _ = s.out.WriteString(part + "\n")
	}
	_, err := s.out.Write(line)
	return err
}

// lastRequestOf reads one field of a line, without allocating. isRow is false for a marker.
func lastRequestOf(line []byte) (last uint32, isRow bool) {
	var fields [6][]byte
	for i := range fields {
		fields[i], line, _ = bytes.Cut(line, []byte("\t"))
	}
	n, err := strconv.ParseUint(string(fields[2]), 10, 32)
	return uint32(n), err == nil && len(fields[5]) > 0
}

// Append adds the rows of another stream, and returns its coverage. If that stream is damaged, it
// adds the rows before the damage, and returns their coverage with the error.
func (s *StreamWriter) Append(ctx context.Context, r io.Reader) (Coverage, error) {
	return readStream(ctx, r, s.writeLine)
}

// End completes the stream.
func (s *StreamWriter) End(c Coverage) error {
	text, err := json.Marshal(c)
	if err != nil {
		return err
	}

	fmt.Fprintf(s.out, "%s%s\n", endLine, text)
	if err := s.out.Flush(); err != nil {
		return err
	}
	return s.zip.Close()
}

// CheckStream reads a stream to its end, and returns its coverage.
func CheckStream(ctx context.Context, r io.Reader) (Coverage, error) {
	c, _, err := scanStream(ctx, r)
	return c, err
}

// scanStream is like [CheckStream], and also returns the oldest last request among the rows.
func scanStream(ctx context.Context, r io.Reader) (c Coverage, oldest uint32, err error) {
	oldest = math.MaxUint32
	c, err = readStream(ctx, r, func(_ string, line []byte) error {
		if last, isRow := lastRequestOf(line); isRow {
			oldest = min(oldest, last)
		}
		return nil
	})
	return c, oldest, err
}

// readStream passes each line of rows to visit, which must not keep it. It returns the coverage of
// the last intact member, also with an error.
func readStream(ctx context.Context, r io.Reader, visit func(part string, line []byte) error) (c Coverage, _ error) {
	zipped, zip := bufio.NewReader(r), new(gzip.Reader)
	lines := bufio.NewReaderSize(zip, streamBuffer)

	for isFirst := true; ; isFirst = false {
		err := zip.Reset(zipped)
		if err == io.EOF && !isFirst {
			return c, nil
		}
		if err != nil {
			return c, fmt.Errorf("read the download history: %w", err)
		}
		if zip.Name != streamFormat {
			return c, fmt.Errorf("the download history has the unknown format %.40q", zip.Name)
		}

		zip.Multistream(false)
		lines.Reset(zip)
		next, err := readMember(ctx, lines, visit)
		if err != nil {
			return c, fmt.Errorf("read the download history: %w", err)
		}
		c = next
	}
}

func readMember(ctx context.Context, lines *bufio.Reader, visit func(string, []byte) error) (c Coverage, _ error) {
	for part := ""; ctx.Err() == nil; {
		line, err := lines.ReadSlice('\n')
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return c, err
		}

		switch {
		case bytes.HasPrefix(line, []byte(endLine)):
			if err := json.Unmarshal(line[len(endLine):], &c); err != nil {
				return c, err
			}
			_, err := lines.WriteTo(io.Discard) // gzip compares its checksum at the end
			return c, err
		case bytes.HasPrefix(line, []byte(rowsPart)), bytes.HasPrefix(line, []byte(addressesPart)):
			part = string(line[:len(line)-1])
		case !hasValidSum(line[:len(line)-1]):
			return c, errors.New("a line is damaged")
		default:
			if err := visit(part, line); err != nil {
				return c, err
			}
		}
	}
	return c, context.Cause(ctx)
}

// ImportStream adds the rows of a stream, and returns its coverage for [Ledger.CoverAll]. If the
// stream is damaged, it adds the rows before the damage, and returns their coverage with the error.
func (l *Ledger) ImportStream(ctx context.Context, r io.Reader) (Coverage, error) {
	var current string
	var lines []byte
	flush := func() error {
		defer func() { lines = lines[:0] }()
		return l.importPart(ctx, current, lines)
	}

	c, err := readStream(ctx, r, func(part string, line []byte) (err error) {
		if part != current || len(lines) > streamBuffer {
			err, current = flush(), part
		}
		lines = append(lines, line...)
		return err
	})
	if err := flush(); err != nil {
		return Coverage{}, err
	}
	return c, err
}

func (l *Ledger) importPart(ctx context.Context, part string, lines []byte) error {
	if part == addressesPart {
		return l.Import(ctx, Batch{Addresses: lines})
	}

	edge, err := hex.DecodeString(part[min(len(rowsPart), len(part)):])
	if err != nil {
		return fmt.Errorf("the name of an edge is damaged: %w", err)
	}
	return l.Import(ctx, Batch{Edge: string(edge), Lines: lines})
}
