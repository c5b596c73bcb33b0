package mirrortest

import (
	"archive/zip"
	"bytes"
	"compress/flate"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"sync"

	"golang.org/x/mod/module"
)

// Entry is one file in a [RawZip].
type Entry struct {
	Name     string // the full name in the zip, including the module@version/ prefix
	Data     string
	Local    string      // if set, overrides the name in the local header; must be equally long
	Declared uint64      // if not zero, overrides the size in the headers
	CRC      uint32      // if not zero, overrides the checksum in the headers
	Behind   string      // extra bytes after the compressed data, counted in its size
	Method   uint16      // zip.Deflate if zero
	Flags    uint16      // additional flags, set in both headers
	Mode     fs.FileMode // unix mode bits, if not zero
	Extra    []byte
}

// RawZip returns a zip with exactly these entries in this order, even if it is not a valid module
// zip. It panics if archive/zip cannot write an entry, or if Local and Name differ in length.
func RawZip(comment string, entries ...Entry) []byte {
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	must(z.SetComment(comment))

	locals := make(map[string]string)
	for _, e := range entries {
		h := &zip.FileHeader{
			Name:               e.Name,
			Method:             zip.Deflate,
			Flags:              e.Flags,
			Extra:              e.Extra,
			CRC32:              crc32.ChecksumIEEE([]byte(e.Data)),
			UncompressedSize64: uint64(len(e.Data)),
		}
		data := deflate(e.Data)
		if e.Method != 0 {
			h.Method, data = e.Method, []byte(e.Data)
		}
		if e.Declared != 0 {
			h.UncompressedSize64 = e.Declared
		}
		if e.CRC != 0 {
			h.CRC32 = e.CRC
		}
		if e.Mode != 0 {
			h.SetMode(e.Mode)
		}

		data = append(data, e.Behind...)
		h.CompressedSize64 = uint64(len(data))
		w, err := z.CreateRaw(h)
		must(err)
		_, err = w.Write(data)
		must(err)

		if e.Local != "" {
			locals[e.Name] = e.Local
		}
	}
	must(z.Close())

	out := b.Bytes()
	for name, local := range locals {
		if len(name) != len(local) {
			panic(fmt.Sprintf("mirrortest: local name %q has not the length of %q", local, name))
		}
		// Local headers precede the central directory, so patch the first occurrence of the name.
		copy(out[bytes.Index(out, []byte(name)):], local)
	}
	return out
}

// Repack returns an uncompressed zip with the same contents and go.sum hash as b, but a different
// SHA-256 digest.
func Repack(b []byte) []byte {
	r, err := zip.NewReader(bytes.NewReader(b), int64(len(b)))
	must(err)

	var out bytes.Buffer
	z := zip.NewWriter(&out)
	for _, f := range r.File {
		src, err := f.Open()
		must(err)
		dst, err := z.CreateHeader(&zip.FileHeader{Name: f.Name, Method: zip.Store})
		must(err)
		_, err = io.Copy(dst, src)
		must(err)
	}

	must(z.Close())
	return out.Bytes()
}

// Bomb returns a zip with one file that is compressed about 1000 to 1. The file has size bytes,
// rounded down to whole MiB. The headers declare its true size.
func Bomb(m module.Version, size int64) []byte {
	mib := make([]byte, 1<<20)
	var block bytes.Buffer // a self-contained, byte-aligned deflate block, which can be repeated
	w, err := flate.NewWriter(&block, flate.BestCompression)
	must(err)
	_, err = w.Write(mib)
	must(err)
	must(w.Flush())

	n := int(size >> 20)
	// Terminate the deflate stream with the bytes 3 and 0, which encode an empty final block.
	data := append(bytes.Repeat(block.Bytes(), n), 3, 0)
	h := &zip.FileHeader{
		Name:               m.String() + "/bomb.bin",
		Method:             zip.Deflate,
		CompressedSize64:   uint64(len(data)),
		UncompressedSize64: uint64(n) << 20,
	}
	for range n {
		h.CRC32 = crc32.Update(h.CRC32, crc32.IEEETable, mib)
	}

	var b bytes.Buffer
	z := zip.NewWriter(&b)
	dst, err := z.CreateRaw(h)
	must(err)
	_, err = dst.Write(data)
	must(err)
	must(z.Close())
	return b.Bytes()
}

// ManyEntries returns a zip with n empty files.
func ManyEntries(m module.Version, n int) []byte {
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for i := range n {
		_, err := z.CreateHeader(&zip.FileHeader{Name: fmt.Sprintf("%s/f%d", m, i), Method: zip.Store})
		must(err)
	}
	must(z.Close())
	return b.Bytes()
}

// deflaters pools flate writers, because each allocates a megabyte and some zips have 10,000
// entries.
var deflaters = sync.Pool{New: func() any {
	w, err := flate.NewWriter(nil, flate.DefaultCompression)
	must(err)
	return w
}}

func deflate(s string) []byte {
	var b bytes.Buffer
	w := deflaters.Get().(*flate.Writer)
	defer deflaters.Put(w)
	w.Reset(&b)
	_, err := io.WriteString(w, s)
	must(err)
	must(w.Close())
	return b.Bytes()
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
