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
			return final{errors.New("the answer has no Content-Length; a proxy must pass objects unchanged")}
		}
		return err
	})
	if err != nil {
		return nil, bucket.Object{}, err
	}
	return &objectBody{body, func(err error) error { return markPassing(ctx, err, s.fail(ctx, "get", name, err)) }}, describe(name, info), nil
}

func describe(name string, info minio.ObjectInfo) bucket.Object {
	return bucket.Object{Name: name, Size: info.Size, Written: info.LastModified}
}

// objectBody gives the errors of a body their classes.
type objectBody struct {
	io.ReadCloser
	fail func(error) error
}

func (b *objectBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && err != io.EOF {
		err = b.fail(err)
	}
	return n, err
}

// Stat implements [bucket.Store]. It asks for the first byte, at the price of a HEAD. The answer to
// a HEAD has no body, so it cannot tell a missing bucket from a missing object, and it does not
// show that an object is archived.
func (s *Store) Stat(ctx context.Context, name string) (bucket.Object, error) {
	var info minio.ObjectInfo
	err := s.do(ctx, "stat", name, func(ctx context.Context) error {
		var first minio.GetObjectOptions
		first.Set("Range", "bytes=0-0")
		body, part, header, err := s.client.GetObject(ctx, s.address.Bucket, s.address.Prefix+name, first)
		if answerOf(err).StatusCode == http.StatusRequestedRangeNotSatisfiable { // the object is empty
			info, err = s.client.StatObject(ctx, s.address.Bucket, s.address.Prefix+name, minio.StatObjectOptions{})
			return err
		} else if err != nil {
			return err
		}
		defer body.Close()
		_, _ = io.CopyN(io.Discard, body, 2) // reaching the end keeps the connection
		info = part
		if _, size, ok := strings.Cut(header.Get("Content-Range"), "/"); ok {
			info.Size, err = strconv.ParseInt(size, 10, 64)
		}
		return err
	})
	if err != nil {
		return bucket.Object{}, err
	}
	return describe(name, info), nil
}

// List implements [bucket.Store]. It omits the folders that consoles create.
func (s *Store) List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	return func(yield func(bucket.Object, error) bool) {
		last, more := after, true
		for more {
			more = false
			err := s.do(ctx, "list", prefix, func(ctx context.Context) error {
				from := last
				err := s.listAfter(ctx, prefix, from, func(o bucket.Object) bool { last = o.Name; return yield(o, nil) })
				if _, isFinal := err.(final); err != nil && !isFinal && last != from && isTemporary(err) {
					more = true // each page of a long list gets attempts of its own
					return nil
				}
				return err
			})
			if err != nil {
				yield(bucket.Object{}, err)
			}
		}
	}
}

// listAfter is one attempt of List.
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
			return final{errors.New("the server lists objects out of order, or outside the prefix")}
		}
		previous = info.Key
		if name := info.Key[len(s.address.Prefix):]; name > after && !yield(describe(name, info)) {
			return nil
		}
		if _, ok := s.keys.valid(); !ok { // the caller has taken long
			if _, err := s.keys.get(ctx, false); err != nil {
				return final{err}
			}
		}
	}
	return ctx.Err() // minio-go ends a cancelled list as if it were complete
}

// Versions implements [bucket.Store].
func (s *Store) Versions(ctx context.Context, name string) (n int, err error) {
	key, unknown := s.address.Prefix+name, false
	err = s.do(ctx, "versions", name, func(ctx context.Context) error {
		n = 0
		for info := range s.client.ListObjectsIter(ctx, s.address.Bucket, minio.ListObjectsOptions{Prefix: key, Recursive: true, WithVersions: true}) {
			if unknown = isOtherDialect(info.Err) && ctx.Err() == nil; unknown {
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
	if unknown {
		return 0, fmt.Errorf("%s lists object versions in a form of its own: %w", s, errors.ErrUnsupported)
	}
	if answerOf(err).StatusCode != http.StatusNotImplemented {
		return n, err
	}

	// The server has no versioning.
	if _, err = s.Stat(ctx, name); err == nil {
		return 1, nil
	} else if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	return 0, err
}
