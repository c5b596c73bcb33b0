package artifact

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"

	"modmirror/mirror/base/printable"
)

// These limits apply in addition to the limits in golang.org/x/mod/zip. They bound the memory and
// time spent on a zip before it is decompressed (CVE-2021-39293, CVE-2025-61728). The largest
// toolchains have 12,000 entries and a directory of 2 MB.
const (
	// MaxZipDirectory bounds the central directory, in bytes. That is about 500,000 entries.
	MaxZipDirectory = 64 << 20

	// maxZipName is the maximum length of an entry's name in bytes. It equals PATH_MAX on Linux,
	// where a longer name could not be extracted.
	maxZipName = 4096

	// maxZipNames limits the work of x/mod's name check. That work is measured as the length of a
	// name times its directory depth, summed over all names.
	maxZipNames = 1 << 29

	// largeDirectory is a threshold in bytes. If the parsed central directory needs more memory,
	// x/mod and archive/zip read it one after the other, so that only one copy is needed at a time.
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
// CVE-2025-54368). Comments, modes, times and other extra fields are accepted. Steps 2 and 3 run
// concurrently; if both fail, the error from step 2 is returned.
//
// For a bad zip the error matches [ErrVerification] and names the first bad entry. For a failed
// read it matches [ErrUnavailable]. If ctx is done, the error wraps the context's cause. Errors do
// not mention the module version.
//
// CheckZip uses all processors, and needs about 140 KB of memory per processor and 800 bytes per
// entry. It waits while other checks hold too much memory (see [CheckZipMemory]). The caller must
// limit the number of concurrent checks.
func CheckZip(ctx context.Context, f ZipFile, size int64, m module.Version) (ZipSums, error) {
	src := &zipSource{r: f}
	sums, err := catchPanic(func() (ZipSums, error) { return checkZip(ctx, src, size, f.Name(), m) })
	readErr := src.readErr.Load()
	switch {
	case err == nil:
		return sums, nil
	case ctx.Err() != nil:
		return ZipSums{}, fmt.Errorf("check the zip: %w", context.Cause(ctx))
	case readErr != nil:
		return ZipSums{}, fmt.Errorf("check the zip: %v: %w", *readErr, ErrUnavailable)
	case errors.Is(err, ErrUnavailable):
		return ZipSums{}, fmt.Errorf("check the zip: %w", err)
	}
	return ZipSums{}, fmt.Errorf("%s: %w", printable.Clip(err.Error(), 1000), ErrVerification)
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

	// Run step 2, x/mod's rules, in a goroutine while this one performs step 3.
	var rules struct {
		names [sha256.Size]byte
		err   error
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		rules.names, rules.err = catchPanic(func() ([sha256.Size]byte, error) { return checkModuleZip(m, path) })
	})
	if readers == 1 {
		wg.Wait()
	}

	z, err := catchPanic(func() (*zip.Reader, error) { return openEntries(ctx, r, size, dir) })
	wg.Wait()
	if rules.err != nil {
		return ZipSums{}, rules.err
	}
	if err != nil {
		return ZipSums{}, err
	}

	unpackedSize, err := checkEntries(z.File)
	if err != nil {
		return ZipSums{}, err
	}
	// x/mod opened the file by its name, so check that it saw the same entries.
	if rules.names != sumNames(fileNames(z.File)) {
		return ZipSums{}, fmt.Errorf("the file %s has other entries: %w", path, ErrUnavailable)
	}

	h := hasher{files: z.File, sums: make([][sha256.Size]byte, len(z.File))}
	if err := h.run(ctx, unpackedSize); err != nil {
		return ZipSums{}, err
	}
	return ZipSums{H1: h.h1(), Files: len(z.File), Raw: unpackedSize}, nil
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
	result, err := modzip.CheckZip(m, path)
	var pathErr *fs.PathError
	switch {
	case err == nil:
		return sumNames(slices.Values(result.Valid)), nil
	case errors.As(err, &pathErr):
		// Format err with %v, not %w. Otherwise callers would mistake a missing file for a missing
		// module version.
		return names, fmt.Errorf("%v: %w", err, ErrUnavailable)
	case result.SizeError != nil:
		return names, result.SizeError
	case len(result.Invalid) > 0:
		return names, fmt.Errorf("entry %s: %s",
			quote(result.Invalid[0].Path), printable.Clip(result.Invalid[0].Err.Error(), 500))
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
func checkEntries(files []*zip.File) (unpackedSize int64, err error) {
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
				return 0, fmt.Errorf("entry %s: looks like a go.mod, but has spaces around the name", quote(f.Name))
			}
		}

		if f.UncompressedSize64 > uint64(modzip.MaxZipFile-unpackedSize) {
			return 0, fmt.Errorf("the unpacked entries are more than the limit of %d bytes", modzip.MaxZipFile)
		}
		unpackedSize += int64(f.UncompressedSize64)
	}

	return unpackedSize, nil
}

// checkLink refuses a symbolic link that leads out of the module. Other links are allowed, because
// "git archive" produces them. The go command extracts a link as a regular file, but other programs
// create a real link and may then write outside the module through it (CVE-2025-11001).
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

// zipSource is an [io.ReaderAt] that remembers its first I/O error, so that CheckZip can tell a
// failing disk from an invalid zip.
type zipSource struct {
	r       io.ReaderAt
	readErr atomic.Pointer[error]
}

// smallZip is the size in bytes up to which a zip is read whole, to save three reads per entry.
const smallZip = 1 << 20

var smallZips = sync.Pool{New: func() any { return new([smallZip]byte) }}

// preload reads a small zip into memory, where it stays until done is called. If the read fails, s
// keeps reading from the file, and ReadAt reports any error.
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
		s.readErr.CompareAndSwap(nil, &err)
	}
	return n, err
}

// catchPanic turns a panic of f into an error, because crafted files have crashed archive/zip.
func catchPanic[T any](f func() (T, error)) (out T, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("archive/zip panics: %v", p)
		}
	}()
	return f()
}
