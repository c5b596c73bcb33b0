// Package bucket defines the interface through which the mirror uses an object store, and the names
// of the objects. Its subpackage rest implements the interface, with the drivers s3, gcs and azure.
//
// A bucket is not trusted. It may be down, lose an object, or return wrong data. Every reader
// therefore verifies what it gets, and a caller that depends on a write or delete reads the result
// back.
//
// The subpackage buckettest provides a fake object store for tests.
package bucket

import (
	"context"
	"errors"
	"io"
	"iter"
	"strings"
	"time"

	"modmirror/mirror/artifact"
)

// Store holds the objects under one prefix of a bucket. Names are slash-separated and relative to
// the prefix. The methods are safe for concurrent use, and none blocks indefinitely.
//
// An error matches [io/fs.ErrNotExist] only if the server says that the object does not exist, and
// not if the bucket is missing. Every other server or network failure matches
// [artifact.ErrUnavailable], including one while reading a body. Such an error also matches at most
// one of [ErrNoBucket], [ErrArchived], [ErrBusy] and, if the server rejects the credentials or
// denies access, [io/fs.ErrPermission]. These kinds mean the same on every cloud.
type Store interface {
	// Get opens an object, using a single request. The caller must close the reader.
	Get(ctx context.Context, name string) (io.ReadCloser, Object, error)
	// Stat returns an object's metadata.
	Stat(ctx context.Context, name string) (Object, error)
	// Put atomically writes an object of the given size, replacing any existing one. Azure refuses
	// that for an archived object, with [ErrArchived].
	Put(ctx context.Context, name string, r io.Reader, size int64) error
	// Create is a conditional Put: it returns [ErrExists] if the name is taken. After any other
	// error, the object may have been written. Some servers ignore the condition; see
	// [CheckConditional].
	Create(ctx context.Context, name string, data []byte) error
	// Delete deletes an object. It is not an error if the object does not exist.
	Delete(ctx context.Context, name string) error
	// List yields the objects whose names begin with prefix, in byte order. It yields only names
	// greater than the after argument.
	List(ctx context.Context, prefix, after string) iter.Seq2[Object, error]
	// Versions returns the number of versions of an object that the server keeps, including
	// soft-deleted ones but no delete markers. It is 0 for an object that is erased. The error
	// matches [errors.ErrUnsupported] if the server's answer cannot be understood.
	Versions(ctx context.Context, name string) (int, error)
	// String returns the [Address].
	String() string
}

// Read returns the first limit bytes of an object, or all of a smaller one.
func Read(ctx context.Context, s Store, name string, limit int64) ([]byte, error) {
	r, _, err := s.Get(ctx, name)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, limit))
}

// Object holds the metadata of a stored object.
type Object struct {
	Name    string
	Size    int64
	Written time.Time // modification time, according to the server's clock
	// Archived is set in a listing if the object is in an offline tier; see [ErrArchived].
	Archived bool
}

// The kinds of error of a [Store], apart from those of package fs.
var (
	// ErrExists means that a conditional write failed because the object already exists.
	ErrExists = errors.New("the object exists already")
	// ErrNoBucket means that the server has no such bucket. It may be the wrong server.
	ErrNoBucket = errors.New("the bucket does not exist")
	// ErrArchived means that an object exists, but cannot be read until it leaves an offline tier.
	ErrArchived = errors.New("the object is archived")
	// ErrBusy means that the server has responded with a transient error.
	ErrBusy = errors.New("the server is busy")
)

// PreviousError is a failure to read from an address that the cluster used before --bucket changed.
// The current bucket has responded, and lacks the object.
type PreviousError struct {
	Address string
	Err     error
}

func (e *PreviousError) Error() string {
	return "the previous bucket " + e.Address + ": " + e.Err.Error()
}
func (e *PreviousError) Unwrap() []error { return []error{e.Err, artifact.ErrUnavailable} }

// Blobs is the prefix of all blobs.
const Blobs = "blobs/sha256/"

// Trash is the prefix of the erased blobs that a point-in-time restore may still need.
const Trash = "trash/sha256/"

// BlobName returns the name of a blob's object. It equals the blob's path in a data directory.
func BlobName(d artifact.Digest) string {
	hex := d.String()
	return Blobs + hex[:2] + "/" + hex
}

// TrashName returns the name under which an erased blob is kept, given its [BlobName].
func TrashName(blob string) string { return Trash + strings.TrimPrefix(blob, Blobs) }
