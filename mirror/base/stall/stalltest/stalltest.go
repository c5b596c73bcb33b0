// Package stalltest has slow transfers for tests on the fake clock.
package stalltest

import (
	"context"
	"io"
	"net/http"
	"strings"
	"time"

	"modmirror/mirror/base/task"
)

// SlowBody delivers Rate bytes of Data each second. It fails when Context ends, like an HTTP body.
type SlowBody struct {
	Context context.Context
	Data    io.Reader
	Rate    int
}

func (b SlowBody) Read(p []byte) (int, error) {
	n, err := b.Data.Read(p[:min(len(p), b.Rate)])
	if !task.Sleep(b.Context, time.Duration(n)*time.Second/time.Duration(b.Rate)) {
		return 0, context.Cause(b.Context)
	}
	return n, err
}

// Close does nothing.
func (SlowBody) Close() error { return nil }

// SlowSource is a transport that responds to each request with Data, at Rate bytes a second.
type SlowSource struct {
	Data string
	Rate int
}

// RoundTrip implements [http.RoundTripper].
func (s SlowSource) RoundTrip(r *http.Request) (*http.Response, error) {
	body := SlowBody{Context: r.Context(), Data: strings.NewReader(s.Data), Rate: s.Rate}
	return &http.Response{StatusCode: http.StatusOK, ContentLength: -1, Body: body, Request: r}, nil
}
