package resolve

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/store/gate"
)

// Peers sends queries to the other nodes of the cluster. Their answers are validated in the same
// way as an upstream's.
type Peers interface {
	// Ask calls [Resolver.QueryForPeer] on the owner of path, or on the next node that answers. If
	// ok is false, this node must ask the upstream itself, and err may say why the peers failed.
	Ask(ctx context.Context, op artifact.Op, path, query string) (a artifact.Answer, ok bool, err error)
}

// askOwner asks the node that owns a module path, and parses its answer. If this node is the owner,
// or no peer responds, it calls askUpstream instead. An invalid answer raises an alarm.
func askOwner[T any](ctx context.Context, r *Resolver, op artifact.Op, mv module.Version,
	askUpstream func() (*T, error),
	parse func(mv module.Version, body []byte, at time.Time) (*T, error)) (*T, error) {
	a, ok, err := r.config.Peers.Ask(ctx, op, mv.Path, mv.Version)
	switch {
	case !ok && ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case !ok:
		v, ownErr := askUpstream()
		return v, retry.WithPeerError(ownErr, err)
	case err != nil:
		return nil, err
	}

	v, err := parse(mv, a.Body, time.Now().Add(-max(a.Age, 0)))
	if err != nil {
		err = fmt.Errorf("from peer %s: %w", a.From, err)
		event := gate.Event{Module: module.Version{Path: mv.Path}, Source: a.From}
		r.config.Events.Alarm("peer", gate.FailPeer, err, event)
		return nil, err
	}
	return v, nil
}

// QueryForPeer is the server side of [Peers.Ask]. It returns the upstream's answer, from the cache
// if the cached copy is fresh, and never forwards the query to another peer. mayRead must return an
// error for modules that this node does not serve.
func (r *Resolver) QueryForPeer(ctx context.Context, op artifact.Op, mv module.Version,
	mayRead func(path string) error) (artifact.Answer, error) {
	req := artifact.Request{Op: op, Module: mv}
	// The guard queries a canonical version to find the commit that its tag points to. The URL of
	// such a query parses as a request for the .info artifact, so validate it in that form.
	if op == artifact.OpQuery && mv.Version != "" && artifact.IsCanonical(mv) {
		req.Op, req.Kind = artifact.OpArtifact, artifact.Info
	}
	isPush := op == artifact.OpList && mv.Version == pushQuery
	if isPush {
		req.Module.Version = ""
	}

	if err := req.Validate(); err != nil {
		return artifact.Answer{}, err
	}
	if err := mayRead(mv.Path); err != nil {
		return artifact.Answer{}, err
	}

	switch {
	case r.IsOffline():
		return artifact.Answer{}, fmt.Errorf("%s: %w", mv.Path, artifact.ErrOffline)
	case isPush:
		r.forgetRepository(ctx, mv.Path)
		return artifact.Answer{}, nil
	case op == artifact.OpList || op == artifact.OpLatest:
		return r.cacheOf(op).answerPeer(ctx, mv.Path)
	}

	q, err := r.queryWithoutPeers(ctx, mv)
	if err != nil {
		return artifact.Answer{}, err
	}
	return artifact.Answer{Body: q.Body, Age: time.Since(q.at)}, nil
}
