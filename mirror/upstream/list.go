package upstream

import (
	"cmp"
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

		src, err := newPublicSource(withScheme(raw), c, l.network)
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

// Open returns a version whose files come from the list's entries. With "direct", each attempt
// resolves the version anew, because the checksum database fixes a public module's content.
func (l *List) Open(m module.Version) artifact.Revision { return listRevision{list: l, module: m} }

// listRevision is a version at the entries of a list.
type listRevision struct {
	list   *List
	module module.Version
	files  *git.Files // nil unless the list is a private git source
}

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
func (r listRevision) Fetch(ctx context.Context, k artifact.Kind, resume *artifact.Resume,
	accept artifact.AcceptFunc) error {
	l, m := r.list, r.module
	path, err := escape(m.Path, m.Version, "."+k.String())
	if err != nil {
		return err
	}

	q := request{kind: k.String(), path: path, limit: k.Limit(), rejectHTML: k == artifact.Info, module: m}
	q.resume, q.files = resume, r.files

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

// Ask requests a list, @latest or a query from the entries in order, and parses the first response.
// After "not found" from git, the reply has the time of that result.
func (l *List) Ask(ctx context.Context, q artifact.Question) (artifact.Reply, error) {
	req, err := requestFor(q)
	if err != nil {
		return artifact.Reply{}, err
	}

	var header http.Header
	var asOf time.Time
	req.header, req.asOf = &header, &asOf

	body, err := l.read(ctx, req)
	if q.Op == artifact.OpQuery && isRejection(err) {
		err = artifact.MayHaveMoved(err)
	}
	if err != nil {
		return artifact.Reply{AsOf: asOf}, err
	}

	reply, err := artifact.ParseReply(q, body, cmp.Or(asOf, time.Now()))
	if err != nil {
		return artifact.Reply{}, err
	}

	// Another mirror has an outage. Its answer must expire at once, or new versions would stay
	// hidden here afterwards.
	if header.Get(artifact.StaleHeader) == "true" {
		reply.Staleness = artifact.Relayed
	}
	return reply, nil
}

// requestFor returns the request that asks q. An invalid module path or query is reported as
// [fs.ErrNotExist].
func requestFor(q artifact.Question) (request, error) {
	req := request{limit: artifact.MaxInfo, rejectHTML: true, module: module.Version{Path: q.Module.Path}}

	var file string
	switch {
	case q.Op == artifact.OpQuery && q.Module.Version == "latest": // unlike OpLatest, it asks for no tag
		req.kind, file = "query", "/@latest"
	case q.Op == artifact.OpList:
		req.kind, req.limit, req.forGo, file = "list", maxList, q.ForGo, "/@v/list"
	case q.Op == artifact.OpLatest:
		req.kind, file = "latest", "/@latest"
	default:
		query, err := module.EscapeVersion(q.Module.Version)
		if err != nil {
			return request{}, fmt.Errorf("%w: %w", err, fs.ErrNotExist)
		}
		req.kind, file = "query", "/@v/"+query+".info"
	}

	path, err := module.EscapePath(q.Module.Path)
	if err != nil {
		return request{}, fmt.Errorf("%w: %w", err, fs.ErrNotExist)
	}
	req.path = "/" + path + file
	return req, nil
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

// read returns the body of a small file.
func (l *List) read(ctx context.Context, q request) (b []byte, err error) {
	const verified = false
	err = l.tryEntries(ctx, q, verified, func(_ *Entry, body io.Reader, _ int64) (err error) {
		b, err = fairshare.ReadAll(ctx, body)
		return err
	})
	return b, err
}

// String returns the entry's URL without credentials.
func (e *Entry) String() string { return e.src.String() }

// Below returns the Endpoint for a path on the proxy, such as "/sumdb/sum.golang.org".
func (e *Entry) Below(prefix string) *Endpoint {
	return &Endpoint{src: e.src, prefix: strings.TrimSuffix(prefix, "/"), metrics: e.metrics}
}
