package git

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/textfile"
)

// This file passes each use of a source's credential through its [credential.Backoff]. The outcome
// is recorded while the request still holds its slot at the host. So when a credential expires,
// only the requests that are already running fail at the host.

// ShareBackoff makes all sources with the same name count their rejections together. They must use
// the same credential at the same host. Call it before the first request.
func (s *Source) ShareBackoff(name string) {
	s.clones.mu.Lock()
	defer s.clones.mu.Unlock()

	for _, other := range s.clones.sources {
		if other.login.backoffName == name {
			s.login.backoff = other.login.backoff
		}
	}
	s.login.backoffName = name
}

// withBackoff calls f, unless the host is known to reject the credential.
func (r *remote) withBackoff(ctx context.Context, c call, f func(c call) error) error {
	switch {
	case r.scheme == "ssh":
		return r.withKeyBackoff(ctx, c, f)
	case c.login.IsZero():
		return f(c)
	}

	a, via := &r.source.login, r.source.pages.client.Transport
	if a.backoff.Admit(ctx, c.login, r.name) {
		err := f(c)
		if err == nil {
			a.doubted.Store(false)
			a.reason.Store(nil)
			a.backoff.Accepted(c.login, func(ctx context.Context, login credential.Login) bool {
				resp, _, err := a.probe(ctx, via, c.url, login)
				return err == nil && resp.StatusCode == http.StatusOK
			})
		}
		if !r.isRejection(ctx, c, err) {
			return err
		}
		a.backoff.Rejected(c.login, r.name)
	}
	return answeredError{r.source.rejection(c.login, a.refusal(r.name, c.login))}
}

// isRejection reports whether git failed with a 401 that a retry would get too.
func (r *remote) isRejection(ctx context.Context, c call, gitErr error) bool {
	// After a 401, git tries to prompt for a login. A redirect may be outdated.
	isUnauthorized := errors.Is(gitErr, errUnauthorized) || gitSays(gitErr, "could not read Username")
	if !isUnauthorized || c.url != r.url {
		return false
	}
	a, via := &r.source.login, r.source.pages.client.Transport
	if current, err := a.get(ctx); err != nil || current != c.login {
		return false
	}

	// The first 401 may be a fluke, so the probe repeats git's request. For later ones it tries
	// only the other authentication scheme, which halves the failed logins.
	if a.doubted.Swap(true) {
		rejection := &http.Response{StatusCode: http.StatusUnauthorized, Body: http.NoBody}
		via = knownResponse{header: c.login.ForGit(), resp: rejection, next: via}
	}
	resp, _, err := a.probe(ctx, via, c.url, c.login)
	if err != nil || resp.StatusCode != http.StatusUnauthorized {
		return false
	}

	a.noteReason(c.login, r.reasonOf(resp, c.login))
	return true
}

// knownResponse answers the request with a certain Authorization header itself, with resp or err.
type knownResponse struct {
	header string
	resp   *http.Response
	err    error
	next   http.RoundTripper
}

func (k knownResponse) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Header.Get("Authorization") == k.header {
		return k.resp, k.err
	}
	return k.next.RoundTrip(req)
}

// withKeyBackoff implements withBackoff for ssh. A host checks the key before it learns the
// repository, so a rejection applies to the whole host.
func (r *remote) withKeyBackoff(ctx context.Context, c call, f func(c call) error) error {
	s := r.source
	text, err := textfile.Read(s.ssh.Key, textfile.MaxSize)
	if err != nil {
		return f(c) // ssh explains the problem
	}

	key, backoff := credential.Bearer(string(text)), s.login.backoff
	if backoff.Admit(ctx, key, r.origin) {
		err := f(c)
		if err == nil {
			backoff.Accepted(key, nil)
		}
		// If ssh cannot load the key, the host has not seen it.
		if !gitSays(err, "Permission denied (") || gitSays(err, "Load key") {
			return err
		}
		backoff.Rejected(key, r.origin)
	}

	err = fmt.Errorf("%s: the host rejects the ssh key (Permission denied): "+
		"add the key at the host, or write another one into the entry's ssh-key-file: %w", r.name, artifact.ErrUnavailable)
	return s.rejection(key, credential.KeyError{Err: err})
}

// fetchWithBackoff calls [pages.fetch], unless the host is known to reject the credential. A page
// does not count as an accepted request, because GitLab may also serve one for an expired token.
func (p *pages) fetchWithBackoff(ctx context.Context, modulePath string, a *auth, login credential.Login) (Place, error) {
	if login.IsZero() {
		return p.fetch(ctx, modulePath, a, login)
	}

	host, _, _ := strings.Cut(modulePath, "/")
	leave, err := p.source.clones.acquireSlot(ctx, host, pagesLane)
	if err != nil {
		return Place{}, err
	}
	defer leave()

	if a.backoff.Admit(ctx, login, modulePath) {
		unsettled := p.source.unsettled(login)
		found, err := p.fetch(ctx, modulePath, a, login)
		if unsettled != nil && artifact.IsAbsent(err) {
			a.backoff.Inconclusive(modulePath)
			return Place{}, unsettled
		}

		refused, ok := errors.AsType[*Refused](err)
		if !ok || refused.Status != http.StatusUnauthorized {
			if err == nil || artifact.IsAbsent(err) {
				a.backoff.Inconclusive(modulePath)
			}
			return found, err
		}
		a.noteReason(login, refused.Reason)
		a.backoff.Rejected(login, modulePath)
	}
	return Place{}, p.source.rejection(login, a.refusal(modulePath, login))
}

// rejection returns the error for a rejected credential: a transient one if it is worth waiting for
// the host to accept it, and otherwise final.
func (s *Source) rejection(login credential.Login, final error) error {
	if err := s.login.backoff.Transient(login); err != nil && s.clones.config.RetryFor > 0 {
		return err
	}
	return final
}

// unsettled returns the transient error that replaces a 404 for a request with a new credential, or
// nil. GitHub hides a repository from a token that it does not know yet.
func (s *Source) unsettled(login credential.Login) error {
	if login.IsZero() || s.clones.config.RetryFor <= 0 {
		return nil
	}
	return s.login.backoff.Unsettled(login)
}

// gitSays reports whether err is the failure of a git process whose messages contain text.
func gitSays(err error, text string) bool {
	e, ok := errors.AsType[*runError](err)
	return ok && strings.Contains(e.raw, text)
}
