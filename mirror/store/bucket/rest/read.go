package rest

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"iter"
	"strings"

	"modmirror/mirror/store/bucket"
)

// Get implements [bucket.Store].
func (s *Store) Get(ctx context.Context, name string) (body io.ReadCloser, o bucket.Object, err error) {
	err = s.do(ctx, "get", name, func(ctx context.Context) (err error) {
		body, o, err = s.Driver.Get(ctx, s.Address.Prefix+name)
		if err == nil && o.Size < 0 {
			body.Close()
			return Final(errors.New("the response has no Content-Length; a proxy must pass objects unchanged"))
		}
		return err
	})
	if err != nil {
		return nil, bucket.Object{}, err
	}

	o.Name = name
	fail := func(err error) error { return s.wrapError(ctx, "get", name, err) }
	return &objectBody{ReadCloser: body, wrapError: fail}, o, nil
}

// objectBody wraps a response body so that its read errors follow the [bucket.Store] contract.
type objectBody struct {
	io.ReadCloser
	wrapError func(error) error
}

func (b *objectBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		err = b.wrapError(err)
	}
	return n, err
}

// Stat implements [bucket.Store].
func (s *Store) Stat(ctx context.Context, name string) (o bucket.Object, err error) {
	err = s.do(ctx, "stat", name, func(ctx context.Context) (err error) {
		o, err = s.Driver.Stat(ctx, s.Address.Prefix+name)
		return err
	})
	if err != nil {
		return bucket.Object{}, err
	}

	o.Name = name
	return o, nil
}

// List implements [bucket.Store]. It omits the empty objects that web consoles create as folders.
func (s *Store) List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	return func(yield func(bucket.Object, error) bool) {
		last := after // the name after which the next attempt resumes
		more := true  // set again if an attempt fails after yielding some objects

		emit := func(o bucket.Object) bool {
			last = o.Name
			return yield(o, nil)
		}
		attempt := func(ctx context.Context) error {
			from := last
			err := s.listAfter(ctx, prefix, from, emit)

			// If this attempt made progress, report success so that the loop below calls s.do again
			// with a fresh count of attempts.
			canRepeat := err != nil && s.explain("list", err).canRepeat(err)
			if canRepeat && last != from {
				more = true
				return nil
			}
			return err
		}

		for more {
			more = false
			if err := s.do(ctx, "list", prefix, attempt); err != nil {
				yield(bucket.Object{}, err)
			}
		}
	}
}

// listAfter makes a single attempt to list the objects whose names sort after the given name.
func (s *Store) listAfter(ctx context.Context, prefix, after string, yield func(bucket.Object) bool) error {
	prefix = s.Address.Prefix + prefix
	if after != "" {
		after = s.Address.Prefix + after
	}

	var previous string
	var stopErr error
	err := s.Driver.List(ctx, prefix, after, func(o bucket.Object) bool {
		key := o.Name
		if strings.HasSuffix(key, "/") {
			return true
		}
		if key <= previous || !strings.HasPrefix(key, prefix) {
			stopErr = Final(errors.New("the server lists objects out of order, or outside the prefix"))
			return false
		}

		previous = key
		o.Name = key[len(s.Address.Prefix):]
		if key > after && !yield(o) {
			return false
		}

		if _, ok := s.Keys.valid(); !ok { // the credential has expired during the listing
			_, stopErr = s.Keys.get(ctx, renewIfDue)
		}
		return stopErr == nil
	})
	return cmp.Or(stopErr, err)
}

// Versions implements [bucket.Store].
func (s *Store) Versions(ctx context.Context, name string) (n int, err error) {
	err = s.do(ctx, "versions", name, func(ctx context.Context) (err error) {
		n, err = s.Driver.Versions(ctx, s.Address.Prefix+name)
		return err
	})
	if !hasKind(err, Unsupported) {
		return n, err
	}

	// The server has no versioning.
	_, err = s.Stat(ctx, name)
	switch {
	case err == nil:
		return 1, nil
	case errors.Is(err, fs.ErrNotExist):
		return 0, nil
	}
	return 0, err
}
