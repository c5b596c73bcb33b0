package artifact

import (
	"archive/zip"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io/fs"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// hasher computes the go.sum hash ("h1") of a zip. It processes the entries in parallel, because
// decompressing them is the slowest part of checking a zip.
type hasher struct {
	files []*zip.File
	sums  [][sha256.Size]byte // the SHA-256 of each file

	next atomic.Int64 // the number of files that workers have taken
}

// workerBytes is the amount of uncompressed data per additional hashing goroutine.
const workerBytes = 256 << 10

// run computes the sums of all files. unpackedSize is their total size in bytes.
func (h *hasher) run(ctx context.Context, unpackedSize int64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// Hash the largest files first, so that one worker is not still busy with a large file after
	// the others have finished.
	order := indexes(len(h.files))
	slices.SortStableFunc(order, func(a, b int) int {
		return cmp.Compare(h.files[b].UncompressedSize64, h.files[a].UncompressedSize64)
	})

	var firstErr error
	var failed sync.Once
	work := func() {
		if _, err := catchPanic(func() (any, error) { return nil, h.work(ctx, order) }); err != nil {
			failed.Do(func() { firstErr = err })
			cancel()
		}
	}

	var wg sync.WaitGroup
	extraWorkers := min(runtime.GOMAXPROCS(0)-1, len(order)-1, int(unpackedSize/workerBytes))
	for range extraWorkers {
		wg.Go(work)
	}
	work()
	wg.Wait()

	return firstErr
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

// h1 returns the hash over the lines "<sum>  <name>\n" sorted by name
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

// indexes returns the integers 0 to n-1. Callers sort them to visit a slice in another order
// without modifying it.
func indexes(n int) []int {
	order := make([]int, n)
	for i := range order {
		order[i] = i
	}
	return order
}
