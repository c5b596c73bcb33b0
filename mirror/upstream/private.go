package upstream

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/upstream/git"
)

// Private fetches the private modules that match one configured pattern, either from a module proxy
// or from git repositories. With git, it can also consult a proxy from which the modules are being
// migrated (see oldproxy.go).
type Private struct {
	*List // a list with this source as its only entry

	match       string // the module path pattern
	description string // how error messages refer to this source
	spec        string // the serialized settings, used to detect configuration changes
	file        string // the file with the credential; "" if there is none

	git    *git.Source // nil for a module proxy
	clones *git.Clones // shared by all entries; nil for a module proxy
	old    *Private    // the proxy added by AddOldProxy, or nil

	reportedProbes *rate.Limiter // limits [Router.Probe] for a git host

	registry prometheus.Registerer // nil if metrics are disabled
	// gauge exports whether the source is unresponsive. It is registered only while a Router uses
	// the source.
	gauge *metric.Set
}

// Credential returns the name of the credential file, or "" if there is none.
func (p *Private) Credential() string { return p.file }

// Place returns the URL that a module is fetched from: its git repository, or the module proxy. The
// URL contains no secrets.
func (p *Private) Place(ctx context.Context, modulePath string) (string, error) {
	if p.git == nil {
		return p.String(), nil
	}
	return p.git.Place(ctx, modulePath)
}

// Pushed invalidates cached data after a push; see [git.Source.Pushed]. It does nothing for a
// module proxy.
func (p *Private) Pushed(root string) {
	if p.git != nil {
		p.git.Pushed(root)
	}
}

// Close closes the idle connections, and stops the git fetches of all private entries.
func (p *Private) Close() {
	p.Discard()
	if p.clones != nil {
		p.clones.Close()
	}
}

// Discard releases p's idle connections and caches. Requests in flight can still finish.
func (p *Private) Discard() {
	p.List.Close()
	if p.git != nil {
		p.git.Close()
	}
	if p.old != nil {
		p.old.Discard()
	}
}

// OpenPrivate returns a source that fetches private modules matching a pattern from the module
// proxy at rawURL. The URL may use https or file, or http for a loopback or private address. The
// credential is sent only to that scheme, host and port, and only over https or to a loopback
// address.
func OpenPrivate(match, rawURL string, login credential.Files, c Config) (*Private, error) {
	c = c.withDefaults()
	c.Log = c.Log.With("private", match)
	c.Brake = nil // private modules are never prefetched
	p := &Private{match: match, file: login.Name(), spec: fmt.Sprintf("%q", []any{match, rawURL, login})}

	src, n, err := newPrivateSource(rawURL, p.file != "", c)
	if err != nil {
		return nil, err
	}
	switch s := src.(type) {
	case *httpSource:
		s.private = true
	case *dirSource:
		s.needsFiles = true
	}

	if p.file != "" {
		file, err := credential.Open(login, withScheme(rawURL), c.Log)
		if err != nil {
			return nil, err
		}
		src.(*httpSource).login = file.Login
	}

	p.open(src, c, n)
	return p, nil
}

// CheckPrivate returns an error if [OpenPrivate] would refuse rawURL. It reads no file.
func CheckPrivate(rawURL string, login credential.Files) error {
	_, _, err := newPrivateSource(rawURL, login.Name() != "", Config{}.withDefaults())
	return err
}

func newPrivateSource(rawURL string, hasLogin bool, c Config) (source, *network, error) {
	u, err := url.Parse(withScheme(rawURL))
	if err != nil {
		return nil, nil, errors.New("the upstream is not a URL")
	}

	var control egress.DialCheck
	switch {
	case u.User != nil:
		return nil, nil, errors.New("the upstream has a user or password in its URL: write them as user and password-file")
	case hasLogin && u.Scheme == "file":
		return nil, nil, errors.New("the upstream is a directory, which takes no credential: leave that out")
	case hasLogin && u.Scheme == "http" && !isLoopbackHost(u.Hostname()):
		return nil, nil, fmt.Errorf("the credential would go to http://%s unencrypted: use https", u.Host)
	case u.Scheme == "http":
		if err := refusePublicHost(u.Hostname()); err != nil {
			return nil, nil, err
		}
		control = refusePublic
	}

	n := newNetwork(c, control)
	src, err := newSource(u.String(), c, n)
	if err != nil {
		return nil, nil, fmt.Errorf("the upstream %w", err)
	}
	return src, n, nil
}

// open initializes p to fetch from src.
func (p *Private) open(src source, c Config, n *network) {
	m := newMetrics(c.Metrics)
	entry := &Entry{src: &monitoredSource{source: src, access: &access{private: true}}, metrics: m}
	p.List = &List{entries: []*Entry{entry}, log: c.Log, metrics: m, network: n, explain: p.explainRefusal}
	p.description = "the entry " + p.match
	p.registry = c.Metrics

	p.gauge = &metric.Set{Labels: prometheus.Labels{"match": p.match}}
	p.gauge.GaugeFunc("modmirror_private_upstream_silent",
		"1 while this node gets no response from the upstream of a private entry, by its pattern.",
		func() float64 { return metric.Bool(p.Health("", 0).Err() != nil) })
}

func (p *Private) register() { metric.Share(p.registry, p.gauge) }

func (p *Private) unregister() {
	if p.registry != nil {
		p.registry.Unregister(p.gauge)
	}
}

// explainRefusal rewrites an authentication error so that it points the operator to the
// configuration entry and the credential file. It omits a module proxy's message, which may quote
// part of the credential. Package git has removed such parts.
func (p *Private) explainRefusal(err error) error {
	e, ok := errors.AsType[*Error](err)
	if !ok || !e.refusesLogin() {
		return err
	}

	answer := fmt.Sprintf("%d %s", e.Status, http.StatusText(e.Status))
	hasReason := p.git != nil && e.Reason != ""
	if hasReason {
		answer += ": " + e.Reason
	}
	if e.Status == http.StatusForbidden && egress.IsProxied(p.String()) {
		answer += ", unless that is a block page of the HTTP proxy"
	}

	source, _, _ := names.CutPlaceholder(p.String())
	text := fmt.Sprintf("%s refuses the credential of %s (%s): ", source, p.description, answer)
	switch {
	case p.file == "":
		text = fmt.Sprintf("%s requires a credential (%s), and %s has none: add token-file, or user and password-file",
			source, answer, p.description)
	case p.entries[0].src.access.rejectsCredential(e):
		if hasReason {
			text += "correct that at the host, or "
		}
		text += "write a new one into " + p.file
	default:
		text += "check that the one in " + p.file + " is valid and may read this module"
	}

	if hasReason {
		return artifact.WithText(artifact.SourceRefusal(e.Reason), text)
	}
	return artifact.WithText(artifact.ErrPolicy, text)
}
