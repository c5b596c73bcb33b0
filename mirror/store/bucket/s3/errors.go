package s3

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/minio/minio-go/v7"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/retry"
)

// failure is an error that wraps only the sentinel errors in its classes field. The cause is kept
// as text, so that a missing key file does not match fs.ErrNotExist like a missing object.
type failure struct {
	text    string
	classes []error
	answer  minio.ErrorResponse // zero if the server did not respond
}

func (f *failure) Error() string   { return f.text }
func (f *failure) Unwrap() []error { return f.classes }

// Status returns the HTTP status of the server's answer, or 0.
func (f *failure) Status() int { return f.answer.StatusCode }

// answerOf returns the server's answer that caused err, if there is one.
func answerOf(err error) minio.ErrorResponse {
	if f, ok := errors.AsType[*failure](err); ok {
		return f.answer
	}
	return minio.ToErrorResponse(err)
}

// fail converts a request's error into one that matches the sentinels documented at [bucket.Store].
func (s *Store) fail(ctx context.Context, operation, name string, err error, classes ...error) error {
	answer := answerOf(err)
	text := withoutURL(err).Error()

	switch {
	case ctx.Err() != nil:
		text = ctx.Err().Error()
		classes = []error{ctx.Err(), artifact.ErrUnavailable}
	case answer.StatusCode == http.StatusNotFound && answer.Code == minio.NoSuchKey && readsObject(operation):
		text = "no such object"
		classes = []error{fs.ErrNotExist}
	case egress.Of(err) != nil:
		classes = append(classes, egress.Of(err), artifact.ErrUnavailable)
	case isRefusal(answer):
		classes = append(classes, fs.ErrPermission)
		fallthrough
	default:
		classes = append(classes, artifact.ErrUnavailable)
		if answer.Code != "" {
			text = answer.Code + ": " + strings.TrimSuffix(text, ".")
		}
		if k := s.keys.current.Load(); k != nil {
			text = redact(text, k.SecretAccessKey, k.SessionToken)
		}
		text = artifact.Truncate(artifact.PlainText(text), 400) + s.advice(operation, answer, err)
	}

	return &failure{fmt.Sprintf("%s %s/%s: %s", operation, s, name, text), classes, answer}
}

func readsObject(operation string) bool { return operation == "get" || operation == "stat" }

// isMisconfigured reports whether err is caused by a wrong endpoint, CA or HTTP proxy rule, which
// only the operator can fix.
func isMisconfigured(err error) bool {
	return errors.Is(err, errNotS3) || isUntrusted(err) || egress.IsRefusal(err)
}

// isRefusal reports whether the server refuses the credentials or the request.
func isRefusal(answer minio.ErrorResponse) bool {
	switch answer.Code {
	case "ExpiredToken", "InvalidToken", "TokenRefreshRequired": // sent with status 400
		return true
	}
	return answer.StatusCode == http.StatusForbidden || answer.StatusCode == http.StatusUnauthorized
}

// isTemporary reports whether the same request may succeed within seconds. A request that has
// timed out is not repeated, so that the caller has time to try its other sources.
func isTemporary(err error) bool {
	switch answer := answerOf(err); answer.StatusCode {
	case 0:
		network, ok := errors.AsType[net.Error](err)
		timedOut := ok && network.Timeout() || errors.Is(err, errStalled)
		return !timedOut && !isMisconfigured(err)
	case http.StatusConflict, // a concurrent conditional write to the same object
		http.StatusRequestTimeout, http.StatusTooManyRequests, http.StatusInternalServerError,
		http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return true
	default:
		return answer.Code == "RequestTimeout" || answer.Code == "SlowDown" || answer.Code == "InternalError"
	}
}

// markRetryable returns its last argument, marked as a [retry.Fault] if the request is worth
// retrying. It decides by looking at cause, the request's original error.
func markRetryable(ctx context.Context, cause, failed error) error {
	answer := answerOf(cause)
	switch {
	case ctx.Err() != nil || isMisconfigured(cause):
		return failed
	case answer.StatusCode == 0 || isTemporary(cause):
		return retry.Mark(failed)
	}
	return retry.MarkStatus(failed, answer.StatusCode, nil)
}

// isOtherDialect reports whether a listing failed because the server is not compatible with
// Amazon's format.
func isOtherDialect(err error) bool {
	switch answer := answerOf(err); answer.StatusCode {
	case 0:
		_, network := errors.AsType[net.Error](err)
		return err != nil && !network && !errors.Is(err, errStalled) && !errors.Is(err, io.ErrUnexpectedEOF)
	case http.StatusBadRequest, http.StatusMethodNotAllowed:
		return !isRefusal(answer) && !isTemporary(err)
	}
	return false
}

func isUntrusted(err error) bool {
	_, ok := errors.AsType[*tls.CertificateVerificationError](err)
	return ok
}

// advice returns a remedy to append to the text of an error, or "".
func (s *Store) advice(operation string, answer minio.ErrorResponse, err error) string {
	switch {
	case isUntrusted(err):
		return "; for a private CA, set --bucket-ca-file"
	case answer.Region != "" && answer.Region != s.region && answer.StatusCode < 500:
		expected := artifact.Truncate(artifact.PlainText(answer.Region), 40)
		return fmt.Sprintf("; the server expects --bucket-region %s, not %s", expected, s.region)
	case answer.Code == minio.NoSuchBucket:
		return "; create the bucket, or check the endpoint"
	case answer.Code == "RequestTimeTooSkewed":
		return "; check the clock of this machine"
	case answer.Code == minio.AccessDenied && readsObject(operation):
		return "; the keys are from " + s.keys.source.name + "; without s3:ListBucket, a missing object has this answer, too"
	case isRefusal(answer):
		return "; the keys are from " + s.keys.source.name
	}
	return ""
}

// withoutURL strips the URL that net/http adds to its errors.
func withoutURL(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		return e.Err
	}
	return err
}

// redact removes secrets that a server has echoed.
func redact(text string, secrets ...string) string {
	for _, secret := range secrets {
		if secret != "" {
			text = strings.ReplaceAll(text, secret, "[redacted]")
		}
	}
	return text
}
