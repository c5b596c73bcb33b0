package fetchtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Proxies is a minimal Upstream that asks HTTP proxies in order. As in upstream.List, a body that
// breaks off is an outage, whatever accept returns.
type Proxies struct {
	URLs      []string
	Transport http.RoundTripper // nil: upstreamTransport
}

// upstreamTransport is not http.DefaultTransport, whose idle connections every httptest.Server
// closes when it ends. That breaks the requests of parallel tests.
var upstreamTransport http.RoundTripper = &http.Transport{IdleConnTimeout: 10 * time.Second}

func (p *Proxies) do(ctx context.Context, path string, accept func(io.Reader, int64, string) error) error {
	var errs []error
	for _, url := range p.URLs {
		err := p.try(ctx, url, path, accept)
		if err == nil || ctx.Err() != nil {
			return err
		}
		errs = append(errs, err)
		if !artifact.IsAbsent(err) && !errors.Is(err, artifact.ErrVerification) && !errors.Is(err, artifact.ErrMalformed) {
			break
		}
	}
	return errors.Join(errs...)
}

func (p *Proxies) try(ctx context.Context, url, path string, accept func(io.Reader, int64, string) error) error {
	req, err := http.NewRequestWithContext(ctx, "GET", url+path, nil)
	if err != nil {
		return err
	}
	resp, err := (&http.Client{Transport: cmp.Or(p.Transport, upstreamTransport)}).Do(req)
	if err != nil {
		return fmt.Errorf("%w: %w", err, artifact.ErrUnavailable)
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case 200:
		body := &breaking{r: resp.Body}
		if err := accept(body, resp.ContentLength, url); body.err == nil || err == nil {
			return err
		}
		return body.err
	case 404, 410:
		return artifact.WithCodes(fmt.Errorf("%s%s: %s: %w", url, path, resp.Status, fs.ErrNotExist), resp.Header)
	case 403, 451:
		return fmt.Errorf("%s%s: %s: %w", url, path, resp.Status, artifact.ErrPolicy)
	}
	return fmt.Errorf("%s%s: %s: %w", url, path, resp.Status, artifact.ErrUnavailable)
}

// breaking is a body whose errors say that the source is unavailable.
type breaking struct {
	r   io.Reader
	err error
}

func (b *breaking) Read(p []byte) (int, error) {
	n, err := b.r.Read(p)
	if err != nil && err != io.EOF {
		b.err = fmt.Errorf("after some bytes: %w: %w", err, artifact.ErrUnavailable)
		err = b.err
	}
	return n, err
}

func (p *Proxies) Open(m module.Version) artifact.Revision {
	return artifact.RevisionFunc(func(ctx context.Context, k artifact.Kind, _ *artifact.Resume,
		accept artifact.AcceptFunc) error {
		return p.do(ctx, artifact.Request{Op: artifact.OpArtifact, Module: m, Kind: k}.Path(), accept)
	})
}

func (p *Proxies) Ask(ctx context.Context, q artifact.Question) (artifact.Reply, error) {
	var b []byte
	path := artifact.Request{Op: q.Op, Module: q.Module}.Path()
	err := p.do(ctx, path, func(body io.Reader, _ int64, _ string) (err error) {
		b, err = io.ReadAll(io.LimitReader(body, 1<<20))
		return err
	})
	return Reply(q, string(b), err)
}

// Reply returns what a source returns after it has just got a body, or an error, for q.
func Reply(q artifact.Question, body string, err error) (artifact.Reply, error) {
	if err != nil {
		return artifact.Reply{}, err
	}
	return artifact.ParseReply(q, []byte(body), time.Now())
}
