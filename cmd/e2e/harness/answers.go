package harness

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"
)

// HasLine reports whether some line of s contains every string in want.
func HasLine(s string, want ...string) bool {
	return slices.ContainsFunc(strings.Split(s, "\n"), func(line string) bool {
		return !slices.ContainsFunc(want, func(w string) bool { return !strings.Contains(line, w) })
	})
}

// BodyOf sends a GET request and returns the response body. Any status but 200 is an error.
func BodyOf(client *http.Client, url string) ([]byte, error) {
	resp, err := client.Get(url)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	b, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %.300s", url, resp.Status, b)
	}
	return b, err
}

// MetricIn returns the value of the line in metrics that begins with series, or 0 if there is none.
func MetricIn(metrics, series string) (v float64) {
	for line := range strings.Lines(metrics) {
		if value, ok := strings.CutPrefix(line, series); ok {
			fmt.Sscan(value, &v)
		}
	}
	return v
}

// GetHTML requests a page as a browser does, and returns the status and the body.
func (s *Site) GetHTML(p *Process, path string) (int, string) {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	defer cancel()

	resp := s.Browse(ctx, p, path)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		s.T.Fatalf("%s: %v", path, err)
	}
	return resp.StatusCode, string(b)
}

// Browse requests a page as a browser does. The caller closes the body.
func (s *Site) Browse(ctx context.Context, p *Process, path string) *http.Response {
	s.T.Helper()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, p.URL+path, nil)
	if err != nil {
		s.T.Fatal(err)
	}
	req.Header.Set("Accept", "text/html")

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		s.T.Fatalf("%s: %v\n%s", path, err, p.Output())
	}
	return resp
}

// Fetch sends a GET request and returns the response's status and body. It never calls t.Fatal, so
// it is safe to call from any goroutine.
func Fetch(url string) (code int, body []byte, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, nil, err
	}

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()

	body, err = io.ReadAll(resp.Body)
	return resp.StatusCode, body, err
}
