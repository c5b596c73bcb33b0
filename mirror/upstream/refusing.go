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

	"modmirror/mirror/base/egress"
)

// An upstream refuses single modules for legal reasons, and a company's filter refuses others. That
// is no fault of the mirror. But after a password has expired, or a firewall rule has changed, the
// upstream refuses everything. To tell the two apart, a node asks again for a file that it got.

const (
	// refusingAfter is the number of refused modules after which a node that has never got a file
	// concludes that the source refuses everything.
	refusingAfter = 3

	refusalCheckEvery = 5 * time.Second
)

// refusals tracks whether a source refuses all requests.
type refusals struct {
	refusalMu sync.Mutex // guards the fields below
	served    *request   // the last request that succeeded; nil if there was none
	refused   request    // the last one that was refused
	modules   []string   // the paths refused since the last answer; at most refusingAfter
	status    int        // the status of the last refusal
	confirmed bool       // the request in served is refused now
	checked   time.Time  // when nextCheck last returned a request
}

// refusalStatus returns the status if err says that the source refuses this node, or else 0.
func refusalStatus(err error) int {
	if answer := egress.Of(err); answer != nil && egress.IsRefusal(answer) {
		return answer.Status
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

// noteRefusal records the result of a request for a module.
func (r *refusals) noteRefusal(q request, err error) {
	if q.module.Path == "" {
		return
	}

	r.refusalMu.Lock()
	defer r.refusalMu.Unlock()

	switch status := refusalStatus(err); {
	case err == nil:
		r.served = &q
		r.modules, r.confirmed = nil, false
	case status != 0:
		r.refused, r.status = q, status

		// For one package, the go command asks about all paths above it.
		isRelated := func(path string) bool {
			return strings.HasPrefix(path+"/", q.module.Path+"/") || strings.HasPrefix(q.module.Path, path+"/")
		}
		if len(r.modules) < refusingAfter && !slices.ContainsFunc(r.modules, isRelated) {
			r.modules = append(r.modules, q.module.Path)
		}
	case isClearAbsence(err) && !r.confirmed: // a 404 shows that not everything is refused
		r.modules = nil
	}
}

// refusing returns the status with which the source refuses everything, or 0.
func (r *refusals) refusing() int {
	r.refusalMu.Lock()
	defer r.refusalMu.Unlock()
	if r.confirmed || r.served == nil && len(r.modules) == refusingAfter {
		return r.status
	}
	return 0
}

// nextCheck returns the request that shows whether the refusals concern everything, if one is due.
func (r *refusals) nextCheck() (q request, due bool) {
	r.refusalMu.Lock()
	defer r.refusalMu.Unlock()

	suspect := r.served != nil && len(r.modules) > 0 || len(r.modules) == refusingAfter
	if !suspect || time.Since(r.checked) < refusalCheckEvery {
		return q, false
	}

	r.checked = time.Now()
	q = r.refused
	if r.served != nil {
		q = *r.served
	}
	return request{kind: "recheck", path: q.path}, true
}

// noteCheck records the answer to the request of nextCheck.
func (r *refusals) noteCheck(err error) {
	r.refusalMu.Lock()
	defer r.refusalMu.Unlock()

	switch status := refusalStatus(err); {
	case status != 0:
		r.status = status
		r.confirmed = r.served != nil && len(r.modules) > 0
	case err == nil, isClearAbsence(err):
		r.modules, r.confirmed = nil, false
	}
}

// checkRefusals asks each proxy that has refused a request whether it refuses everything. Private
// entries and the centre of an edge report their refusals in their own ways.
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
		a, err := e.src.open(ctx, q)
		if err == nil {
			a.body.Close()
		}
		e.src.noteCheck(err)

		if before == 0 && e.src.refusing() != 0 {
			l.log.Warn("the upstream refuses files that it served before", "upstream", e.String(), "err", err)
		}
	}
}

// Refusing returns an error if a proxy of the list refuses all requests of this node. Its text has
// the remedy, and names neither a module nor an address. [List.Watch] must be running. A nil list
// refuses nothing.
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
		if answer, _ := e.src.blockage.last(); answer != nil {
			return fmt.Errorf("%s is blocked: %w", name, withoutAddresses(answer))
		}

		remedy := "check the credentials in --upstream, and the rules of proxies and firewalls on the way"
		if status == http.StatusProxyAuthRequired {
			remedy = "check the credentials in HTTPS_PROXY or HTTP_PROXY"
		}
		return fmt.Errorf("%s answers every request with %d %s; %s", name, status, http.StatusText(status), remedy)
	}
	return nil
}
