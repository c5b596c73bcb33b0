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
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/retry"
)

// requestError is the error of a failed request. It wraps sentinel errors, but keeps its cause only
// as text. Otherwise a missing key file would match fs.ErrNotExist, which callers take to mean a
// missing object.
type requestError struct {
	text      string
	sentinels []error
	response  minio.ErrorResponse // zero if the server did not respond
}

func (e *requestError) Error() string   { return e.text }
func (e *requestError) Unwrap() []error { return e.sentinels }

// Status returns the HTTP status of the server's response, or 0 if there was none.
func (e *requestError) Status() int { return e.response.StatusCode }

// noStatus is the status code of an error that does not come from an S3 error response.
const noStatus = 0

// responseOf returns the S3 error response that caused err, or the zero value if there is none.
func responseOf(err error) minio.ErrorResponse {
	if f, ok := errors.AsType[*requestError](err); ok {
		return f.response
	}
	return minio.ToErrorResponse(err)
}

// wrapError converts a request's error into one that matches the sentinels documented at
// [bucket.Store].
func (s *Store) wrapError(ctx context.Context, operation, name string, err error, sentinels ...error) error {
	resp := responseOf(err)
	text := withoutURL(err).Error()

	switch {
	case ctx.Err() != nil:
		text = ctx.Err().Error()
		sentinels = []error{ctx.Err(), artifact.ErrUnavailable}
	case resp.StatusCode == http.StatusNotFound && resp.Code == minio.NoSuchKey && readsObject(operation):
		text = "no such object"
		sentinels = []error{fs.ErrNotExist}
	case egress.Of(err) != nil:
		sentinels = append(sentinels, egress.Of(err), artifact.ErrUnavailable)
	case isAuthError(resp):
		sentinels = append(sentinels, fs.ErrPermission)
		fallthrough
	default:
		sentinels = append(sentinels, artifact.ErrUnavailable)
		if resp.Code != "" {
			text = resp.Code + ": " + strings.TrimSuffix(text, ".")
		}
		if k := s.keys.current.Load(); k != nil {
			text = redact(text, k.SecretAccessKey, k.SessionToken)
		}
		text = printable.Truncate(printable.Text(text), 400) + s.advice(operation, resp, err)
	}

	return &requestError{
		text:      fmt.Sprintf("%s %s/%s: %s", operation, s, name, text),
		sentinels: sentinels,
		response:  resp,
	}
}

func readsObject(operation string) bool { return operation == "get" || operation == "stat" }

// isMisconfigured reports whether err is caused by a wrong endpoint, CA or HTTP proxy rule, which
// only the operator can fix.
func isMisconfigured(err error) bool {
	return errors.Is(err, errNotS3) || isCertificateError(err) || egress.IsRefusal(err)
}

// isAuthError reports whether the server rejected the credentials or denied access.
func isAuthError(resp minio.ErrorResponse) bool {
	switch resp.Code {
	case "ExpiredToken", "InvalidToken", "TokenRefreshRequired": // sent with status 400
		return true
	}
	return resp.StatusCode == http.StatusForbidden || resp.StatusCode == http.StatusUnauthorized
}

// isTemporary reports whether the same request may succeed within seconds. A request that has
// timed out is not repeated, so that the caller has time to get the data elsewhere.
func isTemporary(err error) bool {
	switch resp := responseOf(err); resp.StatusCode {
	case noStatus:
		network, ok := errors.AsType[net.Error](err)
		timedOut := ok && network.Timeout() || errors.Is(err, errStalled)
		return !timedOut && !isMisconfigured(err)
	case http.StatusConflict, // a concurrent conditional write to the same object
		http.StatusRequestTimeout, http.StatusTooManyRequests, http.StatusInternalServerError,
		http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return true
	default:
		return resp.Code == "RequestTimeout" || resp.Code == "SlowDown" || resp.Code == "InternalError"
	}
}

// markRetryable returns err, marked as a [retry.Fault] if the request is worth retrying. The
// decision is based on cause, the original error from which err was made.
func markRetryable(ctx context.Context, cause, err error) error {
	resp := responseOf(cause)
	switch {
	case ctx.Err() != nil || isMisconfigured(cause):
		return err
	case resp.StatusCode == noStatus || isTemporary(cause):
		return retry.Mark(err)
	}
	return retry.MarkStatus(err, resp.StatusCode, nil)
}

// isIncompatible reports whether a request to list objects failed because the server does not use
// Amazon's request or response format.
func isIncompatible(err error) bool {
	switch resp := responseOf(err); resp.StatusCode {
	case noStatus:
		_, network := errors.AsType[net.Error](err)
		transferFailed := network || errors.Is(err, errStalled) || errors.Is(err, io.ErrUnexpectedEOF)
		return err != nil && !transferFailed // a response arrived, but could not be parsed
	case http.StatusBadRequest, http.StatusMethodNotAllowed:
		return !isAuthError(resp) && !isTemporary(err)
	}
	return false
}

func isCertificateError(err error) bool {
	_, ok := errors.AsType[*tls.CertificateVerificationError](err)
	return ok
}

// advice returns a remedy to append to the text of an error, or "".
func (s *Store) advice(operation string, resp minio.ErrorResponse, err error) string {
	switch {
	case isCertificateError(err):
		return "; for a private CA, set --bucket-ca-file"
	case resp.Region != "" && resp.Region != s.region && resp.StatusCode < 500:
		expected := printable.Truncate(printable.Text(resp.Region), 40)
		return fmt.Sprintf("; the server expects --bucket-region %s, not %s", expected, s.region)
	case resp.Code == minio.NoSuchBucket:
		return "; create the bucket, or check the endpoint"
	case resp.Code == "RequestTimeTooSkewed":
		return "; check the clock of this machine"
	case resp.Code == minio.AccessDenied && readsObject(operation):
		return "; the keys are from " + s.keys.source.name + "; without s3:ListBucket, a missing object also causes this error"
	case isAuthError(resp):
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
