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
	"modmirror/mirror/fetch"
	"modmirror/mirror/warm/modlist"
)

// ProxyConfig says how a module proxy is read.
type ProxyConfig struct {
	URL   string
	Login credential.Files // zero: none
	Work  string           // directory for downloads

	// Wanted is used if the proxy cannot list its contents. Then only these versions are read, and
	// all other versions of the private modules among them.
	Wanted    *modlist.List
	IsPrivate func(ctx context.Context, mv module.Version) (bool, error)
}

// proxy is a module proxy that is read over HTTP.
type proxy struct {
	config  ProxyConfig
	base    string
	login   *credential.File // nil: none
	client  *http.Client
	layout  string
	listing listing // nil: none
}

// Time limits for one request.
const (
	smallTimeout = 3 * time.Minute
	zipTimeout   = 15 * time.Minute
)

// OpenProxy opens a module proxy, and finds out how it lists its contents.
func OpenProxy(ctx context.Context, c ProxyConfig) (Source, error) {
	u, err := url.Parse(c.URL)
	switch {
	case err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" || u.RawQuery != "" || u.Fragment != "":
		return nil, errors.New("expected the http or https URL that clients have in GOPROXY, or s3://NAME for a bucket")
	case u.User != nil:
		return nil, errors.New("the URL contains a user; use --from-user and --from-password-file")
	case c.Login.Name() != "" && u.Scheme == "http" && !runfile.IsLoopback(net.JoinHostPort(u.Hostname(), "0")):
		return nil, fmt.Errorf("the credential would go to %s unencrypted; use https", u.Host)
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.MaxIdleConnsPerHost = fetch.MaxImports
	p := &proxy{config: c, base: strings.TrimRight(u.String(), "/"), client: &http.Client{Transport: transport, CheckRedirect: checkRedirect}}
	if c.Login.Name() != "" {
		if p.login, err = credential.Open(c.Login, p.base, nil); err != nil {
			return nil, err
		}
	}
	if err := p.findListing(ctx); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// checkRedirect sends the credential only to its own scheme, host and port.
func checkRedirect(r *http.Request, via []*http.Request) error {
	first := via[0].URL
	if len(via) > 5 || first.Scheme == "https" && r.URL.Scheme != "https" {
		return errors.New("more than 5 redirects, or one from https to http")
	}
	if r.URL.Scheme != first.Scheme || r.URL.Host != first.Host {
		r.Header.Del("Authorization")
	}
	return nil
}

func (p *proxy) Describe() (string, int) { return p.layout, -1 }

func (p *proxy) Close() error {
	p.client.CloseIdleConnections()
	return nil
}

// get calls use with the body at a URL. If another try may help, the error matches artifact.ErrUnavailable.
func (p *proxy) get(ctx context.Context, url string, timeout time.Duration, use func(io.Reader) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	if p.login != nil {
		req.Header.Set("Authorization", p.login.Login().Authorization())
	}
	resp, err := p.client.Do(req)
	if err != nil {
		return fmt.Errorf("%v: %w", err, artifact.ErrUnavailable)
	}
	defer resp.Body.Close()
	class := artifact.ErrPolicy
	switch code := resp.StatusCode; {
	case code == http.StatusOK:
		if err = use(resp.Body); err != nil && !artifact.IsRefusal(err) {
			err = fmt.Errorf("download %s: %v: %w", url, err, artifact.ErrUnavailable)
		}
		return err
	case code == http.StatusNotFound, code == http.StatusGone, code == http.StatusNotImplemented:
		class = fs.ErrNotExist
	case code == http.StatusUnauthorized:
		class = ErrLogin
	case code == http.StatusTooManyRequests, code >= http.StatusInternalServerError:
		class = artifact.ErrUnavailable
	}
	return fmt.Errorf("%s answers %d %s: %w", url, resp.StatusCode, http.StatusText(resp.StatusCode), class)
}

func (p *proxy) version(mv module.Version, zip bool) Version {
	return Version{Module: mv, Mod: true, Zip: zip, Files: proxyFiles{p, mv}}
}

type proxyFiles struct {
	*proxy
	mv module.Version
}

func (p proxyFiles) url(k artifact.Kind) string {
	return p.base + artifact.Request{Op: artifact.OpArtifact, Module: p.mv, Kind: k}.Path()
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
