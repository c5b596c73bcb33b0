package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
)

// statusError describes an invalid request and the HTTP status to respond with.
type statusError struct {
	status int
	text   string
}

func (e *statusError) Error() string { return e.text }

func badRequest(text string) error { return &statusError{http.StatusBadRequest, text} }

// statusOf returns the HTTP status for err. It returns 404 only if the item is known not to exist.
func statusOf(err error) int {
	var se *statusError
	switch {
	case errors.As(err, &se):
		return se.status
	case errors.Is(err, artifact.ErrPolicy), errors.Is(err, artifact.ErrVerification):
		return http.StatusForbidden
	case errors.Is(err, artifact.ErrMalformed):
		return http.StatusBadGateway
	case errors.Is(err, context.DeadlineExceeded):
		return http.StatusGatewayTimeout
	case errors.Is(err, artifact.ErrUnavailable), errors.Is(err, artifact.ErrDamaged),
		errors.Is(err, artifact.ErrCommitRefused), errors.Is(err, context.Canceled):
		return http.StatusServiceUnavailable
	case errors.Is(err, fs.ErrNotExist):
		return http.StatusNotFound
	}
	return http.StatusInternalServerError
}

// advice maps an HTTP status to the instructions for a client. They have a line of their own, which a
// mirror that fetches from this one does not repeat.
var advice = map[int]string{
	http.StatusForbidden:           "\nnot served by this mirror; contact its operator",
	http.StatusInternalServerError: "\ncontact the operator of this mirror",
	http.StatusBadGateway:          "\ntry again, or contact the operator of this mirror",
	http.StatusServiceUnavailable:  "\ntry again later",
	http.StatusGatewayTimeout:      "\ntry again later",
}

const (
	// maxReason limits the error text sent to a client, in bytes, not counting the appended advice.
	// The go command shows at most 648 bytes.
	maxReason = 420
	maxLogged = 2 << 10 // maximum bytes of an error in the log
)

// writeError sends err as a plain-text response, which the go command shows to its user, and
// returns the HTTP status. The body contains the reason, followed by the request id if there is
// one. Internal addresses and paths, and the details of a 500 error, appear only in the log.
func writeError(w http.ResponseWriter, log *slog.Logger, err error) int {
	status := statusOf(err)
	reason := artifact.PublicText(artifact.WithText(err, nameLookupOnce(err.Error())), maxReason)
	if status == http.StatusInternalServerError {
		reason = "internal error"
	}

	if request, ok := w.(interface{ NoteError(error) }); ok {
		request.NoteError(artifact.WithDetail(errors.New(reason), artifact.DetailOf(err)))
	}

	body := reason + advice[status] + "\n"
	h := w.Header()
	id := h.Get("X-Request-Id")
	if id != "" {
		body += "request id: " + id + "\n"
	}

	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("X-Content-Type-Options", "nosniff")
	h["Cache-Control"] = cacheNever
	h.Set("Content-Length", strconv.Itoa(len(body)))
	if status == http.StatusServiceUnavailable || status == http.StatusGatewayTimeout {
		retry.SetHeaders(h, err)
	}

	w.WriteHeader(status)
	_, _ = w.Write([]byte(body)) // fails only if the client is gone or used HEAD
	logError(log, status, id, err)
	return status
}

// nameLookupOnce removes the repetitions of a message's first part, which names the lookup. Each mirror
// on the way adds that part, and its error arrives as text.
func nameLookupOnce(message string) string {
	first, rest, ok := strings.Cut(message, ": ")
	if !ok {
		return message
	}
	return first + ": " + strings.ReplaceAll(rest, first+": ", "")
}

// logError logs why a request failed, without the names of private modules.
func logError(log *slog.Logger, status int, id string, err error) {
	level := slog.LevelDebug
	switch {
	case errors.Is(err, errPrivate):
		err = errPrivate
	case status == http.StatusInternalServerError:
		level = slog.LevelError
	case status > http.StatusInternalServerError, status == http.StatusForbidden:
		level = slog.LevelInfo
	}

	log.Log(context.Background(), level, "request failed", "id", id, "status", status, "err", fmt.Sprintf("%.*s",
		maxLogged, artifact.FullText(err)))
}

// isInvalid reports whether err means that a response was malformed or failed verification.
func isInvalid(err error) bool {
	return errors.Is(err, artifact.ErrVerification) || errors.Is(err, artifact.ErrMalformed)
}

// notFoundAsUnavailable converts [fs.ErrNotExist] to [artifact.ErrUnavailable]. Clients take a 404
// to mean that the version does not exist, so only a source's own 404 for a lookup may be passed
// on.
func notFoundAsUnavailable(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%v: %w", err, artifact.ErrUnavailable)
	}
	return err
}

// isClassified reports whether err already matches one of the errors that callers test for.
func isClassified(err error) bool {
	return slices.ContainsFunc([]error{
		fs.ErrNotExist, artifact.ErrMalformed, artifact.ErrVerification, artifact.ErrPolicy, artifact.ErrUnavailable,
		context.DeadlineExceeded, context.Canceled,
	}, func(e error) bool { return errors.Is(err, e) })
}

// worseError returns the more serious of two errors. A failed check ranks highest, then a malformed
// response, then no response. "Not found" ranks lowest, so that one source's 404 cannot hide
// another's outage. If either error is temporary, the result is marked as retryable.
func worseError(a, b error) error {
	if a == nil || b != nil && severity(b) > severity(a) {
		a, b = b, a
	}
	return retry.Either(a, b)
}

// severity ranks an error for comparison in [worseError]. A higher number is more serious.
func severity(err error) int {
	worstFirst := []error{
		artifact.ErrVerification, artifact.ErrMalformed, context.DeadlineExceeded, artifact.ErrUnavailable,
	}
	for i, e := range worstFirst {
		if errors.Is(err, e) {
			return 10 - i
		}
	}

	if errors.Is(err, fs.ErrNotExist) {
		return 1
	}
	return 2
}
