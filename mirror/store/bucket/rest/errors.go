package rest

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/store/bucket"
)

// requestError is the error of a failed request. It wraps sentinel errors, but keeps its cause only
// as text. Otherwise a missing key file would match fs.ErrNotExist, which callers take to mean a
// missing object.
type requestError struct {
	text      string
	sentinels []error
	kind      Kind
}

func (e *requestError) Error() string   { return e.text }
func (e *requestError) Unwrap() []error { return e.sentinels }

// hasKind reports whether err is an error of [Store.do] of the given kind.
func hasKind(err error, kind Kind) bool {
	e, ok := errors.AsType[*requestError](err)
	return ok && e.kind == kind
}

// kindErrors has the error that a kind matches in addition to [artifact.ErrUnavailable].
var kindErrors = map[Kind]error{
	NoBucket: bucket.ErrNoBucket,
	Archived: bucket.ErrArchived,
	Denied:   fs.ErrPermission,
	Busy:     bucket.ErrBusy,
}

// explain completes the driver's explanation with the rules that hold for every service.
func (s *Store) explain(operation string, err error) Failure {
	if e, ok := errors.AsType[*credentialError](err); ok {
		f := Failure{Text: e.text, Advice: e.advice}
		if retry.Of(e) == nil {
			f.Kind = Denied
		}
		return f
	}

	f := s.Driver.Explain(operation, err)
	f.Text = cmp.Or(f.Text, WithoutURL(err).Error())
	if isCertificateError(err) {
		f.Advice = "for a private CA, set --bucket-ca-file"
	}
	return f
}

// canRepeat reports whether the store itself retries after err, which f explains.
func (f Failure) canRepeat(err error) bool {
	if f.Kind != NoResponse || errors.As(err, new(*credentialError)) {
		return f.Kind == Busy
	}

	// A request that has timed out is not repeated, so that the caller has time to get the data
	// elsewhere.
	network, ok := errors.AsType[net.Error](err)
	timedOut := ok && network.Timeout() || errors.Is(err, ErrStalled)
	return !timedOut && !isPermanent(err)
}

// describe converts the error of an attempt into one that matches the sentinels documented at
// [bucket.Store].
func (s *Store) describe(ctx context.Context, operation, name string, err error) *requestError {
	f := s.explain(operation, err)
	text, sentinels := f.Text, []error{artifact.ErrUnavailable}
	if sentinel, ok := kindErrors[f.Kind]; ok {
		sentinels = append(sentinels, sentinel)
	}

	switch {
	case ctx.Err() != nil:
		text, sentinels = ctx.Err().Error(), []error{ctx.Err(), artifact.ErrUnavailable}
	case f.Kind == Missing && ReadsObject(operation):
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

	return &requestError{text: fmt.Sprintf("%s %s/%s: %s", operation, s, name, text), sentinels: sentinels, kind: f.Kind}
}

// wrapError is like describe, and marks the result as a [retry.Fault] if a retry may help.
func (s *Store) wrapError(ctx context.Context, operation, name string, cause error) error {
	err := s.describe(ctx, operation, name, cause)
	isTransient := err.kind == Busy || err.kind == NoResponse
	if !isTransient || ctx.Err() != nil || isPermanent(cause) {
		return err
	}
	return retry.Mark(err)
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
