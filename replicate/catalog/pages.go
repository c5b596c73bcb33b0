package catalog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"io/fs"
	"math"
	"os"
	"slices"
	"syscall"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"
)

// CheckPages checks the structure of a bbolt file: header, all reachable pages, and the free list.
// bbolt trusts its pages, and damaged ones can crash the process, also on bbolt's own goroutines
// (the scan for free pages, and Tx.Check). So call it before opening the Raft log, which bbolt
// scans, and before Tx.Check. The caller must exclude writers.
//
// The format is that of go.etcd.io/bbolt/internal/common, in the byte order of the machine. A page
// has a header, followed by count elements:
//
//	header          id uint64, flags uint16, count uint16, overflow uint32
//	branch element  pos uint32, key size uint32, page uint64
//	leaf element    flags uint32 (1: a bucket), pos uint32, key size uint32, value size uint32
//
// The flags of the header are the page's type: 1 branch, 2 leaf, 4 meta, 16 free list. pos is the
// distance from the element to its key. A bucket's value begins with its root page and a sequence
// number, each uint64. Root page 0 means that the page follows inside the value.
func CheckPages(path string) error { return walkPages(path, true) }

// checkBranches is like [CheckPages], but skips the leaf pages of large bbolt buckets. This makes
// it fast enough to run at every startup, even on a very large catalog.
func checkBranches(path string) error { return walkPages(path, false) }

func walkPages(path string, leaves bool) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}

	w := pageWalk{file: f, size: info.Size(), leaves: leaves}
	m, err := w.header()
	if err != nil {
		return err
	}

	w.seen = make([]uint64, w.pages/64+1)
	w.mark(0, 2) // pages 0 and 1 are bbolt's meta pages
	if _, err := w.page(m.root, 0, nil, nil); err != nil {
		return err
	}

	if m.freeList == noFreeList {
		return nil
	}
	if err := w.free(m.freeList); err != nil {
		return fmt.Errorf("page %d: list of free pages: %w", m.freeList, err)
	}
	return nil
}

// pageWalk visits the pages of one file, each at most once.
type pageWalk struct {
	file     io.ReaderAt
	size     int64
	pageSize int64
	pages    uint64   // number of pages
	seen     []uint64 // one bit per page
	leaves   bool     // whether to read every leaf page

	path [maxDepth + 1][]byte // the page that is being checked at each depth
}

const (
	pageHeader  = 16
	pageElement = 16
	branchPage  = 1
	leafPage    = 2
	freePage    = 16
	maxDepth    = 64
	// noFreeList is the page number that bbolt uses to indicate that the file contains no free
	// list.
	noFreeList = math.MaxUint64
)

var errTruncated = errors.New("the file is cut short")

// bytes returns n bytes at off.
func (w *pageWalk) bytes(off, n int64) ([]byte, error) { return w.readInto(nil, off, n) }

// readInto is like the method bytes, but reuses buf if it is large enough.
func (w *pageWalk) readInto(buf []byte, off, n int64) ([]byte, error) {
	if off < 0 || n < 0 || off > w.size-n {
		return nil, fmt.Errorf("%w: it has %d bytes, and %d are wanted at %d", errTruncated, w.size, n, off)
	}
	b := slices.Grow(buf[:0], int(n))[:n]
	_, err := w.file.ReadAt(b, off)
	return b, err
}

// meta holds the fields that we need from a bbolt meta page. Every file starts with two such pages.
type meta struct{ pageSize, root, freeList, pages, txid uint64 }

func (w *pageWalk) meta(off int64) (m meta, ok bool) {
	b, err := w.bytes(off+pageHeader, 64)
	if err != nil {
		return m, false
	}

	const magic, version = 0xED0CDAED, 2
	num := binary.NativeEndian
	sum := fnv.New64a()
	sum.Write(b[:56])
	if num.Uint32(b) != magic || num.Uint32(b[4:]) != version || num.Uint64(b[56:]) != sum.Sum64() {
		return m, false
	}

	m = meta{
		pageSize: uint64(num.Uint32(b[8:])),
		root:     num.Uint64(b[16:]),
		freeList: num.Uint64(b[32:]),
		pages:    num.Uint64(b[40:]),
		txid:     num.Uint64(b[48:]),
	}
	return m, m.pageSize >= 512 && m.pageSize <= 1<<24
}

// header reads both of bbolt's meta pages and returns the most recent valid one.
func (w *pageWalk) header() (meta, error) {
	first, firstOK := w.meta(0)
	second, secondOK := first, false
	if firstOK {
		second, secondOK = w.meta(int64(first.pageSize))
	} else {
		// The second header is on page 1, but the page size is unknown. Try each size.
		for at := int64(1 << 10); at <= 1<<24 && !secondOK; at <<= 1 {
			second, secondOK = w.meta(at)
			secondOK = secondOK && second.pageSize == uint64(at)
		}
	}

	m := first
	if secondOK && (!firstOK || second.txid > first.txid) {
		m = second
	} else if !firstOK {
		return m, errors.New("the file has no intact header")
	}

	w.pageSize, w.pages = int64(m.pageSize), m.pages
	if w.pages > uint64(w.size/w.pageSize) {
		return m, fmt.Errorf("%w: it has %d bytes of %d", errTruncated, w.size, w.pages*m.pageSize)
	}
	return m, nil
}

// mark marks n pages, starting at id, as seen. It returns false if any of them is out of range or
// was already seen.
func (w *pageWalk) mark(id, n uint64) bool {
	if id >= w.pages || n > w.pages-id {
		return false
	}
	for i := id; i < id+n; i++ {
		if w.seen[i/64]&(1<<(i%64)) != 0 {
			return false
		}
		w.seen[i/64] |= 1 << (i % 64)
	}
	return true
}

// page checks page id and its descendants, and returns its type. Its keys must be in [low, high);
// a nil bound is open.
func (w *pageWalk) page(id uint64, depth int, low, high []byte) (flags uint16, err error) {
	if id >= w.pages || depth > maxDepth {
		return 0, fmt.Errorf("page %d: out of range", id)
	}

	off := int64(id) * w.pageSize
	buf, err := w.readInto(w.path[depth], off, w.pageSize)
	if err != nil {
		return 0, fmt.Errorf("page %d: %w", id, err)
	}
	w.path[depth] = buf

	num := binary.NativeEndian
	overflow := uint64(num.Uint32(buf[12:]))
	if num.Uint64(buf) != id || !w.mark(id, overflow+1) {
		return 0, fmt.Errorf("page %d: it has the id %d, or is referenced twice", id, num.Uint64(buf))
	}

	p := elements{
		walk: w, id: id, off: off, size: int64(overflow+1) * w.pageSize, depth: depth, buf: buf,
		flags: num.Uint16(buf[8:]), count: int(num.Uint16(buf[10:])), low: low, high: high,
	}
	if err := p.check(); err != nil {
		return 0, fmt.Errorf("page %d: %w", id, err)
	}
	return p.flags, nil
}

// free checks the free list stored in the given page. The list is a header followed by page
// numbers. If the header's count is 0xffff, the real count precedes the numbers. This check must
// run last, so that it can detect pages that are both free and in use.
func (w *pageWalk) free(id uint64) error {
	if id >= w.pages {
		return errors.New("out of range")
	}
	off := int64(id) * w.pageSize
	head, err := w.bytes(off, pageHeader+8)
	if err != nil {
		return err
	}

	num := binary.NativeEndian
	count, first := uint64(num.Uint16(head[10:])), int64(pageHeader)
	if count == math.MaxUint16 {
		count, first = num.Uint64(head[pageHeader:]), pageHeader+8
	}
	overflow := uint64(num.Uint32(head[12:]))
	isFreeList := num.Uint64(head) == id && num.Uint16(head[8:]) == freePage
	if !isFreeList || !w.mark(id, overflow+1) || count > w.pages {
		return errors.New("malformed, or referenced twice")
	}
	if first+int64(count)*8 > int64(overflow+1)*w.pageSize {
		return fmt.Errorf("%d numbers do not fit", count)
	}

	ids, err := w.bytes(off+first, int64(count)*8)
	if err != nil {
		return err
	}
	for ; len(ids) > 0; ids = ids[8:] {
		if page := num.Uint64(ids); !w.mark(page, 1) {
			return fmt.Errorf("page %d is out of range, in use, or free twice", page)
		}
	}
	return nil
}

// elements holds the state for checking the entries of one bbolt branch or leaf page.
type elements struct {
	walk      *pageWalk
	id        uint64
	off, size int64 // where the page is in the file
	flags     uint16
	count     int
	depth     int
	low, high []byte
	// buf holds the beginning of the page. Values can be large, so they are not read in full.
	buf []byte
}

// check checks that the elements lie inside the page and are in order. It then checks the pages
// that they refer to.
func (p *elements) check() error {
	if p.flags != branchPage && p.flags != leafPage {
		return fmt.Errorf("unexpected type %#x", p.flags)
	}
	if p.flags == branchPage && p.count == 0 {
		return errors.New("a branch without elements")
	}

	table := int64(pageHeader + p.count*pageElement)
	if table > p.size {
		return fmt.Errorf("%d elements do not fit", p.count)
	}
	buf := p.buf
	if int64(len(buf)) < table {
		var err error
		if buf, err = p.walk.bytes(p.off, table); err != nil {
			return err
		}
	}

	get := func(at, n int64) ([]byte, error) {
		if at < table || n > p.size-at {
			return nil, errors.New("an element points out of its page")
		}
		if at+n <= int64(len(buf)) {
			return buf[at : at+n], nil
		}
		return p.walk.bytes(p.off+at, n)
	}

	num := binary.NativeEndian
	var keys [][]byte
	for i := range p.count {
		at := int64(pageHeader + i*pageElement)
		e := buf[at:]
		pos, keySize, valueSize := num.Uint32(e), num.Uint32(e[4:]), uint32(0)
		if p.flags == leafPage {
			pos, keySize, valueSize = num.Uint32(e[4:]), num.Uint32(e[8:]), num.Uint32(e[12:])
		}

		start := at + int64(pos)
		key, err := get(start, int64(keySize))
		if err != nil {
			return err
		}
		if start+int64(keySize)+int64(valueSize) > p.size {
			return errors.New("a value points out of its page")
		}

		ascending := i == 0 || bytes.Compare(keys[i-1], key) < 0
		if !ascending || !p.inRange(key) {
			return errors.New("keys are out of order")
		}
		keys = append(keys, key)

		isBucket := p.flags == leafPage && num.Uint32(e)&1 != 0
		if isBucket {
			v, err := get(start+int64(keySize), int64(valueSize))
			if err != nil {
				return err
			}
			if err := p.bucket(v, start+int64(keySize)); err != nil {
				return err
			}
		}
	}

	if p.flags == leafPage {
		return nil
	}
	children := func(i int) uint64 { return num.Uint64(buf[pageHeader+i*pageElement+8:]) }
	return p.children(keys, children)
}

// inRange reports whether key is within the bounds that the parent page has set.
func (p *elements) inRange(key []byte) bool {
	if p.low != nil && bytes.Compare(key, p.low) < 0 {
		return false
	}
	return p.high == nil || bytes.Compare(key, p.high) < 0
}

// children checks the children of a branch. The tree is balanced, so if one is a leaf, all are.
func (p *elements) children(keys [][]byte, child func(i int) uint64) error {
	areLeaves := false
	for i, key := range keys {
		if areLeaves && !p.walk.leaves {
			if !p.walk.mark(child(i), 1) {
				return fmt.Errorf("page %d: out of range, or referenced twice", child(i))
			}
			continue
		}

		high := p.high
		if i+1 < len(keys) {
			high = keys[i+1]
		}
		flags, err := p.walk.page(child(i), p.depth+1, key, high)
		if err != nil {
			return err
		}
		areLeaves = flags == leafPage
	}
	return nil
}

// bucket checks a bucket, given its value and that value's offset within the page.
func (p *elements) bucket(v []byte, at int64) error {
	if len(v) < pageHeader {
		return errors.New("malformed bucket")
	}

	num := binary.NativeEndian
	if root := num.Uint64(v); root != 0 {
		_, err := p.walk.page(root, p.depth+1, nil, nil)
		return err
	}

	// A root of 0 indicates a small bucket, whose single page bbolt stores inline in the value.
	if len(v) < 2*pageHeader || p.depth > maxDepth {
		return errors.New("malformed bucket")
	}
	in := elements{
		walk: p.walk, id: p.id, off: p.off + at + pageHeader, size: int64(len(v) - pageHeader), depth: p.depth + 1,
		flags: num.Uint16(v[pageHeader+8:]), count: int(num.Uint16(v[pageHeader+10:])),
	}
	if in.flags != leafPage {
		return errors.New("malformed bucket")
	}
	return in.check()
}

// LookInto opens a bbolt file read-only, and calls look to check it. In that mode, bbolt trusts
// only the header. Call LookInto before every open for writing: bbolt turns an empty file into a
// new database, and crashes on a truncated one.
func LookInto(path string, opt bbolt.Options, look func(tx *bbolt.Tx) error) error {
	opt.ReadOnly = true
	opt.InitialMmapSize = 0
	db, err := OpenBolt(path, opt)
	if err != nil {
		return err
	}

	err = Safely(true, func() error { return db.View(look) })
	return errors.Join(err, db.Close())
}

// OpenBolt opens the bbolt file at path, which must exist and not be empty.
func OpenBolt(path string, opt bbolt.Options) (db *bbolt.DB, err error) {
	info, err := os.Stat(path)
	if err != nil {
		// Fail here, because bbolt.Open would create a missing file.
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, &fs.PathError{Op: "open", Path: path, Err: syscall.EISDIR}
	}
	if info.Size() == 0 {
		return nil, fmt.Errorf("open %s: %w: it is empty", path, errTruncated)
	}

	open := func() error {
		return Safely(true, func() (err error) {
			db, err = bbolt.Open(path, 0o600, &opt)
			return err
		})
	}
	err = open()
	// The process may have a limited address space, so retry with a smaller memory map.
	if errors.Is(err, syscall.ENOMEM) && opt.InitialMmapSize > 0 {
		opt.InitialMmapSize = 0
		err = open()
	}
	return db, BoltError(path, err)
}

// BoltError adds path to an error of bbolt.Open, and maps a lock timeout to [ErrLocked].
func BoltError(path string, err error) error {
	if errors.Is(err, berrors.ErrTimeout) {
		return fmt.Errorf("%s: %w", path, ErrLocked)
	}
	if err != nil {
		return fmt.Errorf("open %s: %w", path, err)
	}
	return nil
}
