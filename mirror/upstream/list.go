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
	"modmirror/mirror/base/retry"
	"modmirror/mirror/upstream/git"
)

// List is a GOPROXY list. It is safe for concurrent use.
type List struct {
	entries []*Entry
	off     bool // whether the list ends with "off"
	log     *slog.Logger
	metrics *metrics
	network *network
	clones  *git.Clones // the git clones used for "direct"; nil if the list does not use it
	// hosts tracks which git hosts this node can connect to. It is nil unless "direct" follows a
	// proxy in the list.
	hosts *checkedHosts

	// onMalware is called when an upstream reports malware; see [List.HeedMalware]. If it is nil,
	// such a response is treated like any other 403.
	onMalware func(artifact.Block)
	// explain adds advice for the operator to authentication errors. It is only set for sources of
	// private modules.
	explain func(error) error
}

// Entry is one proxy of a list, or "direct".
type Entry struct {
	src    *watched
	direct bool
	// fallback is true if the entry is followed by "|", so that the next entry is tried after any
	// error and not just after "not found".
	fallback bool
	metrics  *metrics
}

// Parse parses a list with the syntax and meaning of GOPROXY. Its errors contain no URL, because a
// URL may have a password.
func Parse(goproxy string, c Config) (*List, error) {
	c = c.withDefaults()
	l := &List{log: c.Log, metrics: newMetrics(c.Metrics), network: newNetwork(c, nil)}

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
		e.src = &watched{source: src}
		l.entries = append(l.entries, e)
	}

	switch alone := len(l.entries) == 0; {
	case direct && c.Direct:
		if err := l.addDirect(c); err != nil && alone {
			return nil, fmt.Errorf(`"direct": %w`, err)
		} else if err != nil {
			// The list also has proxies, so continue without "direct".
			c.Log.Warn(`"direct" in the upstream list is skipped`, "upstream", l.String(), "err", err)
		}
	case direct && alone:
		return nil, errors.New(`the upstream list has nothing in front of "direct": ` +
			`set --upstream to a module proxy, or to "direct" to fetch from git repositories`)
	case direct:
		c.Log.Info(`"direct" in the upstream list is skipped: it counts only in --upstream`, "upstream", l.String())
	case alone && !l.off:
		return nil, errors.New("the upstream list is empty: " +
			"name a module proxy as in GOPROXY, such as https://proxy.example.com, or run offline")
	}

	var set metric.Set
	set.GaugeFunc("modmirror_upstream_silent",
		"1 while this node gets no answer from its upstream, so that other nodes fetch in its place if they can.",
		func() float64 { return metric.Bool(l.Silent() != nil) })
	metric.Share(c.Metrics, &set)
	return l, nil
}

// withScheme adds the https:// that a bare host lacks, as the go command does.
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
	if l.hosts != nil {
		l.hosts.close()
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
//   - with [artifact.ErrRefused] or [artifact.ErrMalformed], the entry has wrong bytes. The next one
//     is asked, even after ",". If none has the right bytes, Fetch returns that error;
//   - with any other error, Fetch returns it at once.
func (l *List) Fetch(ctx context.Context, m module.Version, k artifact.Kind,
	accept func(body io.Reader, size int64, source string) error) error {
	path, err := escape(m.Path, m.Version, "."+k.String())
	if err != nil {
		return err
	}

	q := request{kind: k.String(), path: path, limit: k.Limit(), text: k == artifact.Info, module: m}
	return l.walk(ctx, q, true, func(e *Entry, body io.Reader, size int64) error {
		return accept(body, size, e.String())
	})
}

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
	return l.read(ctx, "query", path, "/@v/"+v+".info", artifact.MaxInfo)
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

	q := request{kind: kind, path: "/" + p + file, limit: limit, text: true, module: module.Version{Path: path}}
	err = l.walk(ctx, q, false, func(_ *Entry, body io.Reader, _ int64) (err error) {
		b, err = fairshare.ReadAll(ctx, body)
		return err
	})
	return b, err
}

// These constants rank errors from least to most significant. If several upstreams fail,
// [List.walk] returns the error with the highest rank. Among equal ranks it prefers the last error,
// as the go command does. For bad content and [artifact.SearchFailed] errors, it prefers the first.
const (
	absent  = iota // the upstream does not have the file
	failed         // the upstream failed or denied the request
	invalid        // the answer is malformed
	refused        // the content failed the caller's verification
)

// walk tries the entries in order and passes the response body to the callback. If verified is
// true, the callback validates the content, and bad content falls through to the next entry even
// after ",". That is safe because the next entry's content is validated too.
func (l *List) walk(ctx context.Context, q request, verified bool,
	use func(e *Entry, body io.Reader, size int64) error) (err error) {
	if l.explain != nil {
		defer func() { err = l.explain(err) }()
	}

	var best error // the error with the highest rank so far
	bestRank := absent
	var all []error
	defer func() {
		if err == best && bestRank == failed {
			err = retry.Either(err, all...)
		}
	}()

	for i, e := range l.entries {
		left := len(l.entries) - i
		if !e.direct && l.hosts != nil && !l.hosts.reached.Load() {
			// "direct" has never reached a host and may be behind a firewall. Do not reserve time
			// for it at the expense of a slow proxy.
			left--
		}
		q.lastResort = !e.fallback || left == 1
		if !q.lastResort {
			q.share = min(shareOf(ctx, left), q.maxHeaderWait())
			q.until = time.Now().Add(q.share)
		}
		q.notFoundBefore = best != nil && bestRank == absent

		err := ask(ctx, e.src, l.metrics, q, func(body io.Reader, size int64) error { return use(e, body, size) })
		if err == nil {
			return nil
		}
		if errors.Is(err, errSkipped) {
			return best
		}
		if block, ok := blockOf(q.module, err); ok && l.onMalware != nil {
			l.onMalware(block)
			return err
		}

		rank, callerErr := rankOf(err)
		if callerErr != nil {
			return callerErr
		}
		all = append(all, err)
		if rank >= invalid {
			l.log.Warn("upstream answered wrongly", "upstream", e.String(), "kind", q.kind, "err", unwrapUse(err))
		}

		winsTie := rank == bestRank && rank <= failed
		if best == nil || rank > bestRank || winsTie && !artifact.SearchFailed(best) {
			best, bestRank = unwrapUse(err), rank
		}

		goOn := rank == absent || e.fallback || rank >= invalid && verified
		if !goOn || ctx.Err() != nil {
			return best
		}
	}

	if best == nil {
		return errOff // the list is only "off"
	}
	return best
}

// maxHeaderWait returns how long to wait for response headers when there is another entry to fall
// back to. Version lists arrive quickly unless the path is not a module. Artifacts can take much
// longer, because the upstream may have to fetch them first.
func (q request) maxHeaderWait() time.Duration {
	if q.kind == "list" || q.kind == "latest" {
		return 10 * time.Second
	}
	return time.Hour
}

// shareOf divides the remaining time of ctx among entries. It returns 0 if ctx has no deadline.
func shareOf(ctx context.Context, entries int) time.Duration {
	if end, ok := ctx.Deadline(); ok {
		return time.Until(end) / time.Duration(entries)
	}
	return 0
}

// rankOf rates the significance of an upstream's error, so that walk can choose which one to
// report. If the error is the caller's own and not the upstream's fault, it is returned as
// callerErr instead.
func rankOf(err error) (rank int, callerErr error) {
	u, isUse := errors.AsType[*useError](err)
	e, isSource := errors.AsType[*Error](err)
	gotBody := isUse || isSource && e.Status == http.StatusOK

	switch {
	case errors.Is(err, artifact.ErrRefused):
		return refused, nil
	case errors.Is(err, artifact.ErrMalformed) && gotBody:
		return invalid, nil
	case isUse && errors.Is(u.error, fs.ErrNotExist):
		// The callback could not find a local file or directory. That must not be reported as a
		// missing module.
		return 0, fmt.Errorf("%v: %w", u.error, artifact.ErrUnavailable)
	case isUse:
		return 0, u.error
	case errors.Is(err, fs.ErrNotExist):
		return absent, nil
	}
	return failed, nil
}

func unwrapUse(err error) error {
	if u, ok := errors.AsType[*useError](err); ok {
		return u.error
	}
	return err
}

// String returns the entry's URL without credentials.
func (e *Entry) String() string { return e.src.String() }

// Below returns the Endpoint for a path on the proxy, such as "/sumdb/sum.golang.org".
func (e *Entry) Below(prefix string) *Endpoint {
	return &Endpoint{src: e.src, prefix: strings.TrimSuffix(prefix, "/"), metrics: e.metrics}
}
