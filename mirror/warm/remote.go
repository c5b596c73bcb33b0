package warm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/retry/outlast"
	"modmirror/mirror/base/stall"
)

// Remote is a [Source] that reaches a mirror over HTTP. The CLI uses it.
type Remote struct {
	// Send sends a GET request to a mirror's client port. A temporary error is a [retry.Fault].
	Send func(ctx context.Context, path string, h http.Header) (*http.Response, error)
	Host *outlast.Host // retries failed requests; if nil, there are no retries
}

func (m Remote) get(ctx context.Context, req artifact.Request, limit int) ([]byte, error) {
	return m.read(ctx, req.Path(), limit)
}

// ReadJSON decodes the response to a GET request into v. Its error aborts a run.
func (m Remote) ReadJSON(ctx context.Context, path string, v any) error {
	const maxJSON = 4 << 20
	b, err := m.read(ctx, path, maxJSON)
	if err == nil {
		err = json.Unmarshal(b, v)
	}
	if err != nil {
		return fmt.Errorf("read %s: %v", path, err)
	}
	return nil
}

func (m Remote) sums(ctx context.Context, mv module.Version) (s sums, err error) {
	path := strings.TrimSuffix(requestFor(mv, artifact.Mod).Path(), ".mod")
	b, err := m.read(ctx, "/prove"+strings.Replace(path, "/@v/", "@", 1), smallResponse)
	if err != nil {
		return s, err
	}

	if err := json.Unmarshal(b, &s); err != nil {
		return s, fmt.Errorf("the server does not respond like modmirror: the proof of %s: %w", mv, err)
	}
	return s, nil
}

func (m Remote) packages(ctx context.Context, mv module.Version) (all packages, err error) {
	const maxJSON = 16 * maxPackageList
	b, err := m.read(ctx, packagesURL(mv), maxJSON)
	if err != nil {
		return nil, err
	}

	if err := json.Unmarshal(b, &all); err != nil {
		return nil, fmt.Errorf("the server does not respond like modmirror: the packages of %s: %w", mv, err)
	}
	return all, nil
}

// read fetches the start of a file with a Range request. A HEAD request would not do, because the
// mirror explains errors in the response body.
func (m Remote) read(ctx context.Context, path string, limit int) (b []byte, err error) {
	ctx, cancel := stall.WithBudget(ctx, requestTimeout)
	defer cancel()

	open := func(ctx context.Context) (io.ReadCloser, error) { return m.open(ctx, path, limit) }
	err = m.Host.Download(ctx, path, open, func(body io.Reader) (err error) {
		if b, err = io.ReadAll(io.LimitReader(body, int64(max(limit, printable.MaxText)))); err != nil {
			return bodyReadError{err}
		}
		return nil
	})

	if errors.As(err, new(bodyReadError)) {
		return nil, &versionError{status: http.StatusBadGateway, text: err.Error()}
	}
	return b, err
}

// bodyReadError is an error from reading a response body. If retries do not help, the requested
// version is reported as failed, and warming continues with the other versions.
type bodyReadError struct{ error }

func (e bodyReadError) Unwrap() error { return e.error }

// open sends one request, and returns the body of a successful answer.
func (m Remote) open(ctx context.Context, path string, limit int) (io.ReadCloser, error) {
	header := http.Header{"Range": {fmt.Sprintf("bytes=0-%d", limit-1)}, artifact.TaggedHeader: {"true"}}
	resp, err := m.Send(ctx, path, header)
	if err != nil {
		return nil, err
	}

	const noReason = "" // the body is read only after a failure
	if checkResponse(resp, noReason) == nil {
		return resp.Body, nil
	}
	defer resp.Body.Close()

	text, _ := io.ReadAll(io.LimitReader(resp.Body, 4<<10)) // if this fails, we still report the status
	reason := string(text[:min(len(text), printable.MaxText)])
	respErr := checkResponse(resp, reason)
	switch {
	case resp.StatusCode < http.StatusMultipleChoices: // checkDegraded rejected it; retry as for a 503
		return nil, outlast.MarkStatus(respErr, http.StatusServiceUnavailable, nil)
	case isFinal(resp, text):
		return nil, respErr
	}
	return nil, outlast.MarkStatus(respErr, resp.StatusCode, resp.Header)
}

// isFinal reports whether retrying is pointless, because a node itself sent the error and the error
// is not temporary. The status alone is ambiguous. From a node, 429 means a wrong token and 502 a
// failed verification, but from a load balancer both are temporary.
func isFinal(resp *http.Response, text []byte) bool {
	_, hasID := artifact.CutRequestID(string(text))
	fromNode := resp.Header.Get(artifact.CodeHeader) != "" || hasID
	return fromNode && resp.StatusCode < http.StatusServiceUnavailable && resp.Header.Get(retry.AgeHeader) == ""
}

// checkResponse returns a [versionError] if a response has an error status, or if its headers say
// that the mirror did not store the file, or left out versions that it cannot download right now.
func checkResponse(resp *http.Response, reason string) error {
	if err := checkStatus(resp.StatusCode, reason); err != nil {
		return err
	}

	uncommitted := resp.Header.Get("Modmirror-Committed") == "false"
	outage := resp.Header.Get("Modmirror-Outage") == "true"
	return checkDegraded(uncommitted, outage)
}
