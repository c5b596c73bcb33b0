package own

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
)

// Bucket is an object store. It may be down, lose an object, or return corrupt data.
type Bucket interface {
	// Read returns the first limit bytes of an object. An error matches [fs.ErrNotExist] only if
	// the server reports that the object does not exist.
	Read(ctx context.Context, name string, limit int64) ([]byte, error)
	// Create writes an object, unless the name is taken. After an error, the object may still exist.
	Create(ctx context.Context, name string, data []byte) (created bool, err error)
	// Replace writes an object unconditionally.
	Replace(ctx context.Context, name string, data []byte) error
	// List yields, in order, the object names that have the given prefix and sort after the last
	// argument.
	List(ctx context.Context, prefix, after string) iter.Seq2[string, error]
	// IsConditional tests whether the server really refuses to Create an object twice.
	IsConditional(ctx context.Context) (bool, error)
	// String returns the bucket's address.
	String() string
}

// chain is the sequence of segments (signed batches of records) that one key has written to a
// bucket. Each segment is stored twice:
//
//	own/1a2b3c4d/00000000000000000017.a
//	own/1a2b3c4d/00000000000000000017.b
//
// With only one copy, a chain that lost its newest segment would look complete. A writer creates
// the .a copy, then the .b copy. If two writers race for a number, the content of .b wins. A reader
// that finds only .a copies it to .b. Each method has a timeout, and is safe for concurrent use.
type chain struct {
	bucket Bucket
	key    *Key
}

// These are the suffixes of a segment's two copies.
const (
	copyA = ".a"
	copyB = ".b"
)

const copiesPerSegment = 2

// errDamaged means that the bucket has no valid copy of a segment.
var errDamaged = fmt.Errorf("is missing or damaged in the bucket: %w", artifact.ErrUnavailable)

func (c chain) prefix() string { return fmt.Sprintf("own/%08x/", c.key.signer.KeyHash()) }

func (c chain) object(number int64, suffix string) string {
	return fmt.Sprintf("%s%020d%s", c.prefix(), number, suffix)
}

// listedSegment describes a segment found in a bucket listing.
type listedSegment struct {
	number int64
	copies int
}

// listPage is the maximum number of segments that one call of page returns.
const listPage = 490

// page lists up to listPage segments, starting at the given number. If the page is full, more may
// follow.
func (c chain) page(ctx context.Context, first int64) (segments []listedSegment, err error) {
	ctx, cancel := context.WithTimeout(ctx, signTimeout)
	defer cancel()

	for name, err := range c.bucket.List(ctx, c.prefix(), c.object(first, "")) {
		if err != nil {
			return nil, err
		}

		digits, _, _ := strings.Cut(strings.TrimPrefix(name, c.prefix()), ".")
		number, _ := strconv.ParseInt(digits, 10, 64)
		isSegment := name == c.object(number, copyA) || name == c.object(number, copyB)
		if !isSegment || number < max(first, 1) {
			continue
		}

		last := len(segments) - 1
		switch {
		case last >= 0 && number <= segments[last].number:
			segments[last].copies++
		case len(segments) == listPage:
			return segments, nil
		default:
			segments = append(segments, listedSegment{number: number, copies: 1})
		}
	}
	return segments, nil
}

// list yields all segments starting at the given number, a page at a time.
func (c chain) list(ctx context.Context, first int64) iter.Seq2[[]listedSegment, error] {
	return func(yield func([]listedSegment, error) bool) {
		for {
			page, err := c.page(ctx, first)
			if err == nil && len(page) == 0 {
				return
			}
			if !yield(page, err) || len(page) < listPage {
				return
			}
			first = page[len(page)-1].number + 1
		}
	}
}

// newest returns the newest segment, or a zero segment if there is none. hint is the segment number
// at which to start listing. known is a segment that the caller read earlier. If that segment is
// still the newest and both its copies exist, it is not downloaded again.
func (c chain) newest(ctx context.Context, hint int64, known segment) (segment, error) {
	var last listedSegment
	for page, err := range c.list(ctx, hint) {
		if err != nil {
			return segment{}, err
		}
		last = page[len(page)-1]
	}

	switch {
	case last.number == 0 && hint > 0:
		return c.newest(ctx, 0, known)
	case last.number == 0:
		return segment{}, nil
	case last.number == known.number && last.copies == copiesPerSegment:
		return known, nil
	}
	return c.readAndRepair(ctx, last.number)
}

// read returns the copy of a segment that has the given suffix, both parsed and as raw data. If
// that copy is missing or corrupt, the error matches [errDamaged]. data then tells the two cases
// apart: it is nil for a missing copy, and non-nil for a corrupt one.
func (c chain) read(ctx context.Context, number int64, suffix string) (seg segment, data []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, signTimeout)
	defer cancel()

	name := c.object(number, suffix)
	data, err = c.bucket.Read(ctx, name, maxSegment)
	if errors.Is(err, fs.ErrNotExist) {
		return seg, nil, fmt.Errorf("%s %w", name, errDamaged)
	}
	if err != nil {
		return seg, nil, err
	}

	seg, err = c.key.openSegment(data)
	if err == nil && seg.number != number {
		err = fmt.Errorf("it has the number %d", seg.number)
	}
	if err != nil {
		return segment{}, append([]byte{}, data...), fmt.Errorf("%s (%v) %w", name, err, errDamaged)
	}

	if seg.bucket != c.bucket.String() {
		return segment{}, nil, refuse("%s is a copy from %s, and newer segments may be only there: "+
			"set --bucket to that address, or %s", name, seg.bucket, adviceRetire)
	}
	return seg, data, nil
}

// readAndRepair returns the segment with the given number. If its two copies differ, it repairs one
// from the other.
func (c chain) readAndRepair(ctx context.Context, number int64) (segment, error) {
	ctx, cancel := context.WithTimeout(ctx, signTimeout)
	defer cancel()

	_, a, errA := c.read(ctx, number, copyA)
	if errA != nil && !errors.Is(errA, errDamaged) {
		return segment{}, errA
	}

	seg, b, err := c.read(ctx, number, copyB)
	if errors.Is(err, errDamaged) && errA == nil {
		// Restore .b from .a, and read it back in case another writer created .b first.
		if b == nil {
			_, err = c.bucket.Create(ctx, c.object(number, copyB), a)
		} else {
			err = c.bucket.Replace(ctx, c.object(number, copyB), a)
		}
		if err == nil {
			seg, b, err = c.read(ctx, number, copyB)
		}
	}

	// The .b copy is authoritative.
	if err == nil && !bytes.Equal(a, b) {
		err = c.bucket.Replace(ctx, c.object(number, copyA), b)
	}
	return seg, err
}

// errChanged means that the bucket's segments or the database's state in the catalog changed
// concurrently, so the signer must reread both.
var errChanged = errors.New("the name has changed")

// create writes a segment to the bucket, and reads it back to verify it. It returns [errChanged] if
// a different segment with the same number was written first.
func (c chain) create(ctx context.Context, seg segment) error {
	ctx, cancel := context.WithTimeout(ctx, signTimeout)
	defer cancel()

	data, err := c.key.sign(seg.text())
	if err != nil {
		return err
	}

	created, err := c.bucket.Create(ctx, c.object(seg.number, copyA), data)
	if created {
		_, err = c.bucket.Create(ctx, c.object(seg.number, copyB), data)
	}
	if err != nil {
		return err
	}

	if created {
		if _, b, err := c.read(ctx, seg.number, copyB); err == nil && bytes.Equal(b, data) {
			return nil
		}
	}

	winner, err := c.readAndRepair(ctx, seg.number)
	if err == nil && winner.text() != seg.text() {
		return errChanged
	}
	return err
}

// readAll reads segments concurrently, and leaves out those without a valid copy.
func (c chain) readAll(ctx context.Context, batch []listedSegment) ([]segment, error) {
	all := make([]segment, len(batch))
	var group errgroup.Group
	for i, l := range batch {
		group.Go(func() (err error) {
			all[i], _, err = c.read(ctx, l.number, copyB)
			if errors.Is(err, errDamaged) {
				all[i], _, err = c.read(ctx, l.number, copyA)
			}
			if errors.Is(err, errDamaged) {
				return nil
			}
			return err
		})
	}

	err := group.Wait()
	return slices.DeleteFunc(all, func(seg segment) bool { return seg.number == 0 }), err
}
