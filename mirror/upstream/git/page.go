package git

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/retry"
)

// pages discovers repositories the way the go command does, by fetching the go-import page for a
// module path (go.dev/ref/mod#vcs-find). For example, https://git.example.com/team/app/sub?go-get=1
// contains
//
//	<meta name="go-import" content="git.example.com/team/app git https://git.example.com/team/app.git">
//
// An optional fourth field gives a directory within the repository. The URL must use https. For a
// private module it must be on the page's host, so that a page cannot direct the mirror, and its
// credential, to an address that the operator has not configured.
type pages struct {
	source *Source
	client *http.Client
	input  inputLimit
	// public is true for public modules. Their pages may point to other hosts, subject to the
	// checks of a [Network].
	public bool

	mu    sync.Mutex
	cache map[string]page // cached pages, keyed by module path; guarded by mu
}

// page is the cached result of fetching a go-import page.
type page struct {
	Place
	err error     // a "not found" error if the page does not point to a repository
	at  time.Time // when the request started
	// login is the credential used for the request. The result depends on it: GitLab shows only the
	// group to a client that has no access to the repository.
	login credential.Login
}

const (
	maxPages         = 10_000 // the cache is cleared when it has this many pages
	maxPageRedirects = 5
)

func (s *Source) newPages(transport http.RoundTripper) *pages {
	public := s.public != nil
	checkRedirect := func(next *http.Request, before []*http.Request) error {
		allowedHost := public || egress.Origin(next.URL) == egress.Origin(before[0].URL)
		if len(before) > maxPageRedirects || next.URL.Scheme != "https" || !allowedHost {
			return http.ErrUseLastResponse
		}
		return nil
	}

	client := &http.Client{Transport: egress.Checked(transport), Timeout: 30 * time.Second, CheckRedirect: checkRedirect}
	return &pages{source: s, client: client, input: s.clones.inputs.pages, public: public, cache: map[string]page{}}
}

// place returns the location of a module, refetching its go-import page if the cached one is older
// than the given time. Pages are cached per module path, because repositories can be nested.
func (p *pages) place(ctx context.Context, modulePath string, a *auth, since time.Time) (Place, error) {
	login, loginErr := a.get(ctx)
	p.mu.Lock()
	cached := p.cache[modulePath]
	p.mu.Unlock()

	if cached.at.After(since) && (loginErr != nil || cached.login == login) {
		return cached.Place, cached.err
	}
	if loginErr != nil {
		return Place{}, loginErr
	}

	begin := time.Now()
	name, _, _ := strings.Cut(modulePath, "/")
	var host *retry.Host // nil if no request is needed, because that says nothing about the host
	if !strings.Contains(modulePath[len(name):]+"/", gitSuffix+"/") {
		host = p.source.pageHost("https://" + strings.ToLower(name))
	}
	found, err := retry.Ask(ctx, host, modulePath, func(ctx context.Context) (Place, error) {
		found, err := p.fetchWithBackoff(ctx, modulePath, a, login)
		return found, p.outageIfKnown(ctx, modulePath, cached.URL != "", err)
	}, nil)
	if err != nil && !artifact.IsAbsent(err) {
		return found, err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.cache) >= maxPages {
		clear(p.cache)
	}
	p.cache[modulePath] = page{Place: found, err: err, at: begin, login: login}
	return found, err
}

// outageIfKnown turns "not found" into a temporary error if a known module's page now returns 400
// or has no go-import tag. That does not prove that the module is gone: the page could be a bot
// check, a maintenance notice or a login form. Other errors are returned unchanged.
func (p *pages) outageIfKnown(ctx context.Context, modulePath string, knownToExist bool, err error) error {
	symptom := "has no go-import tag now; a bot check or a login page may have replaced it"
	switch {
	case errors.Is(err, errBadPath):
		symptom = "is now 400 Bad Request"
	case !errors.As(err, new(noTagError)):
		return err
	}

	if recorded := p.source.clones.config.Recorded; !knownToExist && recorded != nil {
		// The module is also known to exist if the cluster has recorded any of its versions. If
		// that lookup fails, treat the module as unknown.
		versions, _ := recorded(ctx, modulePath)
		knownToExist = len(versions) > 0
	}
	if !knownToExist {
		return err
	}
	return retry.Mark(declinedError{fmt.Errorf("the page of %s named a repository, and %s: %w",
		modulePath, symptom, artifact.ErrUnavailable)})
}

// noTagError is the "not found" error for a page that has status 200 but no go-import tags.
type noTagError struct{ error }

func (e noTagError) Unwrap() error { return e.error }

// forget drops a module's cached go-import page. It is called when the repository rejects our
// credential, since the host may then have sent the page meant for clients without access.
func (p *pages) forget(modulePath string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.cache, modulePath)
}

// forgetBelow drops the cached go-import pages for a canonical path and all paths below it.
func (p *pages) forgetBelow(root string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.cache, func(modulePath string, _ page) bool {
		return isWithin(names.Canonical(modulePath), root)
	})
}

// isParentOfRepos reports whether a path whose go-import request was denied or redirected is just a
// parent of repositories, such as the host's home page or a GitLab group. "go get" requests such
// prefixes of a package path, and a project's credential may not be valid for them. A path counts
// as a group if the same credential recently worked for a repository below it.
func (p *pages) isParentOfRepos(modulePath string, status int, login credential.Login) bool {
	const recent = 10 * time.Second
	p.mu.Lock()
	defer p.mu.Unlock()

	if status == http.StatusNotFound || p.cache[modulePath].URL != "" {
		return false
	}
	isHomePage := !strings.Contains(modulePath, "/")
	if !p.public && isHomePage && status != http.StatusUnauthorized {
		return true
	}

	for _, below := range p.cache {
		if below.login == login && strings.HasPrefix(below.Root, modulePath+"/") && time.Since(below.at) < recent {
			return true
		}
	}
	return false
}

// errBadPath represents a 400 response to the request for a go-import page. It counts as "not
// found": "go get host/team/app" also asks for host/team, and some hosts answer 400 for such a
// parent path.
var errBadPath = notFound("the host returns 400 Bad Request for its page")

// keptClient returns the client for pages. A private page shares the kept connection with its
// repository, which is on the same host.
func (p *pages) keptClient() *http.Client {
	if p.source.Transport == nil {
		return p.client
	}

	client := *p.client
	client.Transport = egress.Checked(keptTransport{p.source})
	return &client
}

// keptTransport sends each request on the kept connection to its host.
type keptTransport struct{ source *Source }

func (t keptTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	return t.source.Transport(req.Context(), req.URL).RoundTrip(req)
}

// fetch downloads the go-import page for a module path and returns the repository location in it.
func (p *pages) fetch(ctx context.Context, modulePath string, a *auth, login credential.Login) (Place, error) {
	elems := strings.Split(modulePath, "/")
	// No page is needed if ".git" marks the repository root, as in
	// git.example.com/team/app.git/sub.
	for i := 1; i < len(elems); i++ {
		root := strings.Join(elems[:i+1], "/")
		if at, ok := strings.CutSuffix(root, gitSuffix); ok {
			return Place{URL: "https://" + at, Root: root}, nil
		}
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+modulePath+"?go-get=1", nil)
	if err != nil {
		return Place{}, notFound("%s leads to no repository", modulePath)
	}
	const anonymousOK = true
	client := p.keptClient()
	resp, login, err := a.send(client, req, login, anonymousOK)
	if err != nil {
		if e, ok := errors.AsType[*url.Error](err); ok {
			err = e.Err // drop the URL from the message
		}
		failed := fmt.Errorf("the page of %s: %w: %w", modulePath, err, artifact.ErrUnavailable)
		return Place{}, p.source.markTransport(failed, err)
	}
	defer resp.Body.Close()

	reason := newRemote(p.source, Place{Root: modulePath, URL: "https://" + modulePath}).reasonOf(resp, login)

	body := &meteredReader{r: io.LimitReader(resp.Body, maxPage), meter: p.input.meter(ctx)}
	defer body.done()
	found, tagged, err := readPage(body, modulePath, p.public)

	status := retry.StatusOf(resp)
	redirectedOrDenied := status >= http.StatusMultipleChoices && status <= http.StatusMethodNotAllowed
	switch {
	case found.URL != "" || err != nil:
		return found, err
	case redirectedOrDenied && p.isParentOfRepos(modulePath, status, login):
		return Place{}, notFound("%s is a parent path of repositories, not a module", modulePath)
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		return Place{}, &Refused{Repository: modulePath, Status: status, Reason: reason}
	case egress.IsRedirect(status):
		return Place{}, fmt.Errorf("the page of %s redirects to another host, perhaps to log in: "+
			"add a credential to the entry, or `git:` with the URL of its repositories: %w",
			modulePath, artifact.ErrUnavailable)
	case status == http.StatusBadRequest:
		return Place{}, fmt.Errorf("%s leads to no repository: %w", modulePath, errBadPath)
	case status != http.StatusOK && status != http.StatusNotFound && status != http.StatusGone:
		err := fmt.Errorf("the page of %s: %d %s: %w",
			modulePath, status, withReason(http.StatusText(status), reason), artifact.ErrUnavailable)
		return Place{}, markByStatus(err, status, resp.Header)
	case body.err != nil:
		err := fmt.Errorf("the page of %s: %w: %w", modulePath, body.err, artifact.ErrUnavailable)
		return Place{}, retry.MarkTransport(err)
	case status == http.StatusNotFound:
		if err := a.checkAfterNotFound(ctx, client.Transport, modulePath, login); err != nil {
			return Place{}, err
		}
	}

	err = notFound("%s leads to no repository: its page has no go-import tag for it that names git", modulePath)
	if resp.StatusCode == http.StatusOK && !tagged {
		err = noTagError{err}
	}
	return Place{}, err
}
