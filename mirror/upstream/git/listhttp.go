package git

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/retry"
)

// The mirror lists the refs of a private https repository itself, on a kept connection
// (gitprotocol-http(5)). If they are unchanged, that takes one request, where git ls-remote takes three
// processes, a TLS handshake and two requests. After any unusual response, git lists the repository for
// a while.

const (
	// leaveRepositoryFor is how long git lists a repository after an unusual response or a failed fetch.
	leaveRepositoryFor = 10 * time.Minute
	// leaveHostFor is how long git lists all repositories of a host that only git has been able to read,
	// such as a dumb one.
	leaveHostFor = time.Hour
	// reconnectEvery lets a busy node follow a host's name to a new address. The old server may still
	// be running, with old refs.
	reconnectEvery = time.Minute
	// restartEvery is how often a listing begins with git's first request. A host may redirect only
	// that one, and keep answering ls-refs under a repository's old name.
	restartEvery = 10 * time.Minute
	// minListingSpeed, in bytes a second, equals http.lowSpeedLimit in [settings].
	minListingSpeed = 1000

	gitUserAgent = "git/modmirror" // some servers send web pages to other clients
)

var (
	errUnauthorized = errors.New("401 Unauthorized")
	errTooSlow      = fmt.Errorf("the host sends its refs too slowly: %w", artifact.ErrUnavailable)
)

// unusualError means that git must list the repository.
type unusualError struct {
	// known is what a diagnosis would learn, which saves the host that request. It may be nil.
	known *knownResponse
}

func (unusualError) Error() string { return "the host's response is unusual" }

// beginHTTPListing reports whether the mirror may list the refs itself, and returns the ls-refs
// request that it may repeat, if any. Until this listing succeeds, all others use git. So the
// duplicate of a slow attempt gets a connection of its own.
func (r *remote) beginHTTPListing() (lsRefs []byte, ok bool) {
	if r.scheme != "https" || r.source.Transport == nil || r.source.service(r.origin).isLeftToGit() {
		return nil, false
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Now().Before(r.useGitUntil) {
		return nil, false
	}
	if r.lsRefs == nil || time.Now().After(r.restartAt) {
		r.lsRefs, r.restartAt = nil, time.Now().Add(restartEvery)
	}
	lsRefs, r.lsRefs, r.useGitUntil = r.lsRefs, nil, time.Now().Add(leaveRepositoryFor)
	return lsRefs, true
}

// leaveToGit makes git list the refs. A host may redirect or refuse only git's first request, which
// the mirror's own listings skip.
func (r *remote) leaveToGit() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lsRefs, r.useGitUntil = nil, time.Now().Add(leaveRepositoryFor)
}

func (v *service) isLeftToGit() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return !v.listsOverHTTP && time.Now().Before(v.useGitUntil)
}

// noteOnlyGitWorks records that git has listed a repository right after the mirror could not.
func (v *service) noteOnlyGitWorks() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.useGitUntil = time.Now().Add(leaveHostFor)
}

// hasListed reports whether the mirror's last own listing had the given digest.
func (r *remote) hasListed(digest [sha256.Size]byte) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return digest == r.lsRefsDigest
}

func (r *remote) noteListedOverHTTP(lsRefs []byte, digest [sha256.Size]byte) {
	v := r.source.service(r.origin)
	v.mu.Lock()
	v.listsOverHTTP = true
	v.mu.Unlock()

	r.mu.Lock()
	defer r.mu.Unlock()
	r.lsRefs, r.lsRefsDigest, r.useGitUntil = lsRefs, digest, time.Time{}
}

// listOverHTTP writes the refs to out, as git ls-remote would. If lsRefs is nil, it begins with git's
// first request. After an [unusualError], it has written nothing.
func (r *remote) listOverHTTP(ctx context.Context, out io.Writer, c call, lsRefs []byte) error {
	u, err := url.Parse(c.url)
	if err != nil {
		return unusualError{}
	}
	client := &http.Client{Transport: egress.Checked(r.source.Transport(ctx, u))}
	r.source.service(r.origin).reconnects.Do(client.CloseIdleConnections)
	l := &httpListing{remote: r, call: c, via: client.Transport}

	// Large listings take turns at out, so a slow host must not write there.
	var lines bytes.Buffer
	skipsFirstRequest := lsRefs != nil
	if !skipsFirstRequest {
		err = l.request(ctx, nil, func(p packetReader) (err error) {
			lsRefs, err = p.readAdvertisement(&lines)
			return err
		})
	}
	if err == nil && lsRefs != nil {
		err = l.request(ctx, lsRefs, func(p packetReader) error { return p.readRefs(&lines) })
	}
	if err != nil {
		return err
	}

	// New refs may be from after a move, which only the first request shows. Readers of the old name
	// must not get them.
	digest := sha256.Sum256(lines.Bytes())
	if skipsFirstRequest && !r.hasListed(digest) {
		err := l.request(ctx, nil, func(p packetReader) error {
			_, err := p.readAdvertisement(new(bytes.Buffer))
			return err
		})
		if err != nil {
			return err
		}
	}

	if _, err := lines.WriteTo(out); err != nil {
		return &runError{command: "ls-remote", err: err, writeErr: err}
	}
	r.noteListedOverHTTP(lsRefs, digest)
	return nil
}

// httpListing sends the requests of one listing.
type httpListing struct {
	remote *remote
	call   call
	via    http.RoundTripper
}

// request sends lsRefs, or git's first request if that is nil, and passes the response to read. It
// follows no redirect.
func (l *httpListing) request(ctx context.Context, lsRefs []byte, read func(packetReader) error) error {
	req, wantType, err := l.newRequest(ctx, lsRefs)
	if err != nil {
		return unusualError{}
	}
	resp, err := l.via.RoundTrip(req)
	if err != nil {
		return unusualError{&knownResponse{header: l.call.login.ForGit(), err: err}}
	}
	defer resp.Body.Close()

	var body io.Reader = &speedLimit{r: resp.Body, window: l.remote.source.service(l.remote.origin).maxSilence}
	if resp.Header.Get("Content-Encoding") == "gzip" {
		if body, err = gzip.NewReader(body); err != nil {
			return unusualError{}
		}
	}

	if resp.StatusCode != http.StatusOK || !hasType(resp, wantType) {
		resp.Body = io.NopCloser(body)
		closeKeepingReason(resp)
		return l.responseError(req, resp)
	}

	// git reads a longer response, of which few refs may count towards the limit.
	err = read(newPacketReader(io.LimitReader(body, maxRefsBytes), l.call.trace.notePacket))
	switch {
	case errors.Is(err, errTooSlow):
		return answeredError{retry.Mark(fmt.Errorf("%s: %w", l.remote.name, errTooSlow))}
	case err != nil:
		return unusualError{}
	}
	return nil
}

// newRequest returns the request for [httpListing.request], and the media type of its response.
func (l *httpListing) newRequest(ctx context.Context, lsRefs []byte) (_ *http.Request, wantType string, _ error) {
	method, path, wantType := http.MethodGet, infoRefsPath, "application/x-git-upload-pack-advertisement"
	if lsRefs != nil {
		method, path, wantType = http.MethodPost, "/git-upload-pack", "application/x-git-upload-pack-result"
	}
	req, err := http.NewRequestWithContext(ctx, method, strings.TrimRight(l.call.url, "/")+path, bytes.NewReader(lsRefs))
	if err != nil {
		return nil, "", err
	}

	req.Header = http.Header{
		"User-Agent":      {gitUserAgent},
		"Git-Protocol":    {"version=2"},
		"Accept":          {"*/*"},
		"Accept-Encoding": {"gzip"},
		"Cache-Control":   {"no-cache"},
		"Pragma":          {"no-cache"},
	}
	if lsRefs != nil {
		req.Header.Set("Content-Type", "application/x-git-upload-pack-request")
		req.Header.Set("Accept", wantType)
		req.Header["Idempotency-Key"] = nil // package http may repeat it if the host has just closed the connection
	}
	if header := l.call.login.ForGit(); header != "" {
		req.Header.Set("Authorization", header)
	}
	return req, wantType, nil
}

// responseError returns the error for a response that has no packets.
func (l *httpListing) responseError(req *http.Request, resp *http.Response) error {
	r, login, status := l.remote, l.call.login, retry.StatusOf(resp)
	resp.Request = req // a redirect's Location may be relative to it

	// git would only add a failed login, or a request that the host has asked not to send.
	switch {
	case status == http.StatusUnauthorized && !login.IsZero():
		return &runError{command: "ls-remote", err: errUnauthorized}
	case status == http.StatusTooManyRequests:
		return answeredError{r.statusError(status, resp.Header, r.reasonOf(resp, login))}
	}

	// Any other status for ls-refs may only mean that the host no longer takes this request.
	if req.Method == http.MethodGet || status == http.StatusForbidden || isOutage(status) {
		return unusualError{&knownResponse{header: login.ForGit(), resp: resp}}
	}
	return unusualError{}
}

// speedLimit fails with errTooSlow if a body stays below minListingSpeed for a whole window.
type speedLimit struct {
	r      io.Reader
	window time.Duration

	began time.Time // when the current window began
	n     int       // the bytes read since then
}

func (s *speedLimit) Read(p []byte) (int, error) {
	if s.began.IsZero() {
		s.began = time.Now()
	}
	if took := time.Since(s.began); took >= s.window {
		if float64(s.n) < minListingSpeed*took.Seconds() {
			return 0, errTooSlow
		}
		s.began, s.n = time.Now(), 0
	}

	n, err := s.r.Read(p)
	s.n += n
	return n, err
}
