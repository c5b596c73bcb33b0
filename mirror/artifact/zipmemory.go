package artifact

import (
	"context"
	"fmt"
	"io"

	"golang.org/x/sync/semaphore"
)

// maxZipMemory is the memory, in bytes, that the central directories of all open zips may take
// together. It is enough for one zip of about 180,000 files with names of 100 bytes.
const maxZipMemory = 144 << 20

// The estimated memory in bytes that archive/zip and x/mod's check for colliding file names use for
// each entry and each folder, not counting the names.
const (
	entryMemory  = 400
	folderMemory = 100
)

var zipMemory = semaphore.NewWeighted(maxZipMemory)

// reserve blocks until there is room for a zip's central directory in the memory budget that all
// open zips share. The readers argument is the number of copies that will be in memory at once. A
// directory that exceeds the whole budget waits until no other zip is open. It is not rejected,
// because earlier releases stored such zips.
func (d directory) reserve(ctx context.Context, readers int64) (release func(), err error) {
	n := min(readers*d.memory, maxZipMemory)
	if err := zipMemory.Acquire(ctx, n); err != nil {
		return nil, err
	}
	return func() { zipMemory.Release(n) }, nil
}

// ReserveZip reserves the memory that archive/zip needs to open a zip that has passed [CheckZip].
// It blocks while other open zips use too much of the shared budget. On success, the caller must
// call release after its last use of the zip.
func ReserveZip(ctx context.Context, r io.ReaderAt, size int64) (release func(), err error) {
	d, err := readDirectory(r, size)
	if err != nil {
		return nil, err
	}
	return d.reserve(ctx, 1)
}

// CheckZipMemory refuses a new zip whose central directory would take too much memory. It returns
// nil for a malformed zip, which [CheckZip] rejects.
func CheckZipMemory(r io.ReaderAt, size int64) error {
	if d, err := readDirectory(r, size); err == nil && d.memory > maxZipMemory {
		return fmt.Errorf("the zip has too many files or folders: its %d entries need %d MiB of memory, more than the limit of %d: %w",
			len(d.offsets), d.memory>>20, maxZipMemory>>20, ErrVerification)
	}
	return nil
}

// newFoldersMemory estimates the memory needed for an entry's parent folders, not counting those
// that it shares with the previous entry.
func newFoldersMemory(name, previous []byte) (memory int64) {
	shared := true
	for i, c := range name {
		shared = shared && i < len(previous) && previous[i] == c
		if !shared && c == '/' {
			memory += int64(folderMemory + i)
		}
	}
	return memory
}
