package bucket

import (
	"context"
	"fmt"
	"io"
	"iter"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
)

// Retrying is a [Store] for long-running commands. It retries each request that fails with a
// [retry.Fault], and resumes interrupted downloads and listings. Create is not retried, because a
// second attempt could not distinguish its own object from another writer's.
type Retrying struct {
	Store
	Loop retry.Loop
}

// Get implements [Store].
func (p Retrying) Get(ctx context.Context, name string) (io.ReadCloser, Object, error) {
	b := &resumingBody{ctx: ctx, store: p, name: name}
	err := p.Loop.Do(ctx, func(context.Context) (err error) {
		// Use the outer context, because the body is read after this attempt has returned.
		b.body, b.object, err = p.Store.Get(ctx, name)
		return err
	})
	if err != nil {
		return nil, Object{}, err
	}
	return b, b.object, nil
}

// Stat implements [Store].
func (p Retrying) Stat(ctx context.Context, name string) (o Object, err error) {
	err = p.Loop.Do(ctx, func(ctx context.Context) (err error) {
		o, err = p.Store.Stat(ctx, name)
		return err
	})
	return o, err
}

// Put implements [Store]. It retries only if r is an [io.Seeker].
func (p Retrying) Put(ctx context.Context, name string, r io.Reader, size int64) error {
	seeker, ok := r.(io.Seeker)
	if !ok {
		return p.Store.Put(ctx, name, r, size)
	}

	start, err := seeker.Seek(0, io.SeekCurrent)
	if err != nil { // a pipe is an io.Seeker too, but cannot seek
		return p.Store.Put(ctx, name, r, size)
	}

	return p.Loop.Do(ctx, func(ctx context.Context) error {
		if _, err := seeker.Seek(start, io.SeekStart); err != nil {
			return err
		}
		return p.Store.Put(ctx, name, r, size)
	})
}

// Delete implements [Store].
func (p Retrying) Delete(ctx context.Context, name string) error {
	return p.Loop.Do(ctx, func(ctx context.Context) error { return p.Store.Delete(ctx, name) })
}

// List implements [Store].
func (p Retrying) List(ctx context.Context, prefix, after string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		last := after // the name after which the next attempt resumes
		more := true  // set again if an attempt fails after yielding some objects

		attempt := func(ctx context.Context) error {
			from := last
			for o, err := range p.Store.List(ctx, prefix, from) {
				// If this attempt made progress, restart the retry loop so that the new failure
				// gets the full retry window.
				if retry.Of(err) != nil && last != from {
					more = true
					return nil
				}

				if err != nil || !yield(o, nil) {
					return err
				}
				last = o.Name
			}
			return nil
		}

		for more {
			more = false
			if err := p.Loop.Do(ctx, attempt); err != nil {
				yield(Object{}, err)
			}
		}
	}
}

// resumingBody reopens an object after a failure, and skips the bytes that it has already returned.
type resumingBody struct {
	ctx    context.Context
	store  Retrying
	name   string
	object Object
	body   io.ReadCloser // nil after a failed read, until the object is reopened
	offset int64         // number of bytes returned so far
}

func (b *resumingBody) Read(p []byte) (n int, err error) {
	err = b.store.Loop.Do(b.ctx, func(context.Context) (err error) {
		if b.body == nil {
			err = b.reopen()
		}
		if err == nil {
			n, err = b.body.Read(p)
			b.offset += int64(n)
		}
		if retry.Of(err) == nil { // success, EOF or a permanent error
			return err
		}

		_ = b.Close()
		// Return any data that arrived before the failure. The next Read reopens the object.
		if n > 0 {
			return nil
		}
		return err
	})
	return n, err
}

func (b *resumingBody) reopen() error {
	body, current, err := b.store.Store.Get(b.ctx, b.name)
	if err != nil {
		return err
	}

	if current.Size != b.object.Size || !current.Written.Equal(b.object.Written) {
		err = fmt.Errorf("%s/%s has changed while it was read: %w", b.store, b.name, artifact.ErrUnavailable)
	} else {
		_, err = io.CopyN(io.Discard, body, b.offset)
	}
	if err != nil {
		_ = body.Close()
		return err
	}
	b.body = body
	return nil
}

func (b *resumingBody) Close() error {
	if b.body == nil {
		return nil
	}

	body := b.body
	b.body = nil
	return body.Close()
}
