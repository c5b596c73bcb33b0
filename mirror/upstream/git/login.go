package git

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/retry"
)

// Login returns the credential for repositories on https. A nil Login means none.
type Login func(ctx context.Context) (credential.Login, error)

// auth sends the credential of an entry in the form that its host takes. Most hosts take a token
// only as a password, and Bitbucket Data Center takes some only as a bearer token.
type auth struct {
	read     Login
	swapped  atomic.Bool                // the host wants tokens in their other form, also after a renewal
	accepted atomic.Pointer[acceptance] // the last credential that was accepted; nil: none yet
}

// acceptance records that the repository at a URL has accepted a credential.
type acceptance struct {
	url   string
	login credential.Login
}

// get returns the credential to send now.
func (a *auth) get(ctx context.Context) (credential.Login, error) {
	if a.read == nil {
		return credential.Login{}, nil
	}

	login, err := a.read(ctx)
	if err != nil {
		return login, fmt.Errorf("%w: %w", err, artifact.ErrUnavailable)
	}
	return login.Swapped(a.swapped.Load()), nil
}

// send sends a GET request, and returns the response and the credential that it used. After a 401
// for a token, it tries the token's other form. It keeps that form only if an anonymous request
// gets another status: a host that ignores the header must not hide an expired token. With
// anonymousOK, the 401 gets the body of the anonymous page, because a public page still names a
// repository.
func (a *auth) send(client *http.Client, req *http.Request, login credential.Login,
	anonymousOK bool) (*http.Response, credential.Login, error) {
	do := func(l credential.Login) (*http.Response, error) {
		req := req.Clone(req.Context())
		if header := l.ForGit(); header != "" {
			req.Header.Set("Authorization", header)
		}
		return client.Do(req)
	}

	other := login.Swapped(!login.IsSwapped())
	first, err := do(login)
	if err != nil || first.StatusCode != http.StatusUnauthorized || other == login {
		return first, login, err
	}
	first.Body.Close()
	first.Body = http.NoBody

	second, err := do(other)
	if err != nil { // some servers drop the connection for a form that they do not know
		return first, login, nil
	}

	if status := second.StatusCode; status < http.StatusBadRequest || status == http.StatusNotFound {
		anonymous, err := do(credential.Login{})
		if err != nil {
			second.Body.Close()
			return nil, login, err
		}
		anonymous.Body.Close()

		if anonymous.StatusCode != status && !isOutage(anonymous.StatusCode) {
			a.swapped.Store(other.IsSwapped())
			return second, other, nil
		}
		if anonymousOK && status == http.StatusOK {
			second.StatusCode = first.StatusCode
			return second, login, nil
		}
	}

	second.Body.Close()
	return first, login, nil
}

// isOutage reports whether a status says that the host cannot answer now.
func isOutage(status int) bool {
	return status == http.StatusTooManyRequests ||
		status >= http.StatusInternalServerError && status != http.StatusNotImplemented
}

// askRefs is the request that git begins with (git-scm.com/docs/http-protocol).
const askRefs = "/info/refs?service=git-upload-pack"

// probe sends the first request of git to a repository, and follows no redirect. The body of the
// response is closed.
func (a *auth) probe(ctx context.Context, via http.RoundTripper, url string,
	login credential.Login) (*http.Response, credential.Login, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+askRefs, nil)
	if err != nil {
		return nil, login, err
	}
	req.Header.Set("User-Agent", "git/modmirror") // some servers send other clients their web pages
	req.Header.Set("Git-Protocol", "version=2")   // the server need not list the refs

	client := &http.Client{Transport: via, Timeout: 30 * time.Second,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	resp, login, err := a.send(client, req, login, false)
	if err == nil {
		resp.Body.Close()
	}
	return resp, login, err
}

// checkAfterNotFound returns an error if a page may be 404 because of the credential. GitLab
// answers an expired token with 404 for a page, but with 401 for git. A repository that has
// accepted this credential is the best one to ask, because some hosts answer 401 for a missing
// repository.
func (a *auth) checkAfterNotFound(ctx context.Context, via http.RoundTripper, modulePath string,
	login credential.Login) error {
	if login.IsZero() || !strings.Contains(modulePath, "/") { // HOST.git would be another host
		return nil
	}

	url := "https://" + modulePath + gitSuffix
	if last := a.accepted.Load(); last != nil && last.login == login {
		url = last.url
	}

	resp, _, err := a.probe(ctx, via, url, login)
	switch {
	case egress.Of(err) != nil:
		return retry.MarkTransport(fmt.Errorf("%s: %w: %w", modulePath, egress.Of(err), artifact.ErrUnavailable))
	case err != nil || isOutage(resp.StatusCode): // omit err, which could name another private repository
		return retry.Mark(fmt.Errorf("the page of %s is 404, "+
			"and the host does not answer whether the credential is valid: %w", modulePath, artifact.ErrUnavailable))
	case resp.StatusCode == http.StatusUnauthorized:
		return &Refused{modulePath, resp.StatusCode}
	}
	return nil
}
