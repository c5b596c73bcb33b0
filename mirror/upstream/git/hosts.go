package git

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/retry"
)

// hosts tracks the health of each git host that a [Source] contacts. There can be several hosts if
// the source serves a module pattern with wildcards, such as *.example.com.
type hosts struct {
	mu    sync.Mutex
	known map[string]*retry.Host // keyed by scheme, host and port; guarded by mu
}

// maxHosts limits how many hosts are tracked, since clients can request public modules from
// arbitrarily many.
const maxHosts = 1000

// host returns the health tracker for an origin (scheme, host and port), creating it if necessary.
// It returns nil if origin is empty, as it is for a local repository.
func (s *Source) host(origin string) *retry.Host {
	if origin == "" {
		return nil
	}

	s.hosts.mu.Lock()
	defer s.hosts.mu.Unlock()
	if h, ok := s.hosts.known[origin]; ok {
		return h
	}
	if s.hosts.known == nil || len(s.hosts.known) >= maxHosts {
		s.hosts.known = map[string]*retry.Host{}
	}

	var probe func(context.Context) error
	// Probe only the hosts of private modules. Public hosts are chosen by clients, not by the
	// operator.
	if s.public == nil {
		probe = func(ctx context.Context) error { return s.probe(ctx, origin) }
	}
	h := retry.NewHost(s.clones.config.RetryFor, probe)
	s.hosts.known[origin] = h
	return h
}

func (h *hosts) all() (list []*retry.Host) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, host := range h.known {
		list = append(list, host)
	}
	return list
}

// Silent detects an outage of all hosts that the source has contacted. If none of them responds, it
// returns when an arbitrary one of them stopped responding. Otherwise it returns the zero time.
func (s *Source) Silent() (since time.Time) {
	for _, h := range s.hosts.all() {
		since = h.Silent()
		if since.IsZero() {
			break
		}
	}
	return since
}

// probe checks that a host responds, by waiting for its ssh banner or the HTTP headers for "/".
func (s *Source) probe(ctx context.Context, origin string) error {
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
	resp, err := egress.Checked(s.clones.config.Transport).RoundTrip(req)
	if err == nil {
		resp.Body.Close()
	}
	return err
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

	if !errors.As(retry.MarkTransport(cause), new(*retry.Fault)) {
		return err
	}
	return retry.Mark(err)
}
