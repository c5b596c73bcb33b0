package upstream

import (
	"context"
	"errors"
	"fmt"
	"time"

	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
)

// A [retry.Host] holds the health of each host. This file combines the hosts of a source.

const watchEvery = time.Second // how often [List.Watch] checks the upstreams' health

// monitoredSource wraps a source and tracks whether it, or an HTTP proxy, denies this node access.
type monitoredSource struct {
	source
	refusals
	blockage blockage
}

func (w *monitoredSource) open(ctx context.Context, q request) (*response, error) {
	resp, err := w.source.open(ctx, q)
	if !errors.As(err, new(throttledError)) {
		w.noteRefusal(q, err)
		w.blockage.note(q, err)
	}
	return resp, err
}

// Health returns the health of the best proxy that a request could reach. As in GOPROXY, a request
// does not get past a failing proxy that is followed by ",". An empty path stands for all modules.
// For waited, see [retry.Host.Health].
func (l *List) Health(path string, waited time.Duration) (best retry.Health) {
	for i, e := range l.entries {
		if e.direct { // "direct" is not a single host whose health could be tracked
			if path != "" {
				best.State = min(best.State, retry.Suspect)
			}
			break
		}

		if health := e.src.health(path, waited); i == 0 || health.State < best.State {
			best = health
		}
		if !e.fallback {
			break
		}
	}
	return best
}

// ProxyState is what a node knows about one proxy of a list.
type ProxyState struct {
	Name          string // the URL, without credentials
	Down, Refuses bool
}

// Proxies returns the state of each entry but "direct".
func (l *List) Proxies() (states []ProxyState) {
	for _, e := range l.entries {
		if !e.direct {
			isDown := e.src.health("", 0).Err() != nil
			states = append(states, ProxyState{Name: e.String(), Down: isDown, Refuses: e.src.refusing() != 0})
		}
	}
	return states
}

// PartialOutages returns an error for each proxy that is down while the list as a whole works. The
// messages reveal no module paths or addresses. A nil List returns nil.
func (l *List) PartialOutages() (errs []error) {
	if l == nil || l.Health("", 0).Err() != nil {
		return nil
	}

	for i, e := range l.entries {
		if e.direct {
			break
		}
		if health := e.src.health("", 0); health.IsConfirmed() {
			errs = append(errs, fmt.Errorf("entry %d of the upstream list has been down since %s, "+
				"so only the other entries supply new modules; run modmirror doctor on this node",
				i+1, health.Since.UTC().Format(time.RFC3339)))
		}
	}
	return errs
}

// Health is like [List.Health]. If a proxy was added with [Private.AddOldProxy], it must work too,
// since fetching a new version needs both.
func (p *Private) Health(path string, waited time.Duration) retry.Health {
	health := p.List.Health(path, waited)
	if p.old != nil {
		health = health.And(p.old.Health(path, waited))
	}
	return health
}

// Health calls [List.Health] on the private source with the given pattern. An empty pattern selects
// the public list.
func (r *Router) Health(match, path string, waited time.Duration) retry.Health {
	if p := r.entry(match); p != nil {
		return p.Health(path, waited)
	}
	return r.public.Health(path, waited)
}

// Outage returns an error if a source is down or unresponsive. A nil Router returns nil.
func (r *Router) Outage(match string) error {
	if r == nil {
		return nil
	}
	return r.Health(match, "", 0).Err()
}

// Probe starts a check of the source that [Router.Outage] reports on, unless the source has just
// responded or been checked. It does not block.
func (r *Router) Probe(match string) {
	if r != nil {
		r.Health(match, "", retry.ConfirmAfter)
	}
}

// Watch monitors the upstream proxies until ctx is done. It keeps failing ones probed, and logs
// when an outage of them all begins and ends. It also detects a proxy that refuses all requests
// from this node, which [List.Refusing] reports.
func (l *List) Watch(ctx context.Context) {
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()

	var previousErr error
	for task.Await(ctx, tick.C) {
		l.checkRefusals(ctx)
		l.checkBlock(ctx)

		err := l.Health("", 0).Err()
		switch {
		case err == nil && previousErr != nil:
			l.log.Info("the upstream responds again")
		case err != nil && previousErr == nil:
			l.log.Warn("the upstream does not respond; other nodes fetch instead, if they can reach it", "err", err)
		}
		previousErr = err
	}
}
