package browse

import (
	"archive/zip"
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"math"
	"slices"
	"sort"
	"strings"
	"sync"

	"github.com/klauspost/compress/flate"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// ErrTooLarge indicates that a file exceeds the caller's size limit.
var ErrTooLarge = errors.New("the file is too large")

// Limits on a zip's central directory. Reading the largest allowed directory takes 200 MB of
// memory, and the result still fits in a node's cache.
const (
	maxDirectory = 32 << 20 // in bytes
	maxFileName  = 4096     // in bytes; the go command cannot extract a file with a longer name
)

// ErrDirectory indicates that a zip's central directory exceeds a limit.
var ErrDirectory = errors.New("its list of files exceeds 32 MiB, or has a name above 4 KiB")

// Turn is a function that acquires a slot for expensive work, blocking until one is free. The
// caller must call done to release the slot.
type Turn func() (done func(), err error)

// Module provides access to the files in a module's zip. Names are relative to the module's root
// directory, whose own name is "".
type Module struct {
	Version module.Version

	// Turn, if set, is called to acquire a slot before a cacheable result is computed. It is not
	// called on a cache hit, or if another goroutine is already computing the same result.
	Turn Turn

	library *Library
	key     string // identifies this zip in the library's cache
	zip     io.ReaderAt
	files   []File // sorted by name
}

// File describes a file in a module's zip.
type File struct {
	Name  string // such as "http2/frame.go"
	Size  int64  // uncompressed size in bytes
	CRC32 uint32 // easy to forge, so equal values do not prove equal contents

	deflated       bool
	offset         int64 // where the file's data starts in the zip
	compressedSize int64
}

// Entry is a file or directory in a listing.
type Entry struct {
	Name  string // the base name
	IsDir bool
	Size  int64 // bytes; for a directory, the sum of all files below it
}

// readDirectory returns the sorted files of a zip, and their size in memory.
func readDirectory(mv module.Version, r io.ReaderAt, size int64) (files []File, bytes int, err error) {
	limited := &limitedReader{ReaderAt: r, left: maxDirectory}
	z, err := zip.NewReader(limited, size)
	if err != nil {
		return nil, 0, err
	}
	// The limit applies only to the central directory. Lift it now, because the DataOffset calls
	// below read through the same reader.
	limited.left = math.MaxInt64

	files = make([]File, 0, len(z.File))
	prefix := mv.String() + "/"
	for _, f := range z.File {
		name, ok := strings.CutPrefix(f.Name, prefix)
		if !ok || strings.HasSuffix(f.Name, "/") {
			continue
		}
		if len(name) > maxFileName {
			return nil, 0, ErrDirectory
		}

		offset, err := f.DataOffset()
		if err != nil {
			return nil, 0, err
		}
		files = append(files, File{
			Name:           strings.Clone(name),
			Size:           int64(f.UncompressedSize64),
			CRC32:          f.CRC32,
			deflated:       f.Method == zip.Deflate,
			offset:         offset,
			compressedSize: int64(f.CompressedSize64),
		})
		const structSize = 56
		bytes += structSize + len(name)
	}

	slices.SortFunc(files, func(a, b File) int { return strings.Compare(a.Name, b.Name) })
	return files, bytes, nil
}

// limitedReader fails once a given number of bytes has been read. That bounds the memory use of
// archive/zip, which loads a zip's entire central directory.
type limitedReader struct {
	io.ReaderAt
	left int64 // number of bytes that may still be read
}

func (r *limitedReader) ReadAt(b []byte, offset int64) (int, error) {
	r.left -= int64(len(b))
	if r.left < 0 {
		return 0, ErrDirectory
	}
	return r.ReaderAt.ReadAt(b, offset)
}

// Files returns the files in and below dir, sorted by name. The caller must not change them.
func (m *Module) Files(dir string) []File {
	if dir == "" {
		return m.files
	}
	// '0' is the next byte after '/', so this range holds exactly the names that start with "dir/".
	return m.files[search(m.files, dir+"/"):search(m.files, dir+"0")]
}

// search returns the index of the first file that does not sort before name.
func search(files []File, name string) int {
	return sort.Search(len(files), func(i int) bool { return files[i].Name >= name })
}

// Stat returns the file with this name.
func (m *Module) Stat(name string) (File, bool) {
	if i := search(m.files, name); i < len(m.files) && m.files[i].Name == name {
		return m.files[i], true
	}
	return File{}, false
}

// List returns the subdirectories of dir and then its files. It is empty if dir does not exist.
func (m *Module) List(dir string) []Entry {
	var dirs, files []Entry
	for _, f := range m.Files(dir) {
		name, _, isDir := strings.Cut(strings.TrimPrefix(f.Name[len(dir):], "/"), "/")
		last := len(dirs) - 1
		switch {
		case !isDir:
			files = append(files, Entry{Name: name, Size: f.Size})
		case last >= 0 && dirs[last].Name == name:
			dirs[last].Size += f.Size
		default:
			dirs = append(dirs, Entry{Name: name, IsDir: true, Size: f.Size})
		}
	}
	return append(dirs, files...)
}

// ReadFile returns the contents of the named file. The error matches [fs.ErrNotExist] if there is
// no such file, and [ErrTooLarge] if it is larger than limit bytes.
func (m *Module) ReadFile(name string, limit int64) ([]byte, error) {
	f, ok := m.Stat(name)
	if !ok {
		return nil, fmt.Errorf("%q: %w", name, fs.ErrNotExist)
	}
	if f.Size > limit {
		return nil, fmt.Errorf("%q: %w", name, ErrTooLarge)
	}
	return m.Head(f, limit)
}

// Head returns the first limit bytes of f.
func (m *Module) Head(f File, limit int64) ([]byte, error) {
	r := m.Reader(f)
	defer r.Close()

	data := make([]byte, min(f.Size, limit))
	_, err := io.ReadFull(r, data)
	canVerify := f.Size <= limit && f.CRC32 != 0
	if err == nil && canVerify && crc32.ChecksumIEEE(data) != f.CRC32 {
		err = zip.ErrChecksum
	}

	if err != nil {
		return nil, fmt.Errorf("read %q: %v: %w", f.Name, err, artifact.ErrDamaged)
	}
	return data, nil
}

// Reader returns the contents of f as a stream. The caller must close it once.
func (m *Module) Reader(f File) io.ReadCloser {
	packed := io.NewSectionReader(m.zip, f.offset, f.compressedSize)
	if !f.deflated {
		return io.NopCloser(packed)
	}

	in := inflaters.Get().(*inflater)
	in.buffer.Reset(packed)
	_ = in.Reader.(flate.Resetter).Reset(in.buffer, nil) // never fails
	return in
}

// HasSameData reports whether f, and the file g of another module, have the same compressed bytes.
// They then have the same contents, which need not be inflated.
func (m *Module) HasSameData(f File, other *Module, g File, buffer []byte) bool {
	if f.deflated != g.deflated || f.compressedSize != g.compressedSize {
		return false
	}

	half := int64(len(buffer) / 2)
	for at := int64(0); at < f.compressedSize; at += half {
		n := min(half, f.compressedSize-at)
		a, b := buffer[:n], buffer[half:half+n]
		_, errF := m.zip.ReadAt(a, f.offset+at)
		_, errG := other.zip.ReadAt(b, g.offset+at)
		if errors.Join(errF, errG) != nil {
			return false // inflating the files reports the error
		}
		if !bytes.Equal(a, b) {
			return false
		}
	}
	return true
}

// inflater is a DEFLATE decompressor. Inflaters are pooled because each has 45 KB of tables, and
// one page may read thousands of files.
type inflater struct {
	io.Reader
	buffer *bufio.Reader
}

var inflaters = sync.Pool{New: func() any {
	buffer := bufio.NewReader(nil)
	return &inflater{Reader: flate.NewReader(buffer), buffer: buffer}
}}

func (in *inflater) Close() error {
	in.buffer.Reset(nil)
	inflaters.Put(in)
	return nil
}
