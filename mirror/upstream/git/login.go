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

// Login returns the credential for HTTPS repositories. With a nil Login, requests are anonymous.
type Login func(ctx context.Context) (credential.Login, error)

// auth sends a credential using the authentication scheme that the host expects. Most hosts accept
// a token only as a basic-auth password, but Bitbucket Data Center accepts some only as bearer
// tokens.
type auth struct {
	read      Login
	userAgent string // see [gitVersion.userAgent]
	// swapped is true if the host accepted the token only after a switch between basic and bearer
	// authentication. The choice is kept when the token is renewed.
	swapped  atomic.Bool
	accepted atomic.Pointer[acceptance] // the last successful authentication, or nil

	backoff     *credential.Backoff
	backoffName string                          // see [Source.ShareBackoff]; guarded by Clones.mu
	doubted     atomic.Bool                     // git has got a 401 since its last success
	reason      atomic.Pointer[rejectionReason] // the host's explanation of that 401, or nil
}

// rejectionReason is why the host rejects a credential.
type rejectionReason struct {
	login credential.Login
	text  string
}

// noteReason remembers a reason. Only some of a host's responses have one.
func (a *auth) noteReason(login credential.Login, text string) {
	if text != "" {
		a.reason.Store(&rejectionReason{login, text})
	}
}

// refusal returns the error for a repository while the host is known to reject the credential.
func (a *auth) refusal(repository string, login credential.Login) *Refused {
	refused := &Refused{Repository: repository, Status: http.StatusUnauthorized}
	if reason := a.reason.Load(); reason != nil && reason.login == login {
		refused.Reason = reason.text
	}
	return refused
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

// send sends a GET request, and returns the response and the credential that was used.
//
// If a token gets a 401, send retries with the other authentication scheme (basic or bearer). That
// may appear to work only because the host ignores the header, which would hide an expired token.
// The new scheme is therefore adopted only if an anonymous request gets a different status.
//
// If the scheme is not adopted, send returns a response with status 401. If anonymousOK is true and
// the host serves the page to anonymous clients, this response has the page as its body. The caller
// can then still look for a go-import tag.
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
	closeKeepingReason(first)

	second, err := do(other)
	if err != nil { // some servers drop the connection on an unknown scheme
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

// noRedirects is an [http.Client.CheckRedirect] function that follows no redirects.
func noRedirects(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// isOutage reports whether an HTTP status indicates a temporary server failure.
func isOutage(status int) bool {
	return status == http.StatusTooManyRequests ||
		status >= http.StatusInternalServerError && status != http.StatusNotImplemented
}

// infoRefsPath is the path of the first request in git's HTTP protocol
// (git-scm.com/docs/http-protocol).
const infoRefsPath = "/info/refs?service=git-upload-pack"

// probe sends git's initial request to a repository, without following redirects. The response body
// is already closed on return; see [closeKeepingReason].
func (a *auth) probe(ctx context.Context, via http.RoundTripper, url string,
	login credential.Login) (*http.Response, credential.Login, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+infoRefsPath, nil)
	if err != nil {
		return nil, login, err
	}
	req.Header.Set("User-Agent", a.userAgent)
	req.Header.Set("Git-Protocol", "version=2") // saves the server from listing all refs

	client := &http.Client{Transport: egress.Checked(via), Timeout: 30 * time.Second, CheckRedirect: noRedirects}
	const anonymousOK = false
	resp, login, err := a.send(client, req, login, anonymousOK)
	if err == nil {
		closeKeepingReason(resp)
	}
	return resp, login, err
}

// checkAfterNotFound returns an error if a 404 for a go-import page may be due to a bad credential.
// With an expired token, GitLab returns 404 for pages but 401 for git requests, so we send a git
// request. Some hosts also return 401 for missing repositories, so we prefer to probe a repository
// that has accepted this credential before.
func (a *auth) checkAfterNotFound(ctx context.Context, via http.RoundTripper, modulePath string,
	login credential.Login) error {
	// Skip bare host names: appending ".git" below would send the credential to a different host.
	if login.IsZero() || !strings.Contains(modulePath, "/") {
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
	case err != nil || isOutage(resp.StatusCode):
		// Do not include err in the message, because it could reveal another private repository.
		unconfirmed := fmt.Errorf("the page of %s is 404, "+
			"and the host does not confirm whether the credential is valid: %w", modulePath, artifact.ErrUnavailable)
		if err == nil && resp.StatusCode == http.StatusTooManyRequests {
			unconfirmed = declinedError{unconfirmed}
		}
		return retry.Mark(unconfirmed)
	case resp.StatusCode == http.StatusUnauthorized:
		return &Refused{Repository: modulePath, Status: resp.StatusCode}
	}
	return nil
}
