package upstream

import (
	"context"
	"errors"
	"net/http"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
)

// sendWithLogin sends a request with the source's credential. If that is rejected but has been
// rotated in the meantime, it retries once with the new one.
func (s *httpSource) sendWithLogin(ctx context.Context, q request) (*response, error) {
	login := s.credential()
	resp, err := s.sendWithBackoff(ctx, q, login)

	if e, ok := errors.AsType[*Error](err); ok && ctx.Err() == nil && e.refusesLogin() {
		if current := s.credential(); current != login {
			return s.sendWithBackoff(ctx, q, current)
		}
	}
	return resp, err
}

// sendWithBackoff sends one request, unless the proxy is known to reject the credential; see
// [credential.Backoff].
func (s *httpSource) sendWithBackoff(ctx context.Context, q request, login credential.Login) (*response, error) {
	if login.IsZero() || s.backoff == nil {
		return s.sendOnce(ctx, q, login)
	}

	rejection := &Error{Source: s.String(), URL: s.url(q).String(), Status: http.StatusUnauthorized}
	if s.backoff.Admit(ctx, login, q.module.Path) {
		resp, err := s.sendOnce(ctx, q, login)
		if err == nil {
			s.backoff.Accepted(login, s.recheckOf(q))
			return resp, nil
		}

		e, ok := errors.AsType[*Error](err)
		if !ok || e.otherHost || e.Status != http.StatusUnauthorized {
			if artifact.IsDefinitelyAbsent(err) {
				s.backoff.Inconclusive(q.module.Path)
			}
			return nil, err
		}
		s.backoff.Rejected(login, q.module.Path)
		rejection = e
	}

	if err := s.backoff.Transient(login); err != nil && s.config.RetryFor > 0 {
		return nil, &Error{Source: rejection.Source, URL: rejection.URL, Status: http.StatusOK, Err: err}
	}
	return nil, rejection
}

func (s *httpSource) recheckOf(q request) credential.Recheck {
	return func(ctx context.Context, login credential.Login) bool {
		resp, err := s.sendOnce(ctx, request{kind: q.kind, path: q.path}, login)
		if err == nil {
			resp.body.Close()
		}
		return err == nil
	}
}
