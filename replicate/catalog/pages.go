package catalog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
)

// CheckPages checks the structure of a bbolt file: its meta pages, all pages of its B+trees, and
// its list of free pages. The caller must make sure that the file is not written meanwhile.
//
// bbolt does not validate the pages it reads, so a damaged page can make it panic. Two operations
// run on bbolt's own goroutines, where the caller cannot recover: Tx.Check, and the scan for free
// pages when the Raft log is opened. Call CheckPages before either of them.
//
// pageformat.go describes the format of a page.
func CheckPages(path string) error {
	const readAllLeaves = true
	return walkPages(path, readAllLeaves)
}

// checkBranches is like [CheckPages], but skips the leaf pages of large bbolt buckets. This makes
// it fast enough to run at every startup, even on a very large catalog.
func checkBranches(path string) error {
	const readAllLeaves = false
	return walkPages(path, readAllLeaves)
}

func walkPages(path string, readAllLeaves bool) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}

	w := pageWalk{file: f, size: info.Size(), readAllLeaves: readAllLeaves}
	meta, err := w.loadMeta()
	if err != nil {
		return err
	}

	w.seen = make([]uint64, w.pageCount/64+1)
	w.mark(0, metaPageCount)
	if _, err := w.checkPage(meta.root, 0, keyRange{}); err != nil {
		return err
	}

	if meta.freeList == noFreeList {
		return nil
	}
	if err := w.checkFreeList(meta.freeList); err != nil {
		return fmt.Errorf("page %d: list of free pages: %w", meta.freeList, err)
	}
	return nil
}

// pageWalk visits the pages of one file, each at most once.
type pageWalk struct {
	file          io.ReaderAt
	size          int64
	pageSize      int64
	pageCount     uint64   // number of pages
	seen          []uint64 // one bit per page
	readAllLeaves bool     // whether to read every leaf page

	buffers [maxDepth + 1][]byte // the page that is being checked at each depth
}

// maxDepth limits how many pages deep the walk descends from the root.
const maxDepth = 64

var errTruncated = errors.New("the file is truncated")

// read returns n bytes at off.
func (w *pageWalk) read(off, n int64) ([]byte, error) { return w.readInto(nil, off, n) }

// readInto is like [pageWalk.read], but reuses buf if it is large enough.
func (w *pageWalk) readInto(buf []byte, off, n int64) ([]byte, error) {
	if off < 0 || n < 0 || off > w.size-n {
		return nil, fmt.Errorf("%w: it has %d bytes, and %d are wanted at %d", errTruncated, w.size, n, off)
	}
	b := slices.Grow(buf[:0], int(n))[:n]
	_, err := w.file.ReadAt(b, off)
	return b, err
}

// readMeta reads the meta page at file offset off. ok is false if no valid meta page is there.
func (w *pageWalk) readMeta(off int64) (m metaPage, ok bool) {
	b, err := w.read(off+pageHeaderSize, metaSize)
	if err != nil {
		return metaPage{}, false
	}
	return parseMetaPage(b)
}

// findSecondMeta searches for the second meta page when the first is damaged. The second page
// starts one page size into the file, and that size is then unknown, so each size is tried.
func (w *pageWalk) findSecondMeta() (m metaPage, ok bool) {
	for size := int64(1 << 10); size <= maxPageSize; size *= 2 {
		if m, ok := w.readMeta(size); ok && m.pageSize == uint64(size) {
			return m, true
		}
	}
	return metaPage{}, false
}

// newestMeta returns the most recent of the valid meta pages. ok is false if both are damaged.
func (w *pageWalk) newestMeta() (m metaPage, ok bool) {
	first, ok := w.readMeta(0)
	if !ok {
		return w.findSecondMeta()
	}
	if second, ok := w.readMeta(int64(first.pageSize)); ok && second.txid > first.txid {
		return second, true
	}
	return first, true
}

// loadMeta returns the current meta page, and copies its page size and page count to w.
func (w *pageWalk) loadMeta() (metaPage, error) {
	m, ok := w.newestMeta()
	if !ok {
		return m, errors.New("the file has no intact header")
	}

	w.pageSize = int64(m.pageSize)
	w.pageCount = m.pageCount
	if w.pageCount > uint64(w.size/w.pageSize) {
		return m, fmt.Errorf("%w: it has %d bytes of %d", errTruncated, w.size, w.pageCount*m.pageSize)
	}
	return m, nil
}

// mark marks n pages, starting at id, as seen. It returns false if any of them is out of range or
// was already seen.
func (w *pageWalk) mark(id, n uint64) bool {
	if id >= w.pageCount || n > w.pageCount-id {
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

// checkPage checks a page of a B+tree and its descendants, and returns the page's type. All keys in
// the page must be within bounds.
func (w *pageWalk) checkPage(id uint64, depth int, bounds keyRange) (pageType uint16, err error) {
	if id >= w.pageCount || depth > maxDepth {
		return 0, fmt.Errorf("page %d: out of range", id)
	}

	off := int64(id) * w.pageSize
	buf, err := w.readInto(w.buffers[depth], off, w.pageSize)
	if err != nil {
		return 0, fmt.Errorf("page %d: %w", id, err)
	}
	w.buffers[depth] = buf

	header := parsePageHeader(buf)
	if header.id != id || !w.mark(id, header.overflow+1) {
		return 0, fmt.Errorf("page %d: it has the id %d, or is referenced twice", id, header.id)
	}

	page := treePage{
		pageHeader: header,
		walk:       w,
		offset:     off,
		size:       int64(header.overflow+1) * w.pageSize,
		depth:      depth,
		bounds:     bounds,
		buf:        buf,
	}
	if err := page.check(); err != nil {
		return 0, fmt.Errorf("page %d: %w", id, err)
	}
	return header.pageType, nil
}

// checkFreeList checks the free list stored in the given page. The list is a header followed by
// page numbers. If the header's count is 0xffff, the real count precedes the numbers. This check
// must run last, so that it can detect pages that are both free and in use.
func (w *pageWalk) checkFreeList(id uint64) error {
	if id >= w.pageCount {
		return errors.New("out of range")
	}
	off := int64(id) * w.pageSize
	buf, err := w.read(off, pageHeaderSize+pageIDSize)
	if err != nil {
		return err
	}

	header := parsePageHeader(buf)
	count := uint64(header.count)
	listStart := int64(pageHeaderSize)
	if count == math.MaxUint16 {
		count = binary.NativeEndian.Uint64(buf[pageHeaderSize:])
		listStart += pageIDSize
	}
	isFreeList := header.id == id && header.pageType == freePage
	if !isFreeList || !w.mark(id, header.overflow+1) || count > w.pageCount {
		return errors.New("malformed, or referenced twice")
	}
	listSize := int64(count) * pageIDSize
	if listStart+listSize > int64(header.overflow+1)*w.pageSize {
		return fmt.Errorf("%d numbers do not fit", count)
	}

	ids, err := w.read(off+listStart, listSize)
	if err != nil {
		return err
	}
	for ; len(ids) > 0; ids = ids[pageIDSize:] {
		if page := binary.NativeEndian.Uint64(ids); !w.mark(page, 1) {
			return fmt.Errorf("page %d is out of range, in use, or free twice", page)
		}
	}
	return nil
}

// keyRange is the half-open interval of keys [low, high). A nil bound means no limit on that side.
type keyRange struct{ low, high []byte }

func (r keyRange) contains(key []byte) bool {
	if r.low != nil && bytes.Compare(key, r.low) < 0 {
		return false
	}
	return r.high == nil || bytes.Compare(key, r.high) < 0
}

// treePage is a branch or leaf page that is being checked.
type treePage struct {
	pageHeader
	walk   *pageWalk
	offset int64    // position in the file
	size   int64    // in bytes, including overflow pages
	depth  int      // distance from the root page
	bounds keyRange // the keys that the parent page assigns to this page
	// buf holds the beginning of the page. Values can be large, so they are not read in full.
	buf []byte
}

// check checks that the elements lie inside the page and are in order. It also checks the pages
// that they refer to.
func (p *treePage) check() error {
	if p.pageType != branchPage && p.pageType != leafPage {
		return fmt.Errorf("unexpected type %#x", p.pageType)
	}
	if p.pageType == branchPage && p.count == 0 {
		return errors.New("a branch without elements")
	}
	if err := p.loadElements(); err != nil {
		return err
	}

	var keys [][]byte
	for i := range p.count {
		elem := parseElement(p.buf, p.pageType, i)
		key, err := p.readData(elem.keyOffset, elem.keySize)
		if err != nil {
			return err
		}
		valueOffset := elem.keyOffset + elem.keySize
		if valueOffset+elem.valueSize > p.size {
			return errors.New("a value points out of its page")
		}

		ascending := i == 0 || bytes.Compare(keys[i-1], key) < 0
		if !ascending || !p.bounds.contains(key) {
			return errors.New("keys are out of order")
		}
		keys = append(keys, key)

		if elem.isBucket {
			if err := p.checkBucket(valueOffset, elem.valueSize); err != nil {
				return err
			}
		}
	}

	if p.pageType == leafPage {
		return nil
	}
	return p.checkChildren(keys)
}

// loadElements makes sure that p.buf includes all elements of the page.
func (p *treePage) loadElements() (err error) {
	end := elementOffset(p.count)
	if end > p.size {
		return fmt.Errorf("%d elements do not fit", p.count)
	}
	if int64(len(p.buf)) < end {
		p.buf, err = p.walk.read(p.offset, end)
	}
	return err
}

// readData returns a key or value, given its offset within the page and its size. The data must
// lie between the last element and the end of the page.
func (p *treePage) readData(offset, size int64) ([]byte, error) {
	if offset < elementOffset(p.count) || size > p.size-offset {
		return nil, errors.New("an element points out of its page")
	}
	if offset+size <= int64(len(p.buf)) {
		return p.buf[offset : offset+size], nil
	}
	return p.walk.read(p.offset+offset, size)
}

// checkChildren checks the children of a branch page. keys[i] is the lower bound for child i.
func (p *treePage) checkChildren(keys [][]byte) error {
	childrenAreLeaves := false
	for i, key := range keys {
		child := parseElement(p.buf, p.pageType, i).child
		if childrenAreLeaves && !p.walk.readAllLeaves {
			if !p.walk.mark(child, 1) {
				return fmt.Errorf("page %d: out of range, or referenced twice", child)
			}
			continue
		}

		bounds := keyRange{low: key, high: p.bounds.high}
		if i+1 < len(keys) {
			bounds.high = keys[i+1]
		}
		childType, err := p.walk.checkPage(child, p.depth+1, bounds)
		if err != nil {
			return err
		}
		// The tree is balanced, so the siblings of a leaf are leaves too.
		childrenAreLeaves = childType == leafPage
	}
	return nil
}

// checkBucket checks the bucket whose value has the given offset and size within the page.
func (p *treePage) checkBucket(offset, size int64) error {
	value, err := p.readData(offset, size)
	if err != nil {
		return err
	}
	if len(value) < bucketHeaderSize {
		return errors.New("malformed bucket")
	}

	if root := binary.NativeEndian.Uint64(value); root != 0 {
		_, err := p.walk.checkPage(root, p.depth+1, keyRange{})
		return err
	}

	// A root of 0 indicates a small bucket, whose single page bbolt stores inline in the value.
	if len(value) < bucketHeaderSize+pageHeaderSize || p.depth > maxDepth {
		return errors.New("malformed bucket")
	}
	inline := treePage{
		pageHeader: parsePageHeader(value[bucketHeaderSize:]),
		walk:       p.walk,
		offset:     p.offset + offset + bucketHeaderSize,
		size:       int64(len(value) - bucketHeaderSize),
		depth:      p.depth + 1,
	}
	if inline.pageType != leafPage {
		return errors.New("malformed bucket")
	}
	return inline.check()
}
