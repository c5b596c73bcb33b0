package rest

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"strings"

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
	failure   Failure
}

func (e *requestError) Error() string   { return e.text }
func (e *requestError) Unwrap() []error { return e.sentinels }

// Status returns the HTTP status of the server's response, or 0 if there was none.
func (e *requestError) Status() int { return e.failure.Status }

// failureOf returns the failure behind an error of [Store.do], or the zero value.
func failureOf(err error) Failure {
	if e, ok := errors.AsType[*requestError](err); ok {
		return e.failure
	}
	return Failure{}
}

// explain completes the driver's explanation with the rules that hold for every service.
func (s *Store) explain(operation string, err error) Failure {
	if e, ok := errors.AsType[*credentialError](err); ok {
		return Failure{Text: e.text, Advice: e.advice, IsDenied: retry.Of(e) == nil}
	}

	f := s.Driver.Explain(operation, err)
	f.Text = cmp.Or(f.Text, WithoutURL(err).Error())
	if isCertificateError(err) {
		f.Advice = "for a private CA, set --bucket-ca-file"
	}

	switch f.Status {
	case 0:
		// A request that has timed out is not repeated, so that the caller has time to get the data
		// elsewhere.
		network, ok := errors.AsType[net.Error](err)
		timedOut := ok && network.Timeout() || errors.Is(err, ErrStalled)
		f.IsTransient = !timedOut && !isPermanent(err)
	case http.StatusUnauthorized, http.StatusForbidden:
		f.IsDenied = true
	case http.StatusRequestTimeout, http.StatusTooManyRequests, http.StatusInternalServerError,
		http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		f.IsTransient = true
	}
	return f
}

// describe converts the error of an attempt into one that matches the sentinels documented at
// [bucket.Store].
func (s *Store) describe(ctx context.Context, operation, name string, err error) *requestError {
	f := s.explain(operation, err)
	text, sentinels := f.Text, []error{artifact.ErrUnavailable}
	if f.IsDenied {
		sentinels = append(sentinels, fs.ErrPermission)
	}

	switch {
	case ctx.Err() != nil:
		text, sentinels = ctx.Err().Error(), []error{ctx.Err(), artifact.ErrUnavailable}
	case f.IsMissing && ReadsObject(operation):
		text, sentinels = "no such object", []error{fs.ErrNotExist}
	case errors.Is(err, ErrVersionsUnknown):
		sentinels = []error{errors.ErrUnsupported}
	case egress.Of(err) != nil:
		sentinels = append(sentinels, egress.Of(err))
	default:
		k := s.Keys.Current()
		text = printable.Truncate(printable.Text(Redact(text, k.Secret, k.Token)), 400)
		if f.Advice != "" {
			text += "; " + f.Advice
		}
	}

	return &requestError{text: fmt.Sprintf("%s %s/%s: %s", operation, s, name, text), sentinels: sentinels, failure: f}
}

// wrapError is like describe, and marks the result as a [retry.Fault] if a retry may help.
func (s *Store) wrapError(ctx context.Context, operation, name string, cause error) error {
	err := s.describe(ctx, operation, name, cause)
	switch f := err.failure; {
	case ctx.Err() != nil || f.IsDenied || isPermanent(cause):
		return err
	case f.Status == 0 || f.IsTransient:
		return retry.Mark(err)
	}
	return retry.MarkStatus(err, err.Status(), nil)
}

// ErrVersionsUnknown is the error of [Driver.Versions] for a response that it cannot understand.
var ErrVersionsUnknown = Final(errors.New("the server lists object versions in a nonstandard format"))

// ReadsObject reports whether an operation reads one object, which may be missing.
func ReadsObject(operation string) bool { return operation == "get" || operation == "stat" }

// isPermanent reports whether only the operator can fix err, as with a wrong endpoint, CA or HTTP
// proxy rule.
func isPermanent(err error) bool {
	return errors.As(err, new(finalError)) || isCertificateError(err) || egress.IsRefusal(err)
}

func isCertificateError(err error) bool {
	_, ok := errors.AsType[*tls.CertificateVerificationError](err)
	return ok
}

// WithoutURL strips the URL that net/http adds to its errors.
func WithoutURL(err error) error {
	if e, ok := errors.AsType[*url.Error](err); ok {
		return e.Err
	}
	return err
}

// Redact removes secrets that a server has echoed, also as part of a URL.
func Redact(text string, secrets ...string) string {
	for _, secret := range secrets {
		if secret != "" {
			text = strings.NewReplacer(secret, "[redacted]", url.QueryEscape(secret), "[redacted]").Replace(text)
		}
	}
	return text
}
