package artifact

import (
	"errors"
	"strings"
)

// PendingZipError means that the zip of a private version cannot be fetched, although its h1 is known.
// So the version can be recorded, and its info and go.mod served. The zip may follow later.
type PendingZipError struct {
	Sum string // the h1 of the zip
	Err error  // why there is no zip yet
}

func (e *PendingZipError) Error() string { return e.Err.Error() }
func (e *PendingZipError) Unwrap() error { return e.Err }

// IsZipPending reports whether err wraps a [PendingZipError].
func IsZipPending(err error) bool { return errors.As(err, new(*PendingZipError)) }

// LacksOnlyZip reports whether the first fetch of a private version has stored its info and go.mod,
// although it has failed with err.
func LacksOnlyZip(err error) bool { return IsNoZip(err) || IsZipPending(err) }

// pendingZipCode begins the error code of a [PendingZipError], and the h1 follows it.
const pendingZipCode = "zip-pending="

// withPendingZip wraps err in the [PendingZipError] that one of the codes names, if any.
func withPendingZip(err error, codes string) error {
	const sumLength = len(NoZipSum)

	for code := range strings.FieldsSeq(codes) {
		sum, ok := strings.CutPrefix(code, pendingZipCode)
		if ok && len(sum) == sumLength && strings.HasPrefix(sum, "h1:") {
			return &PendingZipError{Sum: sum, Err: err}
		}
	}
	return err
}
