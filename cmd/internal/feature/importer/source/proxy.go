package source

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/retry/outlast"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/fetch"
	"modmirror/mirror/warm/modlist"
)

// ProxyConfig configures an import from a module proxy.
type ProxyConfig struct {
	URL   string
	Login credential.Files // credentials for the proxy, if it needs any
	Work  string           // directory for downloads
	Wait  outlast.Config   // how requests are retried during an outage

	// Wanted lists the versions to import if the proxy cannot list its contents. For the private
	// modules in this list, all other versions are imported too.
	Wanted    *modlist.List
	IsPrivate func(ctx context.Context, mv module.Version) (bool, error)
}

// proxy is a [Source] that reads from a module proxy over HTTP.
type proxy struct {
	config   ProxyConfig
	baseURL  string
	login    *credential.File // nil if no credential is configured
	client   *http.Client
	host     *outlast.Host // retries requests after temporary errors
	layout   string        // the kind of proxy, as returned by Describe
	listPage listing       // nil if the proxy cannot list its contents
}

// Timeouts for downloading one file, including retries. They start anew while the file is arriving.
const (
	smallTimeout = 3 * time.Minute
	zipTimeout   = 15 * time.Minute
)

// OpenProxy opens a module proxy, and finds out how it lists its contents.
func OpenProxy(ctx context.Context, c ProxyConfig) (Source, error) {
	u, err := url.Parse(c.URL)
	isHTTP := err == nil && u.Host != "" && (u.Scheme == "http" || u.Scheme == "https")
	switch {
	case !isHTTP || u.RawQuery != "" || u.Fragment != "":
		return nil, errors.New("expected the http or https URL that clients have in GOPROXY, " +
			"or s3://NAME, gs://BUCKET or azblob://ACCOUNT/CONTAINER for a bucket")
	case u.User != nil:
		return nil, errors.New("the URL contains a user; use --from-user and --from-password-file")
	case c.Login.Name() != "" && u.Scheme == "http" && !runfile.IsLoopback(net.JoinHostPort(u.Hostname(), "0")):
		return nil, fmt.Errorf("the credential would go to %s unencrypted; use https", u.Host)
	}

	transport := egress.NewTransport(egress.Options{IdleConns: fetch.MaxImports})
	p := &proxy{
		config:  c,
		baseURL: strings.TrimRight(u.String(), "/"),
		client:  &http.Client{Transport: egress.Checked(transport), CheckRedirect: checkRedirect},
	}
	if c.Login.Name() != "" {
		if p.login, err = credential.Open(c.Login, p.baseURL, nil); err != nil {
			return nil, err
		}
	}

	p.host = c.Wait.Host(p.baseURL, p.probe)
	if err := p.findListing(ctx); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

var errRedirect = errors.New("more than 5 redirects, or one from https to http")

// checkRedirect limits the number of redirects and rejects a downgrade from HTTPS. It removes the
// credential if a redirect leads to a different scheme, host or port.
func checkRedirect(r *http.Request, via []*http.Request) error {
	first := via[0].URL
	if len(via) > 5 || first.Scheme == "https" && r.URL.Scheme != "https" {
		return errRedirect
	}
	if r.URL.Scheme != first.Scheme || r.URL.Host != first.Host {
		r.Header.Del("Authorization")
	}
	return nil
}

func (p *proxy) Describe() (string, int) { return p.layout, unknownCount }

func (p *proxy) Close() error {
	p.host.Close()
	p.client.CloseIdleConnections()
	return nil
}

// probe checks that the proxy is reachable, using a HEAD request that it can answer immediately.
func (p *proxy) probe(ctx context.Context) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, p.baseURL+"/", nil)
	if err != nil {
		return err
	}

	resp, err := p.client.Transport.RoundTrip(req)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}

// get downloads a URL and passes the body to the callback. After a temporary error it retries, so
// the callback may run more than once. The returned error matches artifact.ErrUnavailable if
// running the import again may succeed.
func (p *proxy) get(ctx context.Context, url string, timeout time.Duration, use func(io.Reader) error) error {
	ctx, cancel := stall.WithBudget(ctx, timeout)
	defer cancel()

	open := func(ctx context.Context) (io.ReadCloser, error) { return p.open(ctx, url) }
	err := p.host.Download(ctx, url, open, func(body io.Reader) error {
		err := use(body)
		switch {
		case err == nil, artifact.IsBadData(err):
			return err
		case retry.Of(err) != nil:
			return fmt.Errorf("download %s: %w", url, err)
		}
		return fmt.Errorf("download %s: %v: %w", url, err, artifact.ErrUnavailable)
	})
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("download %s: no progress for %v: %w", url, timeout, artifact.ErrUnavailable)
	}
	return err
}

// open sends a single GET request and returns the response body. Any status other than 200 is an
// error.
func (p *proxy) open(ctx context.Context, url string) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	if p.login != nil {
		req.Header.Set("Authorization", p.login.Login().Authorization())
	}

	resp, err := p.client.Do(req)
	if err != nil {
		requestErr := fmt.Errorf("%v: %w", err, artifact.ErrUnavailable)
		isPermanent := errors.Is(err, errRedirect) || retry.Of(retry.MarkTransport(err)) == nil
		if isPermanent {
			return nil, requestErr
		}
		return nil, retry.Mark(requestErr)
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	resp.Body.Close()

	code := resp.StatusCode
	class := artifact.ErrPolicy
	switch {
	case code == http.StatusNotFound, code == http.StatusGone, code == http.StatusNotImplemented:
		class = fs.ErrNotExist
	case code == http.StatusUnauthorized:
		class = ErrLogin
	case code == http.StatusRequestTimeout, code == http.StatusTooManyRequests, code >= http.StatusInternalServerError:
		class = artifact.ErrUnavailable
	}
	err = fmt.Errorf("%s returns %d %s: %w", url, code, http.StatusText(code), class)
	return nil, outlast.MarkStatus(err, code, resp.Header)
}

// version returns a Version whose go.mod and zip are both expected to be on the proxy.
func (p *proxy) version(mv module.Version) Version {
	return Version{Module: mv, Mod: true, Zip: true, Files: proxyFiles{proxy: p, mv: mv}}
}

// proxyFiles implements [Files] by downloading a version's files from the proxy.
type proxyFiles struct {
	*proxy
	mv module.Version
}

func (p proxyFiles) url(k artifact.Kind) string {
	return p.baseURL + artifact.Request{Op: artifact.OpArtifact, Module: p.mv, Kind: k}.Path()
}

func (p proxyFiles) Read(ctx context.Context, k artifact.Kind) (b []byte, err error) {
	err = p.get(ctx, p.url(k), smallTimeout, func(r io.Reader) (err error) {
		b, err = readSmall(r, k)
		return err
	})
	return b, err
}

func (p proxyFiles) OpenZip(ctx context.Context) (*Zip, error) {
	return downloadZip(p.config.Work, func(save func(io.Reader) error) error {
		return p.get(ctx, p.url(artifact.Zip), zipTimeout, save)
	})
}
