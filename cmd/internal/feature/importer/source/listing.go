package source

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/url"
	"regexp"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// listing returns one page of a proxy's contents, and the token of the next page. After the last
// page, that token is empty. The GOPROXY protocol cannot list modules, so there is one
// implementation for each proxy product.
type listing func(ctx context.Context, token string) (page []Version, next string, err error)

// firstPage is the token that requests the first page of a listing.
const firstPage = ""

// maxPageBytes is the maximum size in bytes of one page of a proxy's module listing.
const maxPageBytes = 32 << 20

var (
	nexusURL     = regexp.MustCompile(`^(.*)/repository/([^/]+)$`)
	errNoListing = fmt.Errorf("the response is not a listing: %w", artifact.ErrMalformed)
)

// findListing determines how to list the proxy's modules, and tests that by requesting the first
// page. If the proxy offers no listing, the import falls back to the versions in the go.sum files.
// An outage is returned as an error instead, because that fallback would silently import fewer
// versions.
func (p *proxy) findListing(ctx context.Context) error {
	if nexusURL.MatchString(p.baseURL) {
		p.layout = "a Nexus repository"
		p.listPage = p.nexusPage
	} else {
		p.layout = "an Athens server"
		p.listPage = p.athensPage
	}

	page, next, err := p.listPage(ctx, firstPage)
	if err == nil && len(page) == 0 && next == "" {
		err = errors.New("the listing is empty")
	}
	if err == nil || errors.Is(err, ErrLogin) || errors.Is(err, artifact.ErrUnavailable) {
		return err
	}

	if len(p.config.Wanted.Versions) == 0 {
		return fmt.Errorf("%s does not list its modules; name them with --go-sum (%v)", p.baseURL, err)
	}
	p.layout = "a module proxy without a listing, read using the go.sum files"
	p.listPage = nil
	return nil
}

func (p *proxy) Versions(ctx context.Context) iter.Seq2[Version, error] {
	if p.listPage == nil {
		return p.wantedVersions(ctx)
	}

	return func(yield func(Version, error) bool) {
		token := firstPage
		for {
			page, next, err := p.listPage(ctx, token)
			if err == nil && next != "" && next == token {
				err = errors.New("it repeats a page")
			}
			if err != nil {
				yield(Version{}, fmt.Errorf("list %s: %w", p.baseURL, err))
				return
			}

			for _, v := range page {
				if !yield(v, nil) {
					return
				}
			}
			if next == "" {
				return
			}
			token = next
		}
	}
}

func (p *proxy) getPage(ctx context.Context, url string) (b []byte, err error) {
	err = p.get(ctx, url, smallTimeout, func(r io.Reader) (err error) {
		b, err = io.ReadAll(io.LimitReader(r, maxPageBytes))
		return err
	})
	return b, err
}

func (p *proxy) getJSON(ctx context.Context, url string, v any) error {
	b, err := p.getPage(ctx, url)
	if err == nil && json.Unmarshal(b, v) != nil {
		return errNoListing
	}
	return err
}

func (p *proxy) athensPage(ctx context.Context, token string) (page []Version, next string, err error) {
	var answer struct {
		Modules []struct{ Module, Version string }
		Next    string
	}
	err = p.getJSON(ctx, p.baseURL+"/catalog?pagesize=1000&token="+url.QueryEscape(token), &answer)
	// Pagination is broken in Athens with disk storage, whose page tokens have the form
	// MODULE|VERSION. Later pages omit all versions up to VERSION, even for other modules. Work
	// around this by requesting everything in a single page.
	if err == nil && token == firstPage && strings.Contains(answer.Next, "|") {
		answer.Next = ""
		err = p.getJSON(ctx, p.baseURL+"/catalog?pagesize=1000000", &answer)
	}

	for _, m := range answer.Modules {
		page = append(page, p.version(module.Version{Path: unescape(m.Module), Version: unescape(m.Version)}))
	}
	return page, answer.Next, err
}

// nexusPage returns one page of the versions in a Nexus repository. It lists only versions that
// have a zip. A version's files may be spread over several pages, so one page cannot show that a
// version has only a go.mod file.
func (p *proxy) nexusPage(ctx context.Context, token string) (page []Version, next string, err error) {
	var answer struct {
		Items             []struct{ Path string }
		ContinuationToken string
	}
	assets := nexusURL.ReplaceAllString(p.baseURL, "$1/service/rest/v1/assets?repository=$2")
	if token != firstPage {
		assets += "&continuationToken=" + url.QueryEscape(token)
	}

	err = p.getJSON(ctx, assets, &answer)
	for _, item := range answer.Items {
		path, file, _ := strings.Cut(unescape(strings.TrimPrefix(item.Path, "/")), "/@v/")
		if version, ext, ok := cutFileName(file); ok && ext == ".zip" {
			page = append(page, p.version(module.Version{Path: path, Version: version}))
		}
	}
	return page, answer.ContinuationToken, err
}

// wantedVersions yields the versions listed in ProxyConfig.Wanted. For a private module it also
// yields every other version that the proxy has, because older commits of the user's projects may
// depend on them.
func (p *proxy) wantedVersions(ctx context.Context) iter.Seq2[Version, error] {
	return func(yield func(Version, error) bool) {
		var path string  // the module of the previous version
		var private bool // whether that module is private
		for _, mv := range p.config.Wanted.Sorted() {
			var versions []Version
			if mv.Path != path {
				var err error
				if private, err = p.config.IsPrivate(ctx, mv); err != nil {
					yield(Version{}, err)
					return
				}
				path = mv.Path
				if private {
					versions = p.otherVersions(ctx, path)
				}
			}

			listed := p.version(mv)
			listed.Zip = private || p.config.Wanted.Versions[mv].Zip
			for _, v := range append(versions, listed) {
				if !yield(v, nil) {
					return
				}
			}
		}
	}
}

// otherVersions asks the proxy for a module's versions, and returns the ones that are not in
// ProxyConfig.Wanted.
func (p *proxy) otherVersions(ctx context.Context, path string) (versions []Version) {
	b, err := p.getPage(ctx, p.baseURL+artifact.Request{Op: artifact.OpList, Module: module.Version{Path: path}}.Path())
	if err != nil && !artifact.IsAbsent(err) {
		return []Version{{Module: module.Version{Path: path}, Err: err}}
	}

	for _, version := range artifact.ParseList(b, path) {
		if mv := (module.Version{Path: path, Version: version}); p.config.Wanted.Versions[mv] == nil {
			versions = append(versions, p.version(mv))
		}
	}
	return versions
}
