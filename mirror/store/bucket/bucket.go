// Package bucket is an object store as the mirror uses it: the few requests that it needs, and the
// names of its objects. Package s3 below it speaks the protocol.
//
// A bucket is not trusted. It may be down, lose an object, or return other bytes. So every reader
// checks the bytes, and a caller that depends on a write or a delete reads the result back.
//
// Package buckettest, below it, is a fake object store for tests.
package bucket

import (
	"context"
	"errors"
	"io"
	"iter"
	"time"

	"modmirror/mirror/artifact"
)

// Store holds the objects below one prefix of a bucket. Names are relative to the prefix, and have
// slashes. The methods are safe for concurrent use, and none waits without a limit.
//
// An error matches [io/fs.ErrNotExist] only if the server says that the object does not exist. A
// missing bucket is not such an error. Every other failure of the server or the network matches
// [artifact.ErrUnavailable], also while a body is read. A refusal of the credentials or the request
// matches [io/fs.ErrPermission] in addition.
type Store interface {
	// Get returns the bytes of an object, with one request. The caller must close them.
	Get(ctx context.Context, name string) (io.ReadCloser, Object, error)
	// Stat describes an object.
	Stat(ctx context.Context, name string) (Object, error)
	// Put writes an object of size bytes, completely or not at all. It replaces an existing one.
	Put(ctx context.Context, name string, r io.Reader, size int64) error
	// Create is a conditional Put: it returns [ErrExists] if the name is taken. After any other
	// error, the object may have been written. Some servers ignore the condition; see
	// [CheckConditional].
	Create(ctx context.Context, name string, data []byte) error
	// Delete deletes an object. A missing object is no error.
	Delete(ctx context.Context, name string) error
	// List yields the objects whose names begin with prefix, sorted by the bytes of their names. It
	// skips all names up to and including after.
	List(ctx context.Context, prefix, after string) iter.Seq2[Object, error]
	// Versions returns the number of versions of an object that the server keeps, without delete
	// markers. It is 0 for a deleted object in a bucket without versioning. The error matches
	// [errors.ErrUnsupported] if the server's answer cannot be understood.
	Versions(ctx context.Context, name string) (int, error)
	// String returns the address, as s3://NAME/PREFIX.
	String() string
}

// Object describes an object.
type Object struct {
	Name    string
	Size    int64
	Written time.Time // by the server's clock
}

// ErrExists means that a conditional write found its name taken.
var ErrExists = errors.New("the object exists already")

// Blobs is the prefix of all blobs.
const Blobs = "blobs/sha256/"

// BlobName returns the name of a blob's object. It equals the blob's path in a data directory.
func BlobName(d artifact.Digest) string {
	hex := d.String()
	return Blobs + hex[:2] + "/" + hex
}
