package artifact

import (
	"archive/zip"
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"iter"
	"path"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/klauspost/compress/flate"
	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"
)

// Limits in addition to those of golang.org/x/mod/zip. They bound the memory and time that a zip
// costs before inflation (CVE-2021-39293, CVE-2025-61728). The largest toolchains have 12,000
// entries and a directory of 2 MB.
const (
	// MaxZipDirectory bounds the central directory, in bytes. That is about 500,000 entries.
	MaxZipDirectory = 64 << 20

	// maxZipName bounds the name of an entry, in bytes. It is PATH_MAX of the systems that unpack it.
	maxZipName = 4096

	// maxZipNames limits the work of x/mod's name check. That work is measured as the length of a
	// name times its directory depth, summed over all names.
	maxZipNames = 1 << 29

	// largeDirectory is a threshold in bytes. If the parsed central directory needs more memory,
	// x/mod and archive/zip read it sequentially instead of concurrently.
	largeDirectory = 32 << 20
)

// ZipFile is an [os.File], or a temporary file in the blob store. CheckZip calls ReadAt
// concurrently. It also needs the file's Name, because golang.org/x/mod/zip opens the file itself.
type ZipFile interface {
	io.ReaderAt
	Name() string
}

// ZipSums is the result of CheckZip.
type ZipSums struct {
	H1    string // the go.sum hash, "h1:…", equal to dirhash.HashZip
	Files int    // number of entries
	Raw   int64  // total uncompressed size in bytes
}

// CheckZip checks that f is a module zip of m, and returns its sums. The cheap steps come first:
//
//  1. The layout. The directory and the names are within limits. Every byte belongs to exactly one
//     entry, the directory or its comment.
//  2. The rules of golang.org/x/mod/zip.CheckZip: the prefix, portable names, no duplicates or
//     case collisions, no nested go.mod, and size limits.
//  3. Local headers, extra fields and data descriptors agree with the directory. There are no
//     devices, no links out of the module, and no lookalikes such as "go.mod ".
//  4. The h1. Each entry inflates to its declared size and CRC, from all of its compressed bytes.
//
// The go command checks only steps 2 and 4. The others ensure that all programs see the same
// files. Otherwise a scanner or unzip could find files that the h1 does not cover (compare
// CVE-2025-54368). Comments, modes, times and other extra fields pass. Steps 2 and 3 run
// concurrently; if both fail, the error is that of step 2.
//
// For a bad zip the error matches [ErrRefused] and names the first bad entry. For a failed read it
// matches [ErrUnavailable]. If ctx ends, it wraps the cause. Errors do not name m.
//
// CheckZip uses all processors, with about 140 KB each and 800 bytes per entry. It waits while
// other checks hold too much memory (see [CheckZipMemory]). The caller limits the number of
// checks.
func CheckZip(ctx context.Context, f ZipFile, size int64, m module.Version) (ZipSums, error) {
	src := &zipSource{r: f}
	sums, err := recovered(func() (ZipSums, error) { return checkZip(ctx, src, size, f.Name(), m) })
	switch fault := src.fault.Load(); {
	case err == nil:
		return sums, nil
	case ctx.Err() != nil:
		return ZipSums{}, fmt.Errorf("check the zip: %w", context.Cause(ctx))
	case fault != nil:
		return ZipSums{}, fmt.Errorf("check the zip: %v: %w", *fault, ErrUnavailable)
	case errors.Is(err, ErrUnavailable):
		return ZipSums{}, fmt.Errorf("check the zip: %w", err)
	}
	return ZipSums{}, fmt.Errorf("%s: %w", Clip(err.Error(), 1000), ErrRefused)
}

// checkZip runs the four steps that [CheckZip] describes.
func checkZip(ctx context.Context, r *zipSource, size int64, path string, m module.Version) (ZipSums, error) {
	if size > MaxZip {
		return ZipSums{}, fmt.Errorf("%d bytes, more than the limit of %d", size, MaxZip)
	}

	done := r.preload(size)
	defer done()

	dir, err := readDirectory(r, size)
	if err != nil {
		return ZipSums{}, err
	}

	// x/mod and archive/zip each keep a copy of the directory in memory.
	readers := int64(2)
	if dir.memory > largeDirectory {
		readers = 1
	}
	release, err := dir.reserve(ctx, readers)
	if err != nil {
		return ZipSums{}, err
	}
	defer release()

	var rules struct { // set by the goroutine below
		names [sha256.Size]byte
		err   error
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		rules.names, rules.err = recovered(func() ([sha256.Size]byte, error) { return checkModuleZip(m, path) })
	})
	if readers == 1 {
		wg.Wait()
	}

	z, err := recovered(func() (*zip.Reader, error) { return openEntries(ctx, r, size, dir) })
	wg.Wait()
	if err := cmp.Or(rules.err, err); err != nil {
		return ZipSums{}, err
	}

	raw, err := checkEntries(z.File)
	if err != nil {
		return ZipSums{}, err
	}
	// x/mod opened the file by its name, so check that it saw the same entries.
	if rules.names != sumNames(fileNames(z.File)) {
		return ZipSums{}, fmt.Errorf("the file %s has other entries: %w", path, ErrUnavailable)
	}

	h := hasher{files: z.File, sums: make([][sha256.Size]byte, len(z.File))}
	if err := h.run(ctx, raw); err != nil {
		return ZipSums{}, err
	}
	return ZipSums{H1: h.h1(), Files: len(z.File), Raw: raw}, nil
}

// openEntries opens the zip, and compares its entries with dir.
func openEntries(ctx context.Context, r *zipSource, size int64, dir directory) (*zip.Reader, error) {
	z, err := zip.NewReader(r, size)
	if err != nil {
		return nil, err
	}
	return z, dir.check(ctx, r, z.File)
}

// checkModuleZip applies x/mod's rules to the file at path, and returns a hash of its file names.
// An error quotes only the first bad entry, because there may be 500,000.
func checkModuleZip(m module.Version, path string) (names [sha256.Size]byte, err error) {
	cf, err := modzip.CheckZip(m, path)
	var perr *fs.PathError
	switch {
	case err == nil:
		return sumNames(slices.Values(cf.Valid)), nil
	case errors.As(err, &perr):
		// Format err with %v, not %w. Otherwise callers would mistake a missing file for a missing
		// module version.
		return names, fmt.Errorf("%v: %w", err, ErrUnavailable)
	case cf.SizeError != nil:
		return names, cf.SizeError
	case len(cf.Invalid) > 0:
		return names, fmt.Errorf("entry %s: %s", quote(cf.Invalid[0].Path), Clip(cf.Invalid[0].Err.Error(), 500))
	}
	return names, err
}

// fileNames yields the names of the entries that are not directories.
func fileNames(files []*zip.File) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, f := range files {
			if !strings.HasSuffix(f.Name, "/") && !yield(f.Name) {
				return
			}
		}
	}
}

// sumNames returns a hash of the names, in their order.
func sumNames(names iter.Seq[string]) (sum [sha256.Size]byte) {
	h := sha256.New()
	for name := range names {
		_, _ = io.WriteString(h, name) // never fails
		_, _ = h.Write([]byte{0})      // no name contains a NUL
	}
	h.Sum(sum[:0])
	return sum
}

// checkEntries runs the checks on zip entries that golang.org/x/mod/zip does not perform. It
// returns the total uncompressed size.
func checkEntries(files []*zip.File) (raw int64, err error) {
	for _, f := range files {
		// The h1 hash is computed over one line per file, so a newline could fake a second file.
		if strings.Contains(f.Name, "\n") {
			return 0, fmt.Errorf("entry %s: newline in the name", quote(f.Name))
		}

		t := f.Mode().Type()
		shortLink := t == fs.ModeSymlink && f.UncompressedSize64 <= maxZipName // checkLink checks its target
		if !t.IsRegular() && !shortLink && t != fs.ModeDir {
			return 0, fmt.Errorf("entry %s: not a regular file", quote(f.Name))
		}

		for elem := range strings.SplitSeq(f.Name, "/") {
			if s := strings.TrimSpace(elem); s != elem && strings.EqualFold(s, "go.mod") {
				// Windows drops a trailing blank, which creates a nested module
				// (go.dev/issue/80123).
				return 0, fmt.Errorf("entry %s: looks like a go.mod, but has blanks around the name", quote(f.Name))
			}
		}

		if f.UncompressedSize64 > uint64(modzip.MaxZipFile-raw) {
			return 0, fmt.Errorf("entries of more than the limit of %d bytes, unpacked", modzip.MaxZipFile)
		}
		raw += int64(f.UncompressedSize64)
	}

	return raw, nil
}

// hasher computes the h1 of a zip's entries, in parallel: inflating takes most of the time.
type hasher struct {
	files []*zip.File
	sums  [][sha256.Size]byte // the SHA-256 of each file

	next     atomic.Int64 // the number of files that workers have taken
	mu       sync.Mutex
	firstErr error // the first error of a worker; guarded by mu
}

// workerBytes is the amount of uncompressed data per additional hashing goroutine.
const workerBytes = 256 << 10

// run computes the sums of all files. raw is their total unpacked size in bytes.
func (h *hasher) run(ctx context.Context, raw int64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// Hash the largest files first, so that one worker is not still busy with a large file after
	// the others have finished.
	order := indexes(len(h.files))
	slices.SortStableFunc(order, func(a, b int) int {
		return cmp.Compare(h.files[b].UncompressedSize64, h.files[a].UncompressedSize64)
	})

	work := func() {
		if _, err := recovered(func() (any, error) { return nil, h.work(ctx, order) }); err != nil {
			h.mu.Lock()
			defer h.mu.Unlock()
			if h.firstErr == nil {
				h.firstErr = err
			}
			cancel()
		}
	}

	var wg sync.WaitGroup
	for range min(runtime.GOMAXPROCS(0)-1, len(order)-1, int(raw/workerBytes)) {
		wg.Go(work)
	}
	work()
	wg.Wait()

	return h.firstErr
}

// work hashes files in the given order until none is left. All workers share the same list.
func (h *hasher) work(ctx context.Context, order []int) error {
	in := inflaters.Get().(*inflater)
	defer inflaters.Put(in)

	state := sha256.New()
	for {
		n := int(h.next.Add(1)) - 1
		if n >= len(order) {
			return nil
		}

		f := h.files[order[n]]
		state.Reset()
		var target []byte
		link := f.Mode().Type() == fs.ModeSymlink
		err := in.inflate(ctx, f, func(p []byte) {
			state.Write(p)
			if link {
				target = append(target, p...)
			}
		})
		if err == nil && link {
			err = checkLink(f.Name, string(target))
		}
		if err != nil {
			return fmt.Errorf("entry %s: %w", quote(f.Name), err)
		}

		state.Sum(h.sums[order[n]][:0])
	}
}

// checkLink refuses a symbolic link that leads out of the module. git archive writes links. The go
// command unpacks one as a file, but other programs create it and write through it
// (CVE-2025-11001).
func checkLink(name, target string) error {
	down := target
	for strings.HasPrefix(down, "../") {
		down = down[len("../"):]
	}
	if strings.Contains(down, "/..") { // ".." after another link could lead anywhere
		return fmt.Errorf("a link that leads down and up again, to %s", quote(target))
	}

	at := strings.Index(name, "@")
	_, inModule, _ := strings.Cut(name[max(at, 0):], "/")
	resolved := path.Join(path.Dir(inModule), target)
	isUnsafe := func(r rune) bool { return r < ' ' || r == '\\' || r == ':' }
	if strings.HasPrefix(target, "/") || strings.ContainsFunc(target, isUnsafe) || !fs.ValidPath(resolved) {
		return fmt.Errorf("a link that leads out of the module, to %s", quote(target))
	}
	return nil
}

// inflater decompresses zip entries. Unlike archive/zip, it detects unused bytes after the
// compressed data. A program that reads the zip as a stream could take those for another entry.
type inflater struct {
	packed *bufio.Reader // an io.ByteReader, so that flate does not read ahead
	flate  io.ReadCloser
	buf    [64 << 10]byte
}

var inflaters = sync.Pool{New: func() any {
	packed := bufio.NewReaderSize(nil, 32<<10)
	return &inflater{packed: packed, flate: flate.NewReader(packed)}
}}

// inflate passes the contents of f to the callback. It checks the declared size and CRC, and that
// no compressed bytes remain. It fails as soon as the size is exceeded.
func (in *inflater) inflate(ctx context.Context, f *zip.File, to func([]byte)) error {
	raw, err := f.OpenRaw()
	if err != nil {
		return err
	}
	in.packed.Reset(raw)
	defer in.packed.Reset(nil) // the pool must not keep a large f in memory

	contents := io.Reader(in.packed)
	if f.Method == zip.Deflate && f.CompressedSize64 > 0 {
		if err := in.flate.(flate.Resetter).Reset(in.packed, nil); err != nil {
			return err
		}
		contents = in.flate
	}

	crc, n, err := in.copy(ctx, contents, f.UncompressedSize64, to)
	switch {
	case err != nil:
		return err
	case n != f.UncompressedSize64:
		return fmt.Errorf("not the %d bytes that it declares", f.UncompressedSize64)
	case crc != f.CRC32 && (f.CRC32 != 0 || f.Flags&hasDescriptor != 0): // as in archive/zip, 0 can mean no CRC
		return zip.ErrChecksum
	}

	switch _, err := in.packed.ReadByte(); err {
	case io.EOF:
		return nil
	case nil:
		return errors.New("bytes behind the end of its compressed data")
	default:
		return err
	}
}

// copy passes the bytes of r to the callback, and returns their CRC and number. It stops at EOF,
// or after more than limit bytes.
func (in *inflater) copy(
	ctx context.Context, r io.Reader, limit uint64, to func([]byte),
) (crc uint32, n uint64, err error) {
	for n <= limit {
		if err := ctx.Err(); err != nil {
			return 0, 0, err
		}

		k, err := r.Read(in.buf[:])
		to(in.buf[:k])
		crc = crc32.Update(crc, crc32.IEEETable, in.buf[:k])
		n += uint64(k)
		if err == io.EOF {
			break
		}
		if err != nil {
			return 0, 0, err
		}
	}

	return crc, n, nil
}

// h1 returns the hash over the lines "<sum>  <name>\n" in the order of names
// (golang.org/x/mod/sumdb/dirhash.Hash1).
func (h *hasher) h1() string {
	order := indexes(len(h.files))
	slices.SortFunc(order, func(a, b int) int { return strings.Compare(h.files[a].Name, h.files[b].Name) })

	all := sha256.New()
	for _, i := range order {
		fmt.Fprintf(all, "%x  %s\n", h.sums[i], h.files[i].Name)
	}
	return "h1:" + base64.StdEncoding.EncodeToString(all.Sum(nil))
}

// indexes returns 0 to n-1, for sorting.
func indexes(n int) []int {
	order := make([]int, n)
	for i := range order {
		order[i] = i
	}
	return order
}

// zipSource records a read error, so that CheckZip does not blame the zip for it.
type zipSource struct {
	r     io.ReaderAt
	fault atomic.Pointer[error]
}

// smallZip is the size in bytes up to which a zip is read whole, to save three reads per entry.
const smallZip = 1 << 20

var smallZips = sync.Pool{New: func() any { return new([smallZip]byte) }}

// preload buffers a small zip until done is called. If that read fails, later reads report the error.
func (s *zipSource) preload(size int64) (done func()) {
	if size <= 0 || size > smallZip {
		return func() {}
	}

	b := smallZips.Get().(*[smallZip]byte)
	if n, _ := s.r.ReadAt(b[:size], 0); int64(n) == size {
		s.r = bytes.NewReader(b[:size])
	}
	return func() { smallZips.Put(b) }
}

func (s *zipSource) ReadAt(p []byte, off int64) (int, error) {
	n, err := s.r.ReadAt(p, off)
	if err != nil && err != io.EOF {
		s.fault.CompareAndSwap(nil, &err)
	}
	return n, err
}

// recovered turns a panic of f into an error, because crafted files have crashed archive/zip.
func recovered[T any](f func() (T, error)) (out T, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("archive/zip panics: %v", p)
		}
	}()
	return f()
}

// quote truncates and quotes an untrusted name for use in an error message.
func quote(s string) string {
	if len(s) > 200 {
		return fmt.Sprintf("%+q…", s[:200])
	}
	return fmt.Sprintf("%+q", s)
}

// Clip prepares untrusted text for use in an error message. It replaces control characters with
// spaces and truncates the text after n bytes.
func Clip(s string, n int) string {
	s = strings.Map(func(r rune) rune {
		isControl := r < ' ' || r == 0x7f
		if isControl || r == '\u2028' || r == '\u2029' {
			return ' '
		}
		return r
	}, s)

	if len(s) > n {
		s = strings.ToValidUTF8(s[:n], "") + "…"
	}
	return s
}
