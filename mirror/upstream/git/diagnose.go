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

// Refused means that a repository denies this mirror access. It matches [artifact.ErrPolicy].
type Refused struct {
	Repository string // the module path of the repository root
	Status     int    // the HTTP status: 401 or 403
}

func (e *Refused) Error() string {
	return fmt.Sprintf("%s: %d %s", e.Repository, e.Status, http.StatusText(e.Status))
}

func (e *Refused) Unwrap() error { return artifact.ErrPolicy }

// answeredError means that a repository cannot be read, although its host answers.
type answeredError struct{ error }

func (e answeredError) Unwrap() error { return e.error }

// Answered reports whether err proves that the host of a repository is reachable.
func Answered(err error) bool { return errors.As(err, &answeredError{}) }

// unlocatedError wraps an error that occurred while locating a repository or listing its refs. See
// [Unlocated].
type unlocatedError struct{ error }

func (e unlocatedError) Unwrap() error { return e.error }

// Unlocated reports whether err occurred before it was known whether the repository exists.
func Unlocated(err error) bool { return errors.As(err, &unlocatedError{}) && !artifact.IsAbsent(err) }

// redirects is the set of HTTP statuses that redirect.
var redirects = map[int]bool{301: true, 302: true, 303: true, 307: true, 308: true}

// diagnose finds out why git ls-remote failed. Git's messages vary between versions, so it repeats
// git's first HTTP request (git-scm.com/docs/http-protocol) and inspects the response.
//
// If a retry could succeed, diagnose returns the URL to use. After a redirect on the same host, as
// for a renamed repository, that is the new URL. If the server accepted a renewed credential or
// another authentication scheme, it is the same URL.
func (r *repo) diagnose(ctx context.Context, used credential.Login, why error) (moved string, err error) {
	failed := why
	if !errors.Is(why, artifact.ErrUnavailable) {
		failed = fmt.Errorf("%s: %w: %w", r.name, why, artifact.ErrUnavailable)
	}

	switch r.scheme {
	case "file":
		return "", r.diagnoseFile(failed)
	case "http", "https":
	default:
		return "", r.diagnoseSSH(failed)
	}

	r.mu.Lock()
	at := r.currentURL
	r.mu.Unlock()
	login, err := r.source.login.get(ctx)
	if err != nil {
		return "", err
	}

	resp, login, err := r.source.login.probe(ctx, r.source.pages.client.Transport, at, login)
	if answer := egress.Of(err); answer != nil {
		failed = fmt.Errorf("%s: %w: %w", r.name, answer, artifact.ErrUnavailable)
	}
	if err != nil {
		return "", r.source.markTransport(failed, err)
	}

	// The host has responded, so mark all further errors as coming from a reachable host.
	defer func() {
		if err != nil {
			err = answeredError{err}
		}
	}()

	switch status := retry.StatusOf(resp); {
	case status == http.StatusNotFound || status == http.StatusGone:
		return "", r.noSuchRepository()
	case status == http.StatusBadRequest: // some hosts send this if the path has the wrong number of elements
		return "", r.missingUnlessLost(fmt.Errorf("%s: 400 Bad Request: %w", r.name, artifact.ErrUnavailable))
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		return "", &Refused{r.name, status}
	case redirects[status]:
		to, err := resp.Location()
		if err != nil {
			return "", failed
		}

		base, isGit := strings.CutSuffix(to.String(), askRefs)
		if originOf(to) != r.origin || to.User != nil || !isGit {
			return "", fmt.Errorf("%s redirects to %s://%s, which is not a git repository on the same host: %w",
				r.name, to.Scheme, to.Host, artifact.ErrUnavailable)
		}
		if u, err := url.Parse(base); err != nil || len(base) > maxTag || !isPlain(u) {
			return "", fmt.Errorf("%s redirects to a URL that is too long or has unusual characters: %w",
				r.name, artifact.ErrUnavailable)
		}
		return base, nil
	case status != http.StatusOK:
		err := fmt.Errorf("%s: %d %s: %w", r.name, status, http.StatusText(status), artifact.ErrUnavailable)
		return "", retry.MarkStatus(err, status, resp.Header)
	case login != used:
		return at, nil
	}
	return "", retry.Mark(failed) // the host answers now, so the failure was temporary
}

func originOf(u *url.URL) string {
	if u.Host == "" {
		return ""
	}
	return u.Scheme + "://" + strings.ToLower(u.Host)
}
