package harness

import (
	"context"
	"io"
	"net/http"
	"time"
)

// Upload publishes a zip at a mirror's URL, and returns the response's status and body. Without a
// response, it returns 0 and the error. It may be called from any goroutine.
func Upload(url, token string, zip io.Reader) (status int, body string) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPut, url+"/upload", zip)
	if err != nil {
		return 0, err.Error()
	}
	req.SetBasicAuth("ci", token)

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	text, _ := io.ReadAll(resp.Body) // the status decides
	return resp.StatusCode, string(text)
}
