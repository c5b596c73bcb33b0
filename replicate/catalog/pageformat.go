package catalog

import (
	"encoding/binary"
	"hash/fnv"
	"math"
)

// This file decodes the pages of a bbolt file for [CheckPages]. The format is defined in
// go.etcd.io/bbolt/internal/common, and uses the byte order of the machine.
//
// A file starts with two meta pages, which point to the root of a B+tree and to a list of free
// pages. A page of the tree consists of a header, an array of fixed-size elements, and then the
// keys and values that the elements point to:
//
//	header          id uint64, type uint16, count uint16, overflow uint32
//	branch element  pos uint32, key size uint32, child page uint64
//	leaf element    flags uint32, pos uint32, key size uint32, value size uint32
//
// pos is the distance from the element to its key. The value follows the key. If the value is a
// bucket, it begins with the bucket's root page and a sequence number, each a uint64. A root page
// of 0 means that the bucket's only page follows inside the value.

// Sizes in bytes.
const (
	pageHeaderSize   = 16
	pageElementSize  = 16
	bucketHeaderSize = 16
	pageIDSize       = 8
	metaSize         = 64 // the content of a meta page, after its header
	minPageSize      = 512
	maxPageSize      = 1 << 24
)

// Page types.
const (
	branchPage = 1
	leafPage   = 2
	freePage   = 16
)

const (
	metaPageCount = 2
	// noFreeList is the value of metaPage.freeList if the file contains no free list.
	noFreeList = math.MaxUint64
)

// pageHeader is the start of every page.
type pageHeader struct {
	id       uint64
	pageType uint16
	count    int    // number of elements
	overflow uint64 // number of following pages into which the content extends
}

func parsePageHeader(b []byte) pageHeader {
	order := binary.NativeEndian
	return pageHeader{
		id:       order.Uint64(b),
		pageType: order.Uint16(b[8:]),
		count:    int(order.Uint16(b[10:])),
		overflow: uint64(order.Uint32(b[12:])),
	}
}

// pageElement describes one key of a branch or leaf page.
type pageElement struct {
	keyOffset int64 // from the start of the page
	keySize   int64

	child uint64 // ID of the child page; set only in branch pages

	// These fields are set only in leaf pages.
	valueSize int64
	isBucket  bool
}

// elementOffset returns the position of element i within its page.
func elementOffset(i int) int64 { return int64(pageHeaderSize + i*pageElementSize) }

// parseElement decodes element i of a branch or leaf page.
func parseElement(page []byte, pageType uint16, i int) pageElement {
	const bucketFlag = 1
	order := binary.NativeEndian
	offset := elementOffset(i)
	b := page[offset:]

	if pageType == branchPage {
		return pageElement{
			keyOffset: offset + int64(order.Uint32(b)),
			keySize:   int64(order.Uint32(b[4:])),
			child:     order.Uint64(b[8:]),
		}
	}
	return pageElement{
		isBucket:  order.Uint32(b)&bucketFlag != 0,
		keyOffset: offset + int64(order.Uint32(b[4:])),
		keySize:   int64(order.Uint32(b[8:])),
		valueSize: int64(order.Uint32(b[12:])),
	}
}

// metaPage holds the fields of a meta page that [CheckPages] needs.
type metaPage struct {
	pageSize  uint64
	root      uint64 // ID of the root page
	freeList  uint64 // ID of the page that holds the free list
	pageCount uint64
	txid      uint64 // ID of the transaction that wrote this page
}

// parseMetaPage decodes the metaSize bytes that follow the header of a meta page. ok is false if
// they are damaged.
func parseMetaPage(b []byte) (m metaPage, ok bool) {
	const (
		magic          = 0xED0CDAED
		version        = 2
		checksumOffset = 56
	)
	order := binary.NativeEndian
	if order.Uint32(b) != magic || order.Uint32(b[4:]) != version {
		return metaPage{}, false
	}
	sum := fnv.New64a()
	sum.Write(b[:checksumOffset])
	if order.Uint64(b[checksumOffset:]) != sum.Sum64() {
		return metaPage{}, false
	}

	m = metaPage{
		pageSize:  uint64(order.Uint32(b[8:])),
		root:      order.Uint64(b[16:]),
		freeList:  order.Uint64(b[32:]),
		pageCount: order.Uint64(b[40:]),
		txid:      order.Uint64(b[48:]),
	}
	return m, m.pageSize >= minPageSize && m.pageSize <= maxPageSize
}
