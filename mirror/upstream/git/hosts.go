package git

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/retry"
)

// hosts tracks the health of each git host that a [Source] contacts. There can be several hosts if
// the source serves a module pattern with wildcards, such as *.example.com.
type hosts struct {
	mu    sync.Mutex
	known map[string]*service // keyed by scheme, host and port; guarded by mu

	last     atomic.Pointer[contact]
	branches branchQueries
}

// contact is an attempt to list the refs of a repository.
type contact struct {
	remote        *remote
	misconfigured bool
}

// isMisconfigured reports whether git could not reach a repository for a reason that no retry can
// fix, such as an unknown host key or a directory that is not mounted.
func isMisconfigured(err error) bool {
	return errors.Is(err, artifact.ErrUnavailable) && !Answered(err) && retry.Of(err) == nil
}

var errMisconfigured = errors.New("git cannot read the repositories; see the node's log")

// maxHosts limits how many hosts are tracked, since clients can request public modules from
// arbitrarily many.
const maxHosts = 1000

// host returns the health tracker for an origin (scheme, host and port), creating it if necessary.
// The origin of local repositories is empty.
func (s *Source) host(origin string) *retry.Host { return s.service(origin).health }

func (s *Source) service(origin string) *service {
	s.hosts.mu.Lock()
	defer s.hosts.mu.Unlock()
	if h, ok := s.hosts.known[origin]; ok {
		return h
	}
	if s.hosts.known == nil || len(s.hosts.known) >= maxHosts {
		s.hosts.known = map[string]*service{}
	}

	window := s.clones.config.RetryFor
	if origin == "" {
		window = 0
	}
	h := newService(window, func(ctx context.Context) error { return s.probe(ctx, origin) })
	h.isLocal = origin == ""
	h.health.Brake = s.clones.config.Brake
	s.hosts.known[origin] = h
	return h
}

func (h *hosts) all() (all []*retry.Host) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, v := range h.known {
		all = append(all, v.health)
	}
	return all
}

// Health returns the health of the hosts that a module needs: the configured one or that of its
// path, and the one that its go-import page names. An empty path stands for the module that was
// listed last. For waited, see [retry.Host.Health].
func (s *Source) Health(modulePath string, waited time.Duration) (health retry.Health) {
	s.pages.mu.Lock()
	repoURL := s.pages.cache[modulePath].URL
	s.pages.mu.Unlock()
	if last := s.hosts.last.Load(); modulePath == "" && last != nil {
		repoURL = last.remote.url
	}

	firstURL := s.rule.URL()
	if s.public != nil {
		firstURL = "https://" + modulePath
	}
	for _, raw := range []string{firstURL, repoURL} {
		if u, err := url.Parse(raw); raw != "" && err == nil {
			health = health.And(s.host(egress.Origin(u)).Health(waited))
		}
	}
	return health
}

// Recheck calls [retry.Host.Recheck] for each host.
func (s *Source) Recheck() {
	for _, h := range s.hosts.all() {
		h.Recheck()
	}
}

// Connect checks that the configured host responds, or that the configured directory exists. For a
// GitHub App, it also gets a token. It cannot show that the credential may read a repository.
func (s *Source) Connect(ctx context.Context) error {
	fixed, _, _ := names.CutPlaceholder(s.rule.URL())
	u, err := url.Parse(fixed)
	if err != nil {
		return err
	}
	if u.Scheme == "file" {
		_, err := os.Stat(filepath.Dir(filepath.FromSlash(u.Path)))
		return err
	}

	if err := s.probe(ctx, egress.Origin(u)); err != nil {
		return fmt.Errorf("%s: %w", egress.Origin(u), err)
	}
	_, err = s.login.get(ctx)
	return err
}

// probe checks that a host works, by waiting for its ssh banner or the HTTP headers for "/".
func (s *Source) probe(ctx context.Context, origin string) error {
	// Only git itself can tell whether such a problem has been fixed.
	last := s.hosts.last.Load()
	if s.public == nil && last != nil && last.misconfigured && last.remote.origin == origin {
		if err := last.remote.tryListing(ctx); isMisconfigured(err) {
			if origin != "" || isDeclined(err) { // only a missing mount is an outage
				return declinedError{errMisconfigured}
			}
			return errMisconfigured
		}
	}
	if origin == "" {
		return nil
	}

	u, err := url.Parse(origin)
	if err != nil {
		return err
	}

	if u.Scheme == "ssh" {
		conn, err := egress.NewDialer(nil).DialContext(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "22")))
		if err != nil {
			return err
		}
		defer conn.Close()
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		_, err = conn.Read(make([]byte, 256))
		return err
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, origin+"/", nil)
	if err != nil {
		return err
	}
	resp, err := s.pages.client.Transport.RoundTrip(req)
	if proxyErr := egress.Of(err); proxyErr != nil && proxyErr.Page && egress.IsRefusal(err) {
		return nil // a web filter may allow only the repositories
	}
	return retry.ProbeResult(resp, err)
}

// NoRoute is the error that a [Network] returns to reject a host. The request is not retried.
type NoRoute string

func (e NoRoute) Error() string { return string(e) }

// markTransport marks err as retryable if its underlying cause is a temporary network failure. "No
// such host" is permanent for public modules, because clients do ask for nonexistent hosts.
func (s *Source) markTransport(err, cause error) error {
	dns, isDNS := errors.AsType[*net.DNSError](cause)
	noSuchHost := s.public != nil && isDNS && dns.IsNotFound
	if noSuchHost || errors.As(cause, new(NoRoute)) {
		return err
	}

	marked := retry.MarkTransport(cause)
	if !errors.As(marked, new(*retry.Fault)) {
		return err
	}
	if errors.Is(marked, artifact.ErrMayHaveMoved) {
		err = declinedError{err}
	}
	return retry.Mark(err)
}
