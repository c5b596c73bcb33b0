package s3

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"net/http"
	"strconv"
	"strings"

	"github.com/minio/minio-go/v7"

	"modmirror/mirror/store/bucket"
)

// Get implements [bucket.Store].
func (s *Store) Get(ctx context.Context, name string) (io.ReadCloser, bucket.Object, error) {
	var body io.ReadCloser
	var info minio.ObjectInfo
	err := s.do(ctx, "get", name, func(ctx context.Context) (err error) {
		body, info, _, err = s.client.GetObject(ctx, s.address.Bucket, s.address.Prefix+name, minio.GetObjectOptions{})
		if err == nil && info.Size < 0 {
			body.Close()
			return finalError{errors.New("the response has no Content-Length; a proxy must pass objects unchanged")}
		}
		return err
	})
	if err != nil {
		return nil, bucket.Object{}, err
	}

	fail := func(err error) error { return markRetryable(ctx, err, s.wrapError(ctx, "get", name, err)) }
	return &objectBody{ReadCloser: body, wrapError: fail}, objectOf(name, info), nil
}

func objectOf(name string, info minio.ObjectInfo) bucket.Object {
	return bucket.Object{Name: name, Size: info.Size, Written: info.LastModified}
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

// Stat implements [bucket.Store]. It requests the first byte, which costs the same as a HEAD
// request. A HEAD response has no body, so it would not distinguish a missing bucket from a missing
// object, nor reveal that an object is archived.
func (s *Store) Stat(ctx context.Context, name string) (bucket.Object, error) {
	var info minio.ObjectInfo
	err := s.do(ctx, "stat", name, func(ctx context.Context) error {
		var firstByte minio.GetObjectOptions
		firstByte.Set("Range", "bytes=0-0")
		body, part, header, err := s.client.GetObject(ctx, s.address.Bucket, s.address.Prefix+name, firstByte)
		if responseOf(err).StatusCode == http.StatusRequestedRangeNotSatisfiable { // the object is empty
			info, err = s.client.StatObject(ctx, s.address.Bucket, s.address.Prefix+name, minio.StatObjectOptions{})
			return err
		}
		if err != nil {
			return err
		}
		defer body.Close()
		_, _ = io.CopyN(io.Discard, body, 2) // read to the end, so that the connection can be used again

		info = part
		if _, size, ok := strings.Cut(header.Get("Content-Range"), "/"); ok {
			info.Size, err = strconv.ParseInt(size, 10, 64)
		}
		return err
	})
	if err != nil {
		return bucket.Object{}, err
	}
	return objectOf(name, info), nil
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
			_, isFinal := err.(finalError)
			canRepeat := err != nil && !isFinal && isTemporary(err)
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
	options := minio.ListObjectsOptions{Prefix: s.address.Prefix + prefix, Recursive: true, FetchOwner: new(false)}
	if after != "" {
		options.StartAfter = s.address.Prefix + after
	}

	previous := ""
	for info := range s.client.ListObjectsIter(ctx, s.address.Bucket, options) {
		if info.Err != nil {
			return info.Err
		}
		if strings.HasSuffix(info.Key, "/") {
			continue
		}

		if info.Key <= previous || !strings.HasPrefix(info.Key, options.Prefix) {
			return finalError{errors.New("the server lists objects out of order, or outside the prefix")}
		}
		previous = info.Key
		if name := info.Key[len(s.address.Prefix):]; name > after && !yield(objectOf(name, info)) {
			return nil
		}

		if _, ok := s.keys.valid(); !ok { // the keys have expired during the listing
			if _, err := s.keys.get(ctx, renewIfDue); err != nil {
				return finalError{err}
			}
		}
	}
	return ctx.Err() // minio-go reports no error when a listing is cancelled
}

// Versions implements [bucket.Store].
func (s *Store) Versions(ctx context.Context, name string) (n int, err error) {
	key := s.address.Prefix + name
	options := minio.ListObjectsOptions{Prefix: key, Recursive: true, WithVersions: true}

	incompatible := false
	err = s.do(ctx, "versions", name, func(ctx context.Context) error {
		n = 0
		for info := range s.client.ListObjectsIter(ctx, s.address.Bucket, options) {
			if isIncompatible(info.Err) && ctx.Err() == nil {
				incompatible = true
				return nil
			}
			if info.Err != nil {
				return info.Err
			}
			if info.Key == key && !info.IsDeleteMarker {
				n++
			}
		}
		return ctx.Err()
	})
	if incompatible {
		return 0, fmt.Errorf("%s lists object versions in a nonstandard format: %w", s, errors.ErrUnsupported)
	}
	if responseOf(err).StatusCode != http.StatusNotImplemented {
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
