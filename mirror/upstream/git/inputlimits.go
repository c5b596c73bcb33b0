package git

import (
	"context"
	"fmt"
	"io"

	"modmirror/mirror/base/task"
)

// Some untrusted inputs must be held in memory in full: go-import pages, ref listings and the
// directories of archives. This file limits the memory that they use. Each input is read through a
// meter, which counts its bytes. Once an input passes a threshold it must acquire a semaphore, so
// only a few large inputs are in memory at once. Past a hard limit, reading fails.

// Size limits, in bytes, for data controlled by a repository's host or author.
const (
	// maxPage is how much of a go-import page is read. Only its <head> is needed.
	maxPage = 1 << 20
	// maxTag limits the length of a go-import meta tag or a redirect URL.
	maxTag = 1 << 10
	// maxRefLine limits one line of "git ls-remote" output. The git protocol has the same limit.
	maxRefLine = 64 << 10
	// maxRefsBytes limits the memory used for the branches and tags of one repository.
	maxRefsBytes = 40 << 20
	// maxRefsProcess limits the memory of a "git ls-remote" process, which loads all of the
	// server's refs.
	maxRefsProcess = 256 << 20
	// maxDirectory limits the central directory of a zip written by "git archive".
	maxDirectory = 16 << 20
	// maxTree limits the estimated memory that git needs to load all file paths of a commit.
	maxTree = 128 << 20
)

// inputLimits holds the limits for each kind of input that is loaded into memory in full.
type inputLimits struct {
	pages, refs, archives inputLimit
	tree                  int // the memory limit for a commit's file paths; see maxTree
}

func newInputLimits() inputLimits {
	return inputLimits{
		tree:     maxTree,
		pages:    inputLimit{smallSize: 64 << 10, maxSize: maxPage, largeSlots: make(task.Semaphore, 2)},
		refs:     inputLimit{smallSize: 1 << 20, maxSize: maxRefsBytes, largeSlots: make(task.Semaphore, 1)},
		archives: inputLimit{smallSize: 1 << 20, maxSize: maxDirectory, largeSlots: make(task.Semaphore, 1)},
	}
}

// inputLimit limits the memory used for one kind of untrusted data, such as ref listings. Small
// inputs are read immediately, while large ones must wait for a semaphore.
type inputLimit struct {
	smallSize  int            // inputs up to this size bypass the semaphore
	maxSize    int            // the size limit of an input, in bytes
	largeSlots task.Semaphore // limits how many larger inputs are in memory at once
}

// meter starts measuring one input. The caller must call [meter.done] once the data is no longer
// needed.
func (in inputLimit) meter(ctx context.Context) *meter { return &meter{inputLimit: in, ctx: ctx} }

// meter counts the bytes of one input.
type meter struct {
	inputLimit
	ctx  context.Context
	n    int  // bytes counted so far
	held bool // whether this meter has acquired largeSlots
}

// add counts n more bytes. When the total first exceeds smallSize, add blocks until it can acquire
// largeSlots. If the total exceeds maxSize, it returns errOutputLimit.
func (m *meter) add(n int) error {
	m.n += n
	if m.n > m.maxSize {
		return errOutputLimit
	}
	if m.n <= m.smallSize || m.held {
		return nil
	}

	if !m.largeSlots.Acquire(m.ctx) {
		return fmt.Errorf("wait for memory held by other large inputs: %w", context.Cause(m.ctx))
	}
	m.held = true
	return nil
}

func (m *meter) done() {
	if m.held {
		m.largeSlots.Release()
	}
}

// meteredReader charges the bytes read to a meter, and records any read error.
type meteredReader struct {
	*meter
	r   io.Reader
	err error
}

func (r *meteredReader) Read(p []byte) (int, error) {
	n, err := r.r.Read(p)
	if err == nil {
		err = r.add(n)
	}
	if err != nil && err != io.EOF {
		r.err = err
	}
	return n, err
}

// meteredFile charges the bytes read to its meter, unless the meter is nil.
type meteredFile struct {
	file  io.ReaderAt
	meter *meter
}

func (f *meteredFile) ReadAt(p []byte, off int64) (int, error) {
	if f.meter != nil {
		if err := f.meter.add(len(p)); err != nil {
			return 0, err
		}
	}
	return f.file.ReadAt(p, off)
}
