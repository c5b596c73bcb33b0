package rest

import (
	"context"
	"errors"
	"hash"
	"io"
	"net/http"
	"time"

	"modmirror/mirror/store/bucket"
)

// A Driver speaks the protocol of one service. Each call is a single attempt, made through
// [Network.Transport] with [Keyring.Current]. Keys and the names of objects include the prefix of
// the address.
type Driver interface {
	// Get opens an object. Its size is negative if the server does not state it.
	Get(ctx context.Context, key string) (io.ReadCloser, bucket.Object, error)
	Stat(ctx context.Context, key string) (bucket.Object, error)
	// List yields the objects with the prefix. It should skip the keys up to after, if that is set.
	List(ctx context.Context, prefix, after string, yield func(bucket.Object) bool) error
	// Versions counts the copies of an object that the server keeps, including the current one.
	Versions(ctx context.Context, key string) (int, error)

	// Put writes an object in one request. If creator is set, it must not replace an object, and
	// stores creator in the metadata.
	Put(ctx context.Context, key string, body Body, creator string) error
	// Creator returns the value that Put has stored, or "".
	Creator(ctx context.Context, key string) (string, error)
	// BeginUpload starts to write an object in parts.
	BeginUpload(ctx context.Context, key string, size int64) (Upload, error)
	Delete(ctx context.Context, key string) error

	// NewHash returns the checksum with which the server verifies a [Body].
	NewHash() hash.Hash
	// Explain interprets an error of the other methods. The operation is as in the metrics.
	Explain(operation string, err error) Failure
}

// Body is the data of one request.
type Body struct {
	Data io.Reader
	Size int64
	Sum  []byte // from [Driver.NewHash]
}

// An Upload is an object that is written in parts, and is invisible until it is complete.
type Upload interface {
	// Append sends the next part. After an error, it may be called again with the same part.
	Append(ctx context.Context, part []byte) error
	Commit(ctx context.Context) error
	Abort(ctx context.Context) error
}

// Failure describes a failed attempt.
type Failure struct {
	Kind   Kind
	Text   string        // the server's code and message; defaults to the text of the error
	Advice string        // the remedy, in the terms of the service
	Wait   time.Duration // the minimum delay before a retry
}

// Kind is the meaning of a [Failure], which is the same for all services.
type Kind int

// The kinds of failure.
const (
	NoResponse  Kind = iota // the server sent no error response
	Missing                 // the bucket exists, and the object does not
	NoBucket                // the bucket does not exist
	Archived                // the object is in an offline tier
	Taken                   // a conditional write found an object
	Denied                  // the credential is invalid, or lacks access
	Busy                    // a retry may help
	Unsupported             // the server lacks the feature
	Refused                 // any other response
)

// KindOf returns the kind that HTTP itself gives a status. A [Driver] uses it for the responses
// that have no special meaning in its service. The status is 0 without a response.
func KindOf(status int) Kind {
	switch {
	case status == 0:
		return NoResponse
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return Denied
	case status == http.StatusNotImplemented:
		return Unsupported
	case status == http.StatusRequestTimeout, status == http.StatusTooManyRequests, status/100 == 5:
		return Busy
	}
	return Refused
}

// finalError marks an error after which the request must not be retried.
type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

// Final marks an error of a [Driver] that no retry can fix.
func Final(err error) error { return finalError{err} }

// EachPage calls page with the token that its last call returned, until that token is empty.
func EachPage(page func(token string) (next string, err error)) error {
	for token := ""; ; {
		next, err := page(token)
		if err != nil || next == "" {
			return err
		}
		if next == token {
			return Final(errors.New("the server repeats a page of the listing"))
		}
		token = next
	}
}
