package git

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
	"modmirror/mirror/base/retry"
)

// diagnose finds out why git ls-remote failed. Git's messages vary between versions, so diagnose
// repeats git's first HTTP request (git-scm.com/docs/http-protocol) and inspects the response.
//
// If a retry could succeed, diagnose returns the URL to use. After a redirect on the same host, as
// for a renamed repository, that is the new URL. If the server accepted a renewed credential or
// another authentication scheme, it is the same URL.
func (r *remote) diagnose(ctx context.Context, used credential.Login, gitErr error) (retryURL string, err error) {
	unavailableErr := gitErr
	if !errors.Is(gitErr, artifact.ErrUnavailable) {
		unavailableErr = fmt.Errorf("%s: %w: %w", r.name, gitErr, artifact.ErrUnavailable)
	}

	switch r.scheme {
	case "file":
		return "", r.diagnoseFile(unavailableErr)
	case "http", "https":
		return r.diagnoseHTTP(ctx, used, unavailableErr)
	default:
		return "", r.diagnoseSSH(unavailableErr)
	}
}

// diagnoseHTTP implements diagnose for http and https. The used argument is the credential that git
// sent. If the response reveals no more specific cause, the error wraps unavailableErr.
func (r *remote) diagnoseHTTP(ctx context.Context, used credential.Login, unavailableErr error) (string, error) {
	currentURL := r.urlInUse()
	login, err := r.source.login.get(ctx)
	if err != nil {
		return "", err
	}

	via := r.source.pages.client.Transport
	if failed, ok := errors.AsType[*runError](unavailableErr); ok && failed.known != nil {
		failed.known.next = via
		via = failed.known
	}

	resp, login, err := r.source.login.probe(ctx, via, currentURL, login)
	if proxyErr := egress.Of(err); proxyErr != nil {
		unavailableErr = fmt.Errorf("%s: %w: %w", r.name, proxyErr, artifact.ErrUnavailable)
	}
	if err != nil {
		return "", r.source.markTransport(unavailableErr, err)
	}

	// The host has responded, so all further errors are wrapped in answeredError.
	status := retry.StatusOf(resp)
	if isServerError(status) && gitFailed(unavailableErr) {
		r.noteServerError()
	}

	switch {
	case egress.IsRedirect(status):
		location, err := resp.Location()
		if err != nil {
			return "", answeredError{unavailableErr}
		}
		newURL, err := r.redirectTarget(location)
		if err != nil {
			return "", answeredError{err}
		}
		return newURL, nil
	case status != http.StatusOK:
		return "", answeredError{r.statusError(status, resp.Header, r.reasonOf(resp, login))}
	case login != used:
		return currentURL, nil
	case hasType(resp, "text/html"):
		return "", answeredError{r.webPageError(resp, login)}
	}

	// The failure was temporary, or came after the first request.
	return "", answeredError{markByText(unavailableErr, httpOutageText())}
}

// statusError returns the error for an HTTP status that is neither 200 nor a redirect.
func (r *remote) statusError(status int, header http.Header, reason string) error {
	switch status {
	case http.StatusNotFound, http.StatusGone:
		return r.noSuchRepository()
	case http.StatusBadRequest: // some hosts send this if the path has the wrong number of elements
		return r.missingOrOutage(fmt.Errorf("%s: 400 Bad Request: %w", r.name, artifact.ErrUnavailable))
	case http.StatusUnauthorized, http.StatusForbidden:
		return &Refused{Repository: r.name, Status: status, Reason: reason}
	}

	err := fmt.Errorf("%s: %d %s: %w",
		r.name, status, withReason(http.StatusText(status), reason), artifact.ErrUnavailable)
	return markByStatus(err, status, header)
}

// redirectTarget returns the repository's new URL, given the Location of a redirect. The redirect
// must lead to a git repository on the same host.
func (r *remote) redirectTarget(to *url.URL) (string, error) {
	base, isGit := strings.CutSuffix(to.String(), infoRefsPath)
	if egress.Origin(to) != r.origin || to.User != nil || !isGit {
		return "", fmt.Errorf("%s redirects to %s://%s, which is not a git repository on the same host: %w",
			r.name, to.Scheme, to.Host, artifact.ErrUnavailable)
	}
	if u, err := url.Parse(base); err != nil || len(base) > maxTag || !isPlain(u) {
		return "", fmt.Errorf("%s redirects to a URL that is too long or has unusual characters: %w",
			r.name, artifact.ErrUnavailable)
	}
	return base, nil
}
