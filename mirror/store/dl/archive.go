package dl

import (
	"archive/tar"
	"archive/zip"
	"bufio"
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"
	"weak"

	"github.com/klauspost/compress/flate"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/toolchain"
	"modmirror/mirror/base/bounded"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/task"
)

// Archive is a toolchain module in the form of a download.
type Archive struct {
	*layout
	module io.ReaderAt
}

// layout is the part of an archive that its downloads share. It is immutable.
type layout struct {
	Size        int64
	ContentType string

	isZip   bool
	entries []entry // about 12,000, sorted by name
}

// entry is a file or directory of an archive. It is much smaller than a [zip.File].
type entry struct {
	name                     string // ends with a slash for a directory
	offset, packedSize, size int64
	crc                      uint32
	deflated                 bool
}

// modified is the time of all entries. The times in a module zip are not covered by its hash.
var modified = time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC)

var (
	// layouts has the layouts by the digest of the module zip. Each lives as long as a download uses it.
	layouts = lru.New[artifact.Digest, weak.Pointer[layout]](1 << 20)
	// opening has one slot, so that no layout is built twice.
	opening = make(task.Semaphore, 1)
)

// Open prepares the archive of t from its verified module zip. If the zip cannot be read, the error
// matches [artifact.ErrDamaged].
func Open(ctx context.Context, t toolchain.Toolchain, module io.ReaderAt, zip artifact.Ref) (*Archive, error) {
	a := &Archive{layout: sharedLayout(zip), module: module}
	if a.layout != nil {
		return a, nil
	}
	if !opening.Acquire(ctx) {
		return nil, context.Cause(ctx)
	}
	defer opening.Release()

	if a.layout = sharedLayout(zip); a.layout != nil {
		return a, nil
	}
	entries, err := readEntries(module, zip.Size, t.Module().String())
	if err != nil {
		return nil, fmt.Errorf("%s: %v: %w", t, err, artifact.ErrDamaged)
	}
	a.layout = &layout{ContentType: "application/gzip", isZip: isZip(t), entries: entries}
	if a.isZip {
		a.ContentType = "application/zip"
	}

	// Without compression, the size does not depend on the contents, so a dry run finds it.
	total := bounded.Counter{To: io.Discard}
	if err := a.write(&total, writeZeros); err != nil {
		return nil, err
	}
	a.Size = total.Bytes

	const noCost, noExpiry = 0, 0
	layouts.Put(zip.Digest, weak.Make(a.layout), noCost, noExpiry)
	return a, nil
}

// sharedLayout returns nil if no download uses the zip's layout.
func sharedLayout(zip artifact.Ref) *layout {
	shared, _ := layouts.Get(zip.Digest)
	return shared.Value()
}

// Forget makes the next [Open] read the zip's list of files again. Call it if the zip was damaged.
func Forget(zip artifact.Ref) { layouts.Delete(zip.Digest) }

func readEntries(module io.ReaderAt, size int64, prefix string) (entries []entry, err error) {
	z, err := zip.NewReader(module, size)
	if err != nil {
		return nil, err
	}

	hasDir := map[string]bool{".": true}
	for _, f := range z.File {
		dir, base := path.Split("go" + strings.TrimPrefix(f.Name, prefix))
		if base == "" {
			continue
		}
		if base == "_go.mod" { // a module zip cannot contain other modules, so Go renames their files
			base = "go.mod"
		}

		offset, err := f.DataOffset()
		if err != nil {
			return nil, err
		}
		entries = append(entries, entry{name: dir + base, offset: offset, packedSize: int64(f.CompressedSize64),
			size: int64(f.UncompressedSize64), crc: f.CRC32, deflated: f.Method == zip.Deflate})

		for dir = path.Clean(dir); !hasDir[dir]; dir = path.Dir(dir) {
			hasDir[dir] = true
			entries = append(entries, entry{name: dir + "/"})
		}
	}

	slices.SortFunc(entries, func(a, b entry) int { return strings.Compare(a.name, b.name) })
	return entries, nil
}

// mode derives the permissions from the name, because the module's hash does not cover them.
func (e entry) mode() fs.FileMode {
	isBinary := strings.HasPrefix(e.name, "go/bin/") || strings.HasPrefix(e.name, "go/pkg/tool/")
	isScript := slices.Contains([]string{".bash", ".sh", ".pl", ".rc"}, path.Ext(e.name))
	switch {
	case strings.HasSuffix(e.name, "/"):
		return fs.ModeDir | 0o755
	case isBinary, isScript, strings.HasSuffix(e.name, "_exec"):
		return 0o755
	}
	return 0o644
}

// Send writes the archive to w. After an error, it has written fewer than a.Size bytes. If the zip
// cannot be read, the error matches [artifact.ErrDamaged].
func (a *Archive) Send(w io.Writer) error {
	packed := bufio.NewReaderSize(nil, bufferSize)
	u := &unpacker{module: a.module, packed: packed, inflate: flate.NewReader(packed)}

	out := bufio.NewWriterSize(w, bufferSize)
	if err := a.write(out, u.unpack); err != nil {
		return err
	}
	return out.Flush()
}

func (a *Archive) write(w io.Writer, content func(io.Writer, entry) error) error {
	if a.isZip {
		return a.writeZip(w, content)
	}
	return a.writeTar(w, content)
}

func (a *Archive) writeTar(w io.Writer, content func(io.Writer, entry) error) error {
	gz := newStoredGzip(w)
	tw := tar.NewWriter(gz)

	for _, e := range a.entries {
		h := &tar.Header{Name: e.name, Size: e.size, Mode: int64(e.mode().Perm()), ModTime: modified}
		if err := tw.WriteHeader(h); err != nil {
			return err
		}
		if err := content(tw, e); err != nil {
			return err
		}
	}
	return cmp.Or(tw.Close(), gz.Close())
}

// bufferSize is small, because each download has several buffers.
const bufferSize = 16 << 10

// unpacker reads the files of a module zip, with the same buffers for all of them.
type unpacker struct {
	module  io.ReaderAt
	packed  *bufio.Reader
	inflate io.ReadCloser
	chunk   [bufferSize]byte
}

func (u *unpacker) unpack(w io.Writer, e entry) error {
	u.packed.Reset(io.NewSectionReader(u.module, e.offset, e.packedSize))
	r := io.Reader(u.packed)
	if e.deflated {
		_ = u.inflate.(flate.Resetter).Reset(u.packed, nil) // it never fails
		r = u.inflate
	}

	var crc uint32
	for left := e.size; left > 0; left -= bufferSize {
		chunk := u.chunk[:min(left, bufferSize)]
		if _, err := io.ReadFull(r, chunk); err != nil {
			return fmt.Errorf("%s: %v: %w", e.name, err, artifact.ErrDamaged)
		}

		crc = crc32.Update(crc, crc32.IEEETable, chunk)
		if _, err := w.Write(chunk); err != nil {
			return err
		}
	}

	if e.crc != 0 && crc != e.crc { // package zip also accepts an entry without a CRC
		return fmt.Errorf("%s: %v: %w", e.name, zip.ErrChecksum, artifact.ErrDamaged)
	}
	return nil
}

var zeros [bufferSize]byte

func writeZeros(w io.Writer, e entry) (err error) {
	for left := e.size; left > 0 && err == nil; left -= bufferSize {
		_, err = w.Write(zeros[:min(left, bufferSize)])
	}
	return err
}
