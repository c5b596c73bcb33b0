package bundle

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"io"
	"iter"
	"os"
	"sync/atomic"
)

const (
	buckets       = 1 << 18 // about 4 rows per hash bucket at a million rows
	rowHeaderSize = 32
	// maxTail is the size of the in-memory write buffer. A table that fits in it never creates a
	// file.
	maxTail = 256 << 10
)

// link locates a row in the table's file. The zero value marks the end of a hash chain.
type link struct{ offset, size int64 }

// Table is a hash map backed by a temporary file. Commands keep per-version data in it, so that
// their memory use does not grow with the bundle. Concurrent reads are safe if there is no writer.
//
// The file is a log of rows. Rows whose keys share a hash bucket form a chain, from the newest to
// the oldest. Only the start of each chain and the end of the log are in memory. A row is:
//
//	offset and size of the next row in the chain, size of the key, size of the value   4 x uint64
//	key, value
//
// After a disk error, rows appear to be missing. The caller must check [Table.Err] before it acts
// on the results.
type Table struct {
	dir    string
	seed   maphash.Seed
	chains []link

	// file is created when the in-memory buffer first fills up. Until then, it is nil.
	file    *os.File
	written int64
	tail    []byte // rows that have not been written to the file yet
	err     atomic.Pointer[error]
}

// NewTable returns an empty Table whose file will be in dir. The caller must call Close.
func NewTable(dir string) *Table {
	return &Table{dir: dir, seed: maphash.MakeSeed(), chains: make([]link, buckets)}
}

// Close removes the file.
func (t *Table) Close() {
	if t.file != nil {
		// Errors are ignored, because the file's contents are no longer needed.
		_ = t.file.Close()
		_ = os.Remove(t.file.Name())
	}
}

// Err returns the first disk error, or nil.
func (t *Table) Err() error {
	if err := t.err.Load(); err != nil {
		return fmt.Errorf("%v; if the disk is full, name another directory with --temp-dir", *err)
	}
	return nil
}

func (t *Table) fail(err error) { t.err.CompareAndSwap(nil, &err) }

func (t *Table) chain(key string) *link { return &t.chains[maphash.String(t.seed, key)%buckets] }

// Put appends a row. Get then returns this value instead of any earlier one for the key.
func (t *Table) Put(key string, value []byte) {
	if t.err.Load() != nil {
		return
	}

	chain := t.chain(key)
	start := t.End()
	for _, n := range []int64{chain.offset, chain.size, int64(len(key)), int64(len(value))} {
		t.tail = binary.BigEndian.AppendUint64(t.tail, uint64(n))
	}
	t.tail = append(append(t.tail, key...), value...)
	*chain = link{offset: start, size: t.End() - start}

	if len(t.tail) >= maxTail {
		if err := t.flush(); err != nil {
			t.fail(err)
		}
	}
}

func (t *Table) flush() (err error) {
	if t.file == nil {
		if t.file, err = os.CreateTemp(t.dir, "modmirror-table-"); err != nil {
			return err
		}
	}
	if _, err := t.file.Write(t.tail); err != nil {
		return err
	}

	t.written = t.End()
	t.tail = t.tail[:0]
	return nil
}

// Get returns the newest value of a key.
func (t *Table) Get(key string) (value []byte, ok bool) {
	for at := *t.chain(key); at.size > 0; {
		row := make([]byte, at.size)
		if _, err := t.ReadAt(row, at.offset); err != nil {
			t.fail(err)
			break
		}

		next, keySize, _ := parseRowHeader(row)
		row = row[rowHeaderSize:]
		if string(row[:keySize]) == key {
			return row[keySize:], true
		}
		at = next
	}
	return nil, false
}

// Forget hides all existing rows from Get. Range still yields them.
func (t *Table) Forget() { clear(t.chains) }

// End returns the position after the last row.
func (t *Table) End() int64 { return t.written + int64(len(t.tail)) }

// Range yields the rows between two positions in insertion order, including replaced rows.
func (t *Table) Range(from, to int64) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		in := bufio.NewReader(io.NewSectionReader(t, from, to-from))
		for at := from; at < to; {
			key, value, err := readRow(in)
			if err != nil {
				t.fail(err)
			}
			if err != nil || !yield(key, value) {
				return
			}
			at += int64(rowHeaderSize + len(key) + len(value))
		}
	}
}

// ReadAt implements [io.ReaderAt] over all rows, whether they are in the file or still buffered.
func (t *Table) ReadAt(p []byte, offset int64) (n int, err error) {
	if offset < t.written {
		n, err = t.file.ReadAt(p[:min(int64(len(p)), t.written-offset)], offset)
	}
	if err != nil || n == len(p) {
		return n, err
	}

	more, err := bytes.NewReader(t.tail).ReadAt(p[n:], offset+int64(n)-t.written)
	return n + more, err
}

func readRow(in *bufio.Reader) (key string, value []byte, err error) {
	header, err := in.Peek(rowHeaderSize)
	if err != nil {
		return "", nil, err
	}

	_, keySize, valueSize := parseRowHeader(header)
	row := make([]byte, rowHeaderSize+keySize+valueSize)
	_, err = io.ReadFull(in, row)
	return string(row[rowHeaderSize:][:keySize]), row[rowHeaderSize+keySize:], err
}

func parseRowHeader(row []byte) (next link, keySize, valueSize int64) {
	field := func(i int) int64 { return int64(binary.BigEndian.Uint64(row[8*i:])) }
	return link{offset: field(0), size: field(1)}, field(2), field(3)
}
