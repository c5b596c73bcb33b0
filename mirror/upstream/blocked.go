package upstream

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/base/egress"
)

// blockage tracks whether an outbound HTTP proxy, such as a company's web filter, is blocking a
// source. The filter may send its block page for just one repository. We therefore consider the
// whole source blocked only if a reference module is blocked too. The reference is the last module
// fetched successfully or, if there is none, the last one requested.
type blockage struct {
	mu sync.Mutex // guards the fields below
	// proxyErr is the last error from the HTTP proxy. It is reset to nil when a request gets
	// through to the host.
	proxyErr *egress.Error
	// allBlocked is true if the HTTP proxy blocks the entire source and not just one module.
	allBlocked bool
	// checkRequest is the request that tests whether the source is still blocked. It fetches the
	// reference module's version list.
	checkRequest request
	// hasSucceeded is true once any request has succeeded.
	hasSucceeded bool
	// checkedAt is when a request for the reference module last completed. It determines when the
	// next test is due.
	checkedAt time.Time
}

// note records the result of a request for a module.
func (b *blockage) note(q request, err error) {
	if q.module.Path == "" {
		return
	}

	b.mu.Lock()
	defer b.mu.Unlock()

	if err == nil || !b.hasSucceeded {
		escaped, _, _ := strings.Cut(q.path, "/@")
		b.checkRequest = request{kind: "list", module: q.module, path: escaped + "/@v/list"}
		b.hasSucceeded = err == nil
	}

	isReference := q.module.Path == b.checkRequest.module.Path
	if isReference {
		b.checkedAt = time.Now()
	}

	failure, _ := errors.AsType[*Error](err)
	proxyErr := egress.Of(err)
	switch {
	case proxyErr != nil:
		b.proxyErr = proxyErr
		// Only a web filter's "access blocked" page can be specific to one module. Any other error
		// from the HTTP proxy affects the whole source.
		if isReference || !proxyErr.Page {
			b.allBlocked = true
		}
	case err == nil, failure != nil && failure.Status != 0:
		b.proxyErr, b.allBlocked = nil, false
	}
}

func (b *blockage) last() (proxyErr *egress.Error, allBlocked bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.proxyErr, b.allBlocked
}

// nextCheck returns a request that tests whether the source is still blocked, and reports whether
// it is time to send it.
func (b *blockage) nextCheck() (q request, due bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	blocked := b.proxyErr != nil && egress.IsRefusal(b.proxyErr)
	return b.checkRequest, blocked && time.Since(b.checkedAt) >= refusalCheckEvery
}

// checkBlock retries a private source that the HTTP proxy is blocking, so that the node notices the
// recovery without waiting for a client request.
func (l *List) checkBlock(ctx context.Context) {
	// Only private sources have an explain function. Public ones are handled by checkRefusals.
	if l.explain == nil {
		return
	}

	source := l.entries[0].src
	q, due := source.blockage.nextCheck()
	if !due {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if resp, err := source.open(ctx, q); err == nil {
		resp.body.Close()
	}
}

// Blocked returns an error if an outbound HTTP proxy, such as a company's web filter, blocks a
// source of private modules. match is the source's module pattern in the "private" setting. The
// message suggests a fix, and reveals no module paths or addresses.
func (r *Router) Blocked(match string) error {
	for p := r.entry(match); p != nil; p = p.old {
		source := p.entries[0].src
		proxyErr, allBlocked := source.blockage.last()
		if allBlocked && (egress.IsRefusal(proxyErr) || source.health("", 0).Err() != nil) {
			return withoutAddresses(proxyErr)
		}
	}
	return nil
}

// withoutAddresses returns a version of the error that is safe to show to any client.
func withoutAddresses(e *egress.Error) error {
	if e.Status == 0 {
		return fmt.Errorf("the HTTP proxy cannot be reached; %s", e.Remedy())
	}
	return &egress.Error{Host: "the host", Status: e.Status}
}

// BlockHint returns a hint that an HTTP proxy may be blocking the private source with the given
// pattern; see [egress.BlockHint]. It returns "" if there is no such source or it uses no proxy.
func (r *Router) BlockHint(match string) string {
	if p := r.entry(match); p != nil {
		return egress.BlockHint(p.String())
	}
	return ""
}

// CheckProxy sends a test request to the source, and returns an error if an outbound HTTP proxy
// blocks it. The request carries none of the source's credentials. It is skipped if the source is
// not proxied or its host name contains a wildcard.
func (p *Private) CheckProxy(ctx context.Context) error {
	_, below, _ := strings.Cut(p.match+"/", "/")
	u, err := url.Parse(strings.Replace(p.String(), "{path}", below+"*", 1))
	if err != nil || !egress.IsProxied(p.String()) || strings.ContainsAny(u.Host, "*?[") {
		return nil
	}

	// Ask for the part of the path before the first wildcard.
	fixed := &url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path[:strings.IndexAny(u.Path+"*", "*?[")]}
	req := &http.Request{Method: http.MethodGet, URL: fixed, Header: http.Header{}}
	resp, _, err := p.network.roundTrip(req.WithContext(ctx))
	if err == nil {
		resp.Body.Close()
	}

	if !egress.IsRefusal(err) {
		return nil
	}
	return err
}
