package auth

import (
	"errors"
	"time"

	"modmirror/mirror/artifact"
)

var errUnknownToken = errors.New("the token is not known here, or revoked")

// parentPathError denies access to a path that is a parent of paths that the reader may read, such
// as example.com/a for a reader limited to example.com/a/b.
type parentPathError struct{ error }

func (e parentPathError) Unwrap() error { return e.error }

// AboveRight is a marker method that tells other packages that the denied path is a parent of paths
// that the reader may read.
func (parentPathError) AboveRight() {}

// expiredError is the error for an expired credential.
type expiredError struct {
	error
	owner string
}

// Owner returns the [Reader.Name] of the credential.
func (e expiredError) Owner() string { return e.owner }

func (e expiredError) Unwrap() error { return e.error }

// Expired is a marker method that lets other packages distinguish an expired credential from a
// revoked one.
func (expiredError) Expired() {}

// guessError is returned to a client that has sent too many invalid credentials.
type guessError struct{ wait time.Duration }

func (e *guessError) Error() string {
	return "too many wrong tokens came from this address; wait a moment, and check the token"
}
func (e *guessError) Unwrap() error { return artifact.ErrLogin }

// RetryIn returns how long the client should wait.
func (e *guessError) RetryIn() time.Duration { return e.wait }
