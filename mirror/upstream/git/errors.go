package git

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"

	"modmirror/mirror/artifact"
)

// Refused means that a repository denies this mirror access. It matches [artifact.ErrPolicy].
type Refused struct {
	Repository string // the module path of the repository root
	Status     int    // the HTTP status: 401 or 403
	Reason     string // the host's explanation, which is safe to show; may be empty
}

func (e *Refused) Error() string {
	return withReason(fmt.Sprintf("%s: %d %s", e.Repository, e.Status, http.StatusText(e.Status)), e.Reason)
}

func (e *Refused) Unwrap() error { return artifact.ErrPolicy }

// answeredError means that a repository cannot be read, although its host is reachable.
type answeredError struct{ error }

func (e answeredError) Unwrap() error { return e.error }

// Answered reports whether err proves that the host of a repository is reachable.
func Answered(err error) bool { return errors.As(err, &answeredError{}) }

// notFound returns an error that matches [fs.ErrNotExist] without including that error's text.
func notFound(format string, args ...any) error { return notFoundError(fmt.Sprintf(format, args...)) }

type notFoundError string

func (e notFoundError) Error() string { return string(e) }

func (notFoundError) Unwrap() error { return fs.ErrNotExist }
