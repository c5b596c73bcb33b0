package git

import (
	"context"
	"fmt"
	"io"

	"modmirror/mirror/base/task"
)

// Limits of the input that the host or the author of a repository supplies, in bytes.
const (
	maxPage        = 1 << 20   // the part of a page that is read; the tags are in its head
	maxTag         = 1 << 10   // a go-import tag, or the target of a redirect
	maxRefLine     = 64 << 10  // a line of ls-remote; the protocol of git has the same limit
	maxRefsBytes   = 40 << 20  // the branches and tags of a repository, in memory
	maxRefsProcess = 256 << 20 // the process that lists them, which holds all refs of the server
	maxDirectory   = 16 << 20  // the central directory of an archive
	maxTree        = 128 << 20 // the paths of a commit, in the memory of git
)

// inputs are the kinds of input that must be in memory as a whole.
type inputs struct {
	pages, refs, archives input
	tree                  int // see maxTree
}

func newInputs() inputs {
	return inputs{
		tree:     maxTree,
		pages:    input{small: 64 << 10, most: maxPage, large: make(task.Semaphore, 2)},
		refs:     input{small: 1 << 20, most: maxRefsBytes, large: make(task.Semaphore, 1)},
		archives: input{small: 1 << 20, most: maxDirectory, large: make(task.Semaphore, 1)},
	}
}

// input bounds the memory for one kind of input. Small inputs never wait, and large ones queue.
type input struct {
	small int            // an input of up to this many bytes needs no slot
	most  int            // the size limit of an input, in bytes
	large task.Semaphore // the slots for inputs that are not small
}

// meter returns a meter for one input. The caller calls done when the input has left the memory.
func (in input) meter(ctx context.Context) *meter { return &meter{input: in, ctx: ctx} }

// meter counts the bytes of one input.
type meter struct {
	input
	ctx  context.Context
	n    int  // bytes counted so far
	held bool // the meter holds a slot of input.large
}

// add counts n more bytes. Above the limit, it returns errOutputLimit.
func (m *meter) add(n int) error {
	m.n += n
	if m.n > m.most {
		return errOutputLimit
	}
	if m.n <= m.small || m.held {
		return nil
	}

	if !m.large.Acquire(m.ctx) {
		return fmt.Errorf("wait for other large inputs to leave the memory: %w", context.Cause(m.ctx))
	}
	m.held = true
	return nil
}

func (m *meter) done() {
	if m.held {
		m.large.Release()
	}
}

// meteredReader counts the bytes that are read, and remembers a failure.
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

// meteredFile counts the bytes that are read while it has a meter.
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
