package upstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/http"
	pathpkg "path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/upstream/git"
)

// List is a GOPROXY list. It is safe for concurrent use.
type List struct {
	entries []*Entry
	off     bool // whether the list ends with "off"
	log     *slog.Logger
	metrics *metrics
	network *network
	clones  *git.Clones   // the git clones used for "direct"; nil if the list does not use it
	direct  *directSource // nil if the list does not use "direct"

	catalog  Catalog       // may be nil; see [List.UseCatalog]
	retryFor time.Duration // see [Config.RetryFor]

	// onMalware is called when an upstream reports malware; see [List.HeedMalware]. If it is nil,
	// such a response is treated like any other 403.
	onMalware func(artifact.Block)
	// explain adds advice for the operator to authentication errors. It is only set for sources of
	// private modules.
	explain func(error) error
}

// Entry is one proxy of a list, or "direct".
type Entry struct {
	src    *monitoredSource
	direct bool
	// fallback is true if the entry is followed by "|", so that the next entry is tried after any
	// error and not just after "not found".
	fallback bool
	metrics  *metrics
}

// Parse parses a list with the syntax and meaning of GOPROXY. Its errors contain no URL, because a
// URL may contain a password.
func Parse(goproxy string, c Config) (*List, error) {
	c = c.withDefaults()
	l := &List{log: c.Log, metrics: newMetrics(c.Metrics), network: newNetwork(c, nil), retryFor: c.RetryFor}

	direct := false
	for i, rest := 1, goproxy; rest != "" && !direct && !l.off; i++ {
		var raw string
		e := &Entry{metrics: l.metrics}
		if at := strings.IndexAny(rest, ",|"); at >= 0 {
			e.fallback = rest[at] == '|'
			raw, rest = rest[:at], rest[at+1:]
		} else {
			raw, rest = rest, ""
		}

		raw = strings.TrimSpace(raw)
		switch raw {
		case "":
			continue
		case "off":
			l.off = true
			continue
		case "direct":
			direct = true
			continue
		}

		src, err := newSource(withScheme(raw), c, l.network)
		if err != nil {
			return nil, fmt.Errorf("entry %d of the upstream list %w", i, err)
		}
		e.src = &monitoredSource{source: src, access: new(access)}
		l.entries = append(l.entries, e)
	}

	noProxies := len(l.entries) == 0
	switch {
	case direct && c.Direct:
		if err := l.addDirect(c); err != nil {
			if noProxies {
				return nil, fmt.Errorf(`"direct": %w`, err)
			}
			// The list also has proxies, so continue without "direct".
			c.Log.Warn(`"direct" in the upstream list is skipped`, "upstream", l.String(), "err", err)
		}
	case direct && noProxies:
		return nil, errors.New(`the upstream list has nothing in front of "direct": ` +
			`set --upstream to a module proxy, or to "direct" to fetch from git repositories`)
	case direct:
		c.Log.Info(`"direct" in the upstream list is skipped: it works only in --upstream`, "upstream", l.String())
	case noProxies && !l.off:
		return nil, errors.New("the upstream list is empty: " +
			"name a module proxy as in GOPROXY, such as https://proxy.example.com, or run offline")
	}

	var set metric.Set
	set.GaugeFunc("modmirror_upstream_silent",
		"1 while this node gets no response from its upstream, so that other nodes fetch in its place if they can.",
		func() float64 { return metric.Bool(l.Health("", 0).Err() != nil) })
	metric.Share(c.Metrics, &set)
	return l, nil
}

// withScheme prepends "https://" to a proxy address without a scheme, as the go command does.
func withScheme(raw string) string {
	isPath := filepath.IsAbs(raw) || pathpkg.IsAbs(raw)
	if strings.ContainsAny(raw, ".:/") && !strings.Contains(raw, ":/") && !isPath {
		return "https://" + raw
	}
	return raw
}

// Close closes the idle connections, and stops all fetches from git repositories.
func (l *List) Close() {
	if l.clones != nil {
		l.clones.Close()
	}
	for _, e := range l.entries {
		e.src.close()
	}
	l.network.close()
}

// String returns the list without credentials.
func (l *List) String() string {
	var b strings.Builder
	for i, e := range l.entries {
		b.WriteString(e.String())
		if i+1 < len(l.entries) || l.off {
			separator := ","
			if e.fallback {
				separator = "|"
			}
			b.WriteString(separator)
		}
	}

	if l.off {
		b.WriteString("off")
	}
	return b.String()
}

// Entries returns the proxies, in order.
func (l *List) Entries() []*Entry { return slices.Clone(l.entries) }

// Fetch downloads an artifact and passes it to the accept callback. It tries the entries in order
// until the callback succeeds.
//
// accept reads and checks the body. size is the declared size, or -1. source is the entry's URL
// without credentials. If accept fails:
//   - after a failed read of the body, the entry counts as unavailable;
//   - with [artifact.ErrVerification] or [artifact.ErrMalformed], the content is invalid. The next entry
//     is tried, even after ",". If none has valid content, Fetch returns that error;
//   - with any other error, Fetch returns it at once.
//
// If resume is not nil, Fetch requests only the bytes that the caller lacks, and continues a broken
// download for as long as it makes progress. size is still that of the whole file.
func (l *List) Fetch(ctx context.Context, m module.Version, k artifact.Kind, resume *artifact.Resume,
	accept func(body io.Reader, size int64, source string) error) error {
	path, err := escape(m.Path, m.Version, "."+k.String())
	if err != nil {
		return err
	}

	q := request{kind: k.String(), path: path, limit: k.Limit(), rejectHTML: k == artifact.Info, module: m}
	q.resume = resume

	attempt := func(ctx context.Context, q request) error {
		const verified = true // accept checks the content
		return l.tryEntries(ctx, q, verified, func(e *Entry, body io.Reader, size int64) error {
			return accept(body, size, e.String())
		})
	}
	return l.resume(ctx, q, attempt)
}

// IsDirect reports whether all modules come from their git hosts. A nil List returns false.
func (l *List) IsDirect() bool { return l != nil && len(l.entries) > 0 && l.entries[0].direct }

// Versions returns the body of path's /@v/list.
func (l *List) Versions(ctx context.Context, path string) ([]byte, error) {
	return l.read(ctx, "list", path, "/@v/list", maxList)
}

// Latest returns the body of path's /@latest.
func (l *List) Latest(ctx context.Context, path string) ([]byte, error) {
	return l.read(ctx, "latest", path, "/@latest", artifact.MaxInfo)
}

// Query resolves a branch, tag, commit or version prefix and returns the resulting .info file.
func (l *List) Query(ctx context.Context, path, query string) ([]byte, error) {
	v, err := module.EscapeVersion(query)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", err, fs.ErrNotExist)
	}

	b, err := l.read(ctx, "query", path, "/@v/"+v+".info", artifact.MaxInfo)
	if isRejection(err) {
		err = artifact.MayHaveMoved(err)
	}
	return b, err
}

// escape returns the URL path for one of a version's files. An invalid module path or version is
// reported as [fs.ErrNotExist].
func escape(path, version, ext string) (string, error) {
	p, err := module.EscapePath(path)
	if err != nil {
		return "", fmt.Errorf("%w: %w", err, fs.ErrNotExist)
	}
	v, err := module.EscapeVersion(version)
	if err != nil {
		return "", fmt.Errorf("%w: %w", err, fs.ErrNotExist)
	}
	return "/" + p + "/@v/" + v + ext, nil
}

// read returns the body of a small file below a module path.
func (l *List) read(ctx context.Context, kind, path, file string, limit int64) (b []byte, err error) {
	p, err := module.EscapePath(path)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", err, fs.ErrNotExist)
	}

	q := request{kind: kind, path: "/" + p + file, limit: limit, rejectHTML: true, module: module.Version{Path: path}}
	q.header = new(http.Header)
	const verified = false
	err = l.tryEntries(ctx, q, verified, func(_ *Entry, body io.Reader, _ int64) (err error) {
		b, err = fairshare.ReadAll(ctx, body)
		return err
	})

	// Another mirror has an outage. Its answer must expire at once, or new versions would stay
	// hidden here afterwards.
	if q.header.Get(artifact.StaleHeader) == "true" {
		artifact.NoteStaleness(ctx, artifact.Relayed)
	}
	return b, err
}

// String returns the entry's URL without credentials.
func (e *Entry) String() string { return e.src.String() }

// Below returns the Endpoint for a path on the proxy, such as "/sumdb/sum.golang.org".
func (e *Entry) Below(prefix string) *Endpoint {
	return &Endpoint{src: e.src, prefix: strings.TrimSuffix(prefix, "/"), metrics: e.metrics}
}
