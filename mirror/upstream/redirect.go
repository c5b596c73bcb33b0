package upstream

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/report/trace"
)

// follow sends a request to target, and follows redirects. login goes only to the upstream's origin.
func (s *httpSource) follow(ctx context.Context, q request, target *url.URL,
	login credential.Login) (*http.Response, error) {
	filePath := strings.TrimPrefix(target.Path, strings.TrimSuffix(s.base.Path, "/"))
	// A redirect must not lead to an address that is more internal than the upstream's own, for
	// example from a public address to a loopback address.
	ceiling := publicAddr // the class of the upstream's address; set by the first request

	return egress.Follow(target, func(hop egress.Hop) (resp *http.Response, err error) {
		if err := s.checkRedirect(hop, filePath); err != nil {
			return nil, hop.Refuse(err)
		}

		req := &http.Request{Method: http.MethodGet, URL: hop.URL, Header: s.header(q)}
		var call *trace.Call
		if s.isPrimary && hop.From == nil { // the ids must not follow a redirect
			call = trace.BeginCall(ctx, trace.Primary, req.Header)
		}

		if hop.IsAway {
			resp, err = s.network.roundTripRestricted(req.WithContext(ctx), ceiling)
		} else {
			if !login.IsZero() {
				req.Header.Set("Authorization", login.Authorization())
			}
			resp, ceiling, err = s.network.roundTrip(req.WithContext(ctx))
		}
		call.End(resp)

		if errors.Is(err, errInnerAddress) {
			return nil, hop.Refuse(fmt.Errorf("a redirect to %s://%s %w", hop.URL.Scheme, hop.URL.Host, errInnerAddress))
		}
		return resp, err
	})
}

// header returns the header of a request, without the credential.
func (s *httpSource) header(q request) http.Header {
	h := http.Header{}
	h.Set("User-Agent", s.config.UserAgent)
	h.Set("Accept-Encoding", "identity")
	setRange(h, q)
	if s.private && q.kind == "list" {
		h.Set(artifact.NotesHeader, "true")
	}
	if s.addHeaders != nil {
		s.addHeaders(h, q)
	}
	return h
}

// checkRedirect refuses a redirect to http, unless it stays on the origin that the operator has
// configured. It also refuses one that would reveal the name of a private module to another module
// proxy, which it assumes if the URL ends in the requested path. Errors mention only the host, because
// the URL often contains a signature that works like a password.
func (s *httpSource) checkRedirect(hop egress.Hop, path string) error {
	from, to := hop.From, hop.URL
	switch {
	case from == nil:
		return nil
	case to.Scheme == "http" && egress.Origin(to) != egress.Origin(from):
		return fmt.Errorf("a redirect from %s to http://%s: "+
			"unencrypted redirects must stay on the upstream's host and port", from.Scheme, to.Host)
	case s.private && egress.Origin(to) != egress.Origin(s.base) && strings.HasSuffix(to.Path, path):
		return fmt.Errorf("a redirect to %s, another module proxy, which would learn the name of a private module",
			to.Host)
	}
	return nil
}
