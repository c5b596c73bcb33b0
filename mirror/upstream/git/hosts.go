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

	"modmirror/mirror/base/retry"
)

// hosts has the health of the hosts of one source. An entry with a pattern can have several.
type hosts struct {
	mu    sync.Mutex
	known map[string]*retry.Host // guarded by mu; by origin
}

// maxHosts bounds hosts.known. For public modules, clients can name any number.
const maxHosts = 1000

// host returns the health of the host at an origin, or nil for a directory.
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
	if s.public == nil { // the mirror does not probe public hosts, because clients choose them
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

// Silent returns [retry.Host.Silent] of one of the hosts that s has asked, if all are silent.
// Otherwise it returns the zero time.
func (s *Source) Silent() (since time.Time) {
	for _, h := range s.hosts.all() {
		since = h.Silent()
		if since.IsZero() {
			break
		}
	}
	return since
}

// probe waits for the first bytes of a host: the header of its start page, or the greeting of ssh.
func (s *Source) probe(ctx context.Context, origin string) error {
	u, err := url.Parse(origin)
	if err != nil {
		return err
	}

	if u.Scheme == "ssh" {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "22")))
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
	resp, err := cmp.Or(s.clones.config.Transport, http.DefaultTransport).RoundTrip(req)
	if err == nil {
		resp.Body.Close()
	}
	return err
}

// NoRoute is an error with which a [Network] refuses a host. The request is not repeated.
type NoRoute string

func (e NoRoute) Error() string { return string(e) }

// markTransport marks err as a temporary fault if cause, the error of a request, is one. An unknown
// name of a public host is not temporary, because clients ask for hosts that do not exist.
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
