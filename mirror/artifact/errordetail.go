package artifact

import "errors"

// WithDetail adds a fact to err that helps an operator, but not a client, such as the name of a node.
// The message of err stays as it is. Logs and the list of requests use [FullText].
func WithDetail(err error, detail string) error {
	if err == nil || detail == "" {
		return err
	}
	return &detailedError{err, detail}
}

type detailedError struct {
	error
	detail string
}

func (e *detailedError) Unwrap() error { return e.error }

// DetailOf returns all that [WithDetail] has added to err, the oldest first.
func DetailOf(err error) string {
	e, ok := errors.AsType[*detailedError](err)
	if !ok {
		return ""
	}
	if older := DetailOf(e.error); older != "" {
		return older + "; " + e.detail
	}
	return e.detail
}

// FullText returns the message of err, followed by its details.
func FullText(err error) string {
	if detail := DetailOf(err); detail != "" {
		return err.Error() + "; " + detail
	}
	return err.Error()
}
