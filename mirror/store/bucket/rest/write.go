package rest

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"modmirror/mirror/store/bucket"
)

const (
	// maxSinglePut is the size limit for uploading an object in a single request. It is twice the
	// size of the largest zip.
	maxSinglePut = 1 << 30
	// partSize is the size of each part of a multipart upload, which is buffered in memory. Objects
	// above 80 GB use a multiple, because Google takes only multiples of 256 KiB.
	partSize = 8 << 20
	maxParts = 10000
)

// Put implements [bucket.Store]. It reads the data twice, first for the checksum, so r should be
// an [io.Seeker]. Any other reader is buffered in memory, using a multipart upload above 8 MiB.
func (s *Store) Put(ctx context.Context, name string, r io.Reader, size int64) error {
	source, seekable := r.(io.ReadSeeker)
	if seekable {
		_, err := source.Seek(0, io.SeekCurrent)
		seekable = err == nil // a pipe is an io.Seeker too, but cannot seek
	}
	if size > maxSinglePut || !seekable && size > partSize {
		return s.putParts(ctx, name, r, size)
	}

	if !seekable {
		data := make([]byte, size)
		if _, err := io.ReadFull(r, data); err != nil {
			return readError(name, err)
		}
		source = bytes.NewReader(data)
	}

	return s.sendBody(ctx, "put", name, source, size, func(ctx context.Context, body Body) error {
		return s.Driver.Put(ctx, s.Address.Prefix+name, body, "")
	})
}

// Create implements [bucket.Store]. It stores a random id with the object, so that a retry can
// recognize its own write.
func (s *Store) Create(ctx context.Context, name string, data []byte) error {
	key, size, id := s.Address.Prefix+name, int64(len(data)), rand.Text()
	attempts := 0
	err := s.sendBody(ctx, "create", name, bytes.NewReader(data), size, func(ctx context.Context, body Body) error {
		attempts++
		return s.Driver.Put(ctx, key, body, id)
	})

	if hasKind(err, Unsupported) {
		// The server does not support conditional writes, so write unconditionally.
		// bucket.CheckConditional detects such servers.
		return s.Put(ctx, name, bytes.NewReader(data), size)
	}
	if !hasKind(err, Taken) {
		return err
	}

	// The name is taken. An earlier attempt, whose answer was lost, may have written the object.
	if attempts > 1 {
		var creator string
		err := s.do(ctx, "create", name, func(ctx context.Context) (err error) {
			creator, err = s.Driver.Creator(ctx, key)
			return err
		})
		if err != nil || creator == id {
			return err
		}
	}
	return fmt.Errorf("create %s/%s: %w", s, name, bucket.ErrExists)
}

// Delete implements [bucket.Store].
func (s *Store) Delete(ctx context.Context, name string) error {
	err := s.do(ctx, "delete", name, func(ctx context.Context) error {
		return s.Driver.Delete(ctx, s.Address.Prefix+name)
	})
	if hasKind(err, Missing) {
		return nil
	}
	return err
}

// putParts does a multipart upload, for a long stream or an object too large for one request.
func (s *Store) putParts(ctx context.Context, name string, r io.Reader, size int64) (err error) {
	var upload Upload
	err = s.do(ctx, "put", name, func(ctx context.Context) (err error) {
		upload, err = s.Driver.BeginUpload(ctx, s.Address.Prefix+name, size)
		return err
	})
	if err != nil {
		return err
	}

	defer func() {
		// Abort a failed upload, because its parts are billed until they are deleted.
		if err != nil {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
			defer cancel()
			_ = s.do(ctx, "delete", name, upload.Abort)
		}
	}()

	buffer := make([]byte, partSize*(size/(partSize*maxParts)+1))
	for size > 0 {
		part := buffer[:min(int64(len(buffer)), size)]
		if _, err := io.ReadFull(r, part); err != nil {
			return readError(name, err)
		}

		send := func(ctx context.Context) error { return upload.Append(ctx, part) }
		if err := s.do(ctx, "put", name, send); err != nil {
			return err
		}
		size -= int64(len(part))
	}
	return s.do(ctx, "put", name, upload.Commit)
}

// sendBody performs a request whose body is the next size bytes of r. Without the body's checksum,
// some servers store a truncated object if the connection breaks, and a bucket with Object Lock
// rejects the request.
func (s *Store) sendBody(ctx context.Context, operation, name string, r io.ReadSeeker, size int64,
	request func(context.Context, Body) error) error {
	hash := s.Driver.NewHash()
	start, readErr := r.Seek(0, io.SeekCurrent)
	if readErr == nil {
		_, readErr = io.CopyN(hash, r, size)
	}
	if readErr != nil {
		return readError(name, readErr)
	}

	err := s.do(ctx, operation, name, func(ctx context.Context) error {
		_, readErr = r.Seek(start, io.SeekStart)
		if readErr != nil {
			return finalError{readErr}
		}

		body := &requestBody{r: r, left: size}
		err := request(ctx, Body{Data: body, Size: size, Sum: hash.Sum(nil)})
		readErr = body.detach()
		if readErr != nil {
			return finalError{readErr}
		}
		return err
	})
	if readErr != nil {
		return readError(name, readErr)
	}
	return err
}

// readError describes a failure of the caller's reader. It does not count as an outage of the
// bucket.
func readError(name string, err error) error {
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("read the bytes for %s: %w", name, err)
}

// requestBody wraps the caller's reader so that it can be detached. If the server responds early,
// net/http may keep reading the body after the request has returned.
type requestBody struct {
	mu   sync.Mutex // guards the fields below
	r    io.Reader  // nil once detach has been called
	left int64      // number of bytes left to send
	err  error      // set if r has failed
}

func (b *requestBody) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.left == 0 {
		return 0, io.EOF
	}
	if b.r == nil {
		return 0, errors.New("the request has ended")
	}

	n, err := b.r.Read(p[:min(int64(len(p)), b.left)])
	b.left -= int64(n)
	if err == io.EOF && b.left > 0 {
		err = io.ErrUnexpectedEOF
	}
	if err != nil && err != io.EOF {
		b.err = err
		return 0, err // keep the body incomplete, so that the server stores nothing
	}
	return n, nil
}

// detach prevents further reads from the caller's reader, and returns that reader's error, if any.
func (b *requestBody) detach() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.r = nil
	return b.err
}
