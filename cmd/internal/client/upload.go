package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/retry/outlast"
)

// uploadWait is how long the mirror may take to accept more bytes, or to respond after the last.
const uploadWait = 10 * time.Minute

// Credential locates the mirror, and returns the token that requests to it will carry, or "".
func (s *Server) Credential() (string, error) {
	if _, err := s.Locate(); err != nil {
		return "", err
	}
	u, err := url.Parse(s.base())
	if err != nil {
		return "", config.Errorf("--server: %v", errors.Unwrap(err)) // the URL may contain a password
	}

	if password, ok := u.User.Password(); ok && s.TokenFile == "" {
		return password, nil
	}

	token, err := s.token(u)
	if info, statErr := os.Stat(s.TokenFile); statErr == nil && !info.Mode().IsRegular() {
		s.fileToken = token
	}
	return token, err
}

// Upload makes one attempt to publish a zip. Any goroutine may call progress, with the bytes sent.
func (s *Server) Upload(ctx context.Context, path string, header http.Header, zip *io.SectionReader,
	progress func(sent int64)) (receipt artifact.Receipt, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := time.AfterFunc(uploadWait, func() { cancel(fmt.Errorf("no progress for %v", uploadWait)) })
	defer stall.Stop()

	body := &countingReader{r: io.NewSectionReader(zip, 0, zip.Size()), report: func(sent int64) {
		stall.Reset(uploadWait)
		progress(sent)
	}}
	resp, err := s.stream(ctx, http.MethodPut, path, header, body, zip.Size())
	if err != nil {
		return receipt, err
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
	if resp.StatusCode != http.StatusCreated {
		return receipt, outlast.MarkStatus(s.uploadError(resp, text), resp.StatusCode, resp.Header)
	}
	if err != nil {
		return receipt, retry.MarkTransport(err)
	}
	if err := json.Unmarshal(text, &receipt); err != nil {
		return receipt, fmt.Errorf("%s does not respond like modmirror: %w; check --server", s.URL, err)
	}
	return receipt, nil
}

func (s *Server) uploadError(resp *http.Response, body []byte) error {
	reason := strings.ReplaceAll(strings.TrimSpace(string(body)), "\n", "; ")
	text := fmt.Sprintf("%s returns %s: %s", s.URL, resp.Status, printable.Truncate(printable.Line(reason), maxReasonBytes))

	switch status := resp.StatusCode; {
	case status == http.StatusUnauthorized:
		text += "\n" + tokenHint
	case status == http.StatusMethodNotAllowed:
		text += "\na load balancer may block PUT; tell the mirror's operator"
	case status == http.StatusRequestEntityTooLarge && resp.Header.Get(artifact.CodeHeader) == "":
		text += "\na load balancer limits the size of requests; ask the mirror's operator to raise the limit"
	}
	return errors.New(text)
}

// uploadFrame limits each read of the zip, which HTTP/2 sends as one frame. The mirror acknowledges
// only whole frames. After 5 s without that, the transport sends a ping, which waits behind the zip
// until the connection counts as dead. This size avoids the ping down to 1 KiB/s.
const uploadFrame = 4 << 10

type countingReader struct {
	r      io.Reader
	total  int64
	report func(total int64)
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p[:min(len(p), uploadFrame)])
	c.total += int64(n)
	c.report(c.total)
	return n, err
}
