package upstream

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
)

// This file detects when an upstream refuses all requests. Refusals of individual modules are
// normal, for example for legal reasons or because of a company's web filter. But if a password
// expires or a firewall rule changes, everything is refused and the operator must act. To
// distinguish the two cases, the node repeats a request that succeeded earlier.

const (
	// refusingAfter is how many unrelated modules an upstream must refuse before it is assumed to
	// refuse everything. It applies only if no request has succeeded yet. Otherwise the node tests
	// the upstream by repeating a successful request.
	refusingAfter = 3

	refusalCheckEvery = 5 * time.Second
)

// refusals tracks whether an upstream refuses all requests.
type refusals struct {
	refusalMu   sync.Mutex // guards the fields below
	lastServed  *request   // the last request that succeeded; nil if there was none
	lastRefused request    // the last request that was refused
	// modules lists up to refusingAfter unrelated modules that the upstream has refused since the
	// last success or 404.
	modules []string
	// status is the HTTP status of the last refusal.
	status int
	// confirmed is true if the upstream now refuses a request that succeeded earlier. It is then
	// assumed to refuse all requests.
	confirmed bool
	// checkedAt is when the last test request was issued. It limits how often they are sent.
	checkedAt time.Time
}

// refusalStatus returns the HTTP status of err if the upstream or an HTTP proxy denied this node
// access. Otherwise it returns 0.
func refusalStatus(err error) int {
	if proxyErr := egress.Of(err); proxyErr != nil && egress.IsRefusal(proxyErr) {
		return proxyErr.Status
	}

	e, ok := errors.AsType[*Error](err)
	if !ok || e.malware {
		return 0
	}
	if e.refusesLogin() || e.Status == http.StatusProxyAuthRequired {
		return e.Status
	}
	return 0
}

// noteRefusal records the result of a request for a module, whether or not it was refused.
func (r *refusals) noteRefusal(q request, err error) {
	if q.module.Path == "" {
		return
	}

	r.refusalMu.Lock()
	defer r.refusalMu.Unlock()

	status := refusalStatus(err)
	switch {
	case err == nil:
		r.lastServed = &q
		r.modules, r.confirmed = nil, false
	case status != 0:
		r.lastRefused, r.status = q, status

		// To resolve one package, the go command tries every prefix of its path. Count those as a
		// single module.
		isRelated := func(path string) bool {
			return strings.HasPrefix(path+"/", q.module.Path+"/") || strings.HasPrefix(q.module.Path, path+"/")
		}
		if len(r.modules) < refusingAfter && !slices.ContainsFunc(r.modules, isRelated) {
			r.modules = append(r.modules, q.module.Path)
		}
	case artifact.IsDefinitelyAbsent(err) && !r.confirmed: // a 404 shows that not everything is refused
		r.modules = nil
	}
}

// refusing returns the HTTP status of the last refusal if the upstream appears to refuse all
// requests. Otherwise it returns 0.
func (r *refusals) refusing() int {
	r.refusalMu.Lock()
	defer r.refusalMu.Unlock()
	if r.confirmed || r.lastServed == nil && len(r.modules) == refusingAfter {
		return r.status
	}
	return 0
}

// nextCheck returns a test request that shows whether the upstream refuses all requests or only
// some modules. If possible, it repeats one that succeeded earlier. If due is false, no test is
// needed yet. Otherwise nextCheck records the time, and the next test is not due for
// refusalCheckEvery.
func (r *refusals) nextCheck() (q request, due bool) {
	r.refusalMu.Lock()
	defer r.refusalMu.Unlock()

	suspect := r.lastServed != nil && len(r.modules) > 0 || len(r.modules) == refusingAfter
	if !suspect || time.Since(r.checkedAt) < refusalCheckEvery {
		return q, false
	}

	r.checkedAt = time.Now()
	q = r.lastRefused
	if r.lastServed != nil {
		q = *r.lastServed
	}
	return request{kind: "recheck", path: q.path}, true
}

// noteCheck records the result of a request returned by nextCheck.
func (r *refusals) noteCheck(err error) {
	r.refusalMu.Lock()
	defer r.refusalMu.Unlock()

	status := refusalStatus(err)
	switch {
	case status != 0:
		r.status = status
		r.confirmed = r.lastServed != nil && len(r.modules) > 0
	case err == nil, artifact.IsDefinitelyAbsent(err):
		r.modules, r.confirmed = nil, false
	}
}

// checkRefusals sends a test request to each public proxy that recently refused a request, to find
// out whether it refuses all of them. It skips private sources and an edge's centre, whose refusals
// are reported separately.
func (l *List) checkRefusals(ctx context.Context) {
	for _, e := range l.entries {
		if s, ok := e.src.source.(*httpSource); !ok || s.private {
			continue
		}
		q, due := e.src.nextCheck()
		if !due {
			continue
		}

		before := e.src.refusing()
		resp, err := e.src.open(ctx, q)
		if err == nil {
			resp.body.Close()
		}
		e.src.noteCheck(err)

		if before == 0 && e.src.refusing() != 0 {
			l.log.Warn("the upstream refuses files that it served before", "upstream", e.String(), "err", err)
		}
	}
}

// Refusing returns an error if a proxy in the list refuses all requests from this node. The message
// suggests a fix, and reveals no module paths or addresses. [List.Watch] must be running. A nil
// List returns nil.
func (l *List) Refusing() error {
	if l == nil {
		return nil
	}

	for i, e := range l.entries {
		status := e.src.refusing()
		if s, ok := e.src.source.(*httpSource); !ok || s.private || status == 0 {
			continue
		}

		name := "the upstream"
		if len(l.entries) > 1 {
			name = fmt.Sprintf("entry %d of the upstream list", i+1)
		}
		if proxyErr, _ := e.src.blockage.last(); proxyErr != nil {
			return fmt.Errorf("%s is blocked: %w", name, withoutAddresses(proxyErr))
		}

		remedy := "check the credentials in --upstream, and the rules of proxies and firewalls on the way"
		if status == http.StatusProxyAuthRequired {
			remedy = "check the credentials in HTTPS_PROXY or HTTP_PROXY"
		}
		return fmt.Errorf("%s responds to every request with %d %s; %s", name, status, http.StatusText(status), remedy)
	}
	return nil
}
