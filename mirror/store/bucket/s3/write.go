package s3

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"modmirror/mirror/store/bucket"
)

const (
	// maxSinglePut is the size limit for uploading an object in a single request. It is twice the
	// size of the largest zip.
	maxSinglePut = 1 << 30
	// partSize is the size of each part of a multipart upload, which is buffered in memory. Objects
	// above 80 GB use larger parts.
	partSize = 8 << 20
	maxParts = 10000
)

func (s *Store) putOptions() minio.PutObjectOptions {
	return minio.PutObjectOptions{ServerSideEncryption: s.encryption, DisableContentSha256: true}
}

// Put implements [bucket.Store]. It reads the data twice, first to compute the MD5, so r should be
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

	return s.sendBody(ctx, "put", name, source, size, func(ctx context.Context, body io.Reader, sum string) error {
		_, err := s.client.PutObject(ctx, s.address.Bucket, s.address.Prefix+name, body, size, sum, "", s.putOptions())
		return err
	})
}

// writerKey is the metadata key under which Create stores a random id, so that a retry can
// recognize its own object.
const writerKey = "Modmirror-Write"

// Create implements [bucket.Store].
func (s *Store) Create(ctx context.Context, name string, data []byte) error {
	key := s.address.Prefix + name
	size := int64(len(data))
	id := rand.Text()
	options := s.putOptions()
	options.UserMetadata = map[string]string{writerKey: id}
	options.SetMatchETagExcept("*")

	attempts := 0
	put := func(ctx context.Context, body io.Reader, sum string) error {
		attempts++
		_, err := s.client.PutObject(ctx, s.address.Bucket, key, body, size, sum, "", options)
		return err
	}
	err := s.sendBody(ctx, "create", name, bytes.NewReader(data), size, put)

	status := responseOf(err).StatusCode
	if status == http.StatusNotImplemented {
		// The server does not support conditional writes, so write unconditionally.
		// bucket.CheckConditional detects such servers.
		return s.Put(ctx, name, bytes.NewReader(data), size)
	}
	if status != http.StatusPreconditionFailed {
		return err
	}

	// The name is taken. An earlier attempt, whose answer was lost, may have written the object.
	if attempts > 1 {
		var info minio.ObjectInfo
		err := s.do(ctx, "create", name, func(ctx context.Context) (err error) {
			info, err = s.client.StatObject(ctx, s.address.Bucket, key, minio.StatObjectOptions{})
			return err
		})
		if err != nil || info.UserMetadata[writerKey] == id {
			return err
		}
	}
	return fmt.Errorf("create %s/%s: %w", s, name, bucket.ErrExists)
}

// Delete implements [bucket.Store].
func (s *Store) Delete(ctx context.Context, name string) error {
	return s.do(ctx, "delete", name, func(ctx context.Context) error {
		err := s.client.RemoveObject(ctx, s.address.Bucket, s.address.Prefix+name, minio.RemoveObjectOptions{})
		// Google Cloud Storage returns an error if the object does not exist. Treat that as
		// success.
		if responseOf(err).Code == minio.NoSuchKey {
			return nil
		}
		return err
	})
}

// putParts does a multipart upload, for a long stream or an object too large for one request.
func (s *Store) putParts(ctx context.Context, name string, r io.Reader, size int64) (err error) {
	key := s.address.Prefix + name
	var uploadID string
	err = s.do(ctx, "put", name, func(ctx context.Context) (err error) {
		uploadID, err = s.client.NewMultipartUpload(ctx, s.address.Bucket, key, s.putOptions())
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
			_ = s.do(ctx, "delete", name, func(ctx context.Context) error {
				return s.client.AbortMultipartUpload(ctx, s.address.Bucket, key, uploadID)
			})
		}
	}()

	var parts []minio.CompletePart
	buffer := make([]byte, max(partSize, size/maxParts+1))
	for size > 0 {
		data := buffer[:min(int64(len(buffer)), size)]
		if _, err := io.ReadFull(r, data); err != nil {
			return readError(name, err)
		}

		var part minio.ObjectPart
		n := int64(len(data))
		putPart := func(ctx context.Context, body io.Reader, sum string) (err error) {
			part, err = s.client.PutObjectPart(ctx, s.address.Bucket, key, uploadID, len(parts)+1, body, n,
				minio.PutObjectPartOptions{Md5Base64: sum, DisableContentSha256: true})
			return err
		}
		if err := s.sendBody(ctx, "put", name, bytes.NewReader(data), n, putPart); err != nil {
			return err
		}

		parts = append(parts, minio.CompletePart{PartNumber: len(parts) + 1, ETag: part.ETag})
		size -= n
	}

	return s.do(ctx, "put", name, func(ctx context.Context) error {
		_, err := s.client.CompleteMultipartUpload(ctx, s.address.Bucket, key, uploadID, parts,
			minio.PutObjectOptions{})
		return err
	})
}

// sendBody performs a request whose body is the next size bytes of r. It passes the body and its
// base64-encoded MD5 to the callback. Without that checksum, some servers store a truncated body if
// the connection breaks, and a bucket with Object Lock rejects the request.
func (s *Store) sendBody(ctx context.Context, operation, name string, r io.ReadSeeker, size int64,
	request func(ctx context.Context, body io.Reader, sum string) error) error {
	hash := md5.New()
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
		err := request(ctx, body, base64.StdEncoding.EncodeToString(hash.Sum(nil)))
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
