package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
)

// sources fetches tiles, heads and records from peers, proxies and the database.
type sources struct {
	*shared
	upstreams  []*source // proxies and the database; never changed
	peerHealth peerSet
	// tileLag tracks how long the sources have been returning 404 for tiles that should exist. It is
	// used only to annotate errors for the retry logic, and never delays a request.
	tileLag *retry.Host
}

func newSources(all *shared) *sources {
	srcs := &sources{shared: all, tileLag: retry.NewHost(all.config.Retry.Window, nil)}
	if all.config.Offline {
		return srcs
	}

	for _, p := range all.config.Proxies {
		srcs.upstreams = append(srcs.upstreams, newProxySource(len(srcs.upstreams), p))
	}
	if all.config.Direct != nil {
		srcs.upstreams = append(srcs.upstreams, newSource(len(srcs.upstreams), all.config.Direct))
	}
	return srcs
}

// peerSet preserves each peer's health state across calls to Config.Peers.
type peerSet struct {
	mu     sync.Mutex
	byName map[string]*source // guarded by mu
	next   int                // guarded by mu; counter for assigning peer ids
}

// peers returns a source for each current peer. It also updates srcs.peerHealth, adding new peers
// and removing those that have left.
func (srcs *sources) peers() []*source {
	list := srcs.config.Peers()
	list = list[:min(len(list), maxPeers)]

	srcs.peerHealth.mu.Lock()
	defer srcs.peerHealth.mu.Unlock()

	byName := make(map[string]*source, len(list))
	var out []*source
	for _, p := range list {
		name := p.String()
		if byName[name] != nil {
			continue
		}

		s := srcs.peerHealth.byName[name]
		if s == nil {
			srcs.peerHealth.next++
			s = newPeerSource(len(srcs.upstreams)+srcs.peerHealth.next, p)
		}
		byName[name] = s
		out = append(out, s)
	}

	srcs.peerHealth.byName = byName
	return out
}

// hasTileSource reports whether there is any source for tiles.
func (srcs *sources) hasTileSource() bool { return len(srcs.upstreams) > 0 || len(srcs.peers()) > 0 }

// order returns the sources to try for a request of class c, in order. Peers are used only for
// tiles, and come first. Sources that recently failed or served a forked tree come last.
func (srcs *sources) order(c class) []*source {
	if c == classTile {
		return demotedLast(c, append(srcs.peers(), srcs.upstreams...))
	}
	return demotedLast(c, srcs.upstreams)
}

func demotedLast(c class, all []*source) []*source {
	now := time.Now()
	var order, failing []*source
	for _, s := range all {
		if s.isDemoted(c, now) || s.isForked() {
			failing = append(failing, s)
		} else {
			order = append(order, s)
		}
	}
	return append(order, failing...)
}

// supported reports whether s serves this database. The answer is cached for at most a minute, so a
// proxy that gains support or comes back is used again. If the check fails with a temporary error,
// a proxy that previously served the database is assumed to still serve it. For any other proxy,
// the error is returned.
func (srcs *sources) supported(ctx context.Context, s *source) (bool, error) {
	if !s.proxy {
		return true, nil
	}

	s.mu.Lock()
	usable, known := s.usable, time.Now().Before(s.usableExpiry)
	s.mu.Unlock()
	if known {
		return usable, nil
	}

	key := fmt.Sprintf("supported %d %s", s.id, s)
	_, err := doShared(ctx, srcs.shared, key, supportedTimeout, func(ctx context.Context) ([]byte, error) {
		_, err := srcs.get(ctx, s, "/supported", maxLookup)
		s.noteSupport(err)
		return nil, err
	})
	if retry.Of(err) == nil {
		return err == nil, nil
	}
	if usable {
		return true, nil
	}
	return false, err
}

// recheck requests the tree head from each failing source until ctx is done, so that [DB.Status]
// shows a recovery without a client's request.
func (srcs *sources) recheck(ctx context.Context) {
	for task.Sleep(ctx, recheckEvery) {
		var checks sync.WaitGroup
		for _, s := range srcs.upstreams {
			if s.status().FailingSince.IsZero() {
				continue
			}
			checks.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, latestTimeout)
				defer cancel()
				if ok, _ := srcs.supported(ctx, s); ok {
					_, _ = srcs.get(ctx, s, "/latest", maxLookup) // get records the result
				}
			})
		}
		checks.Wait()
	}
}

// getShared is like get, but concurrent callers share one request.
func (srcs *sources) getShared(ctx context.Context, s *source, path string, limit int64) ([]byte, error) {
	key := fmt.Sprintf("get %d %s %s %d", s.id, s, path, limit)
	b, err := doShared(ctx, srcs.shared, key, s.timeout(), func(ctx context.Context) ([]byte, error) {
		return srcs.get(ctx, s, path, limit)
	})
	// The caller's deadline may have expired before the shared request's, so allow a retry.
	if errors.Is(err, context.DeadlineExceeded) && !s.peer {
		return nil, retry.Mark(err)
	}
	return b, err
}

// get sends one request to s. Any error either is the context's, or identifies s and wraps one of
// the sentinel errors listed in [isClassified].
func (srcs *sources) get(ctx context.Context, s *source, path string, limit int64) ([]byte, error) {
	if !s.fetches.Acquire(ctx) {
		return nil, ctx.Err()
	}
	defer s.fetches.Release()

	start := time.Now()
	b, err := s.Get(ctx, path, limit)
	if err == nil && int64(len(b)) > limit {
		err = fmt.Errorf("%s: %s of more than %d bytes: %w", s, path, limit, artifact.ErrMalformed)
	}

	srcs.metrics.countRequest(s, path, err, time.Since(start))
	if err != nil && !isClassified(err) {
		err = fmt.Errorf("%w: %w", err, artifact.ErrUnavailable)
	}
	s.observe(ctx, classOf(path), err)
	if err != nil {
		return nil, err
	}
	return b, nil
}

// noteBadTiles records that s served invalid tiles. If s is a peer, it is tried last for a while. A
// proxy or the database keeps its place in the order, as it does after any invalid response;
// [source.isDemoted] explains why.
func (srcs *sources) noteBadTiles(s *source, err error) {
	s.mu.Lock()
	s.badTileReads++
	s.mu.Unlock()

	if !s.peer {
		s.setError(err)
		return
	}
	srcs.metrics.badPeers.Inc()
	s.demote(classTile, err, timeoutPenalty)
}

// fetchTile fetches t from the sources selected by how (see [attempt]), without authenticating it.
// A missing tile does not mean that a module is missing, so the error never matches
// [fs.ErrNotExist].
func (srcs *sources) fetchTile(ctx context.Context, t tlog.Tile, how attempt) ([]byte, error) {
	if how.only != nil {
		b, err := srcs.tileFrom(ctx, how.only, t)
		return b, notFoundAsUnavailable(err)
	}

	order := srcs.order(classTile)
	if how.peersLast {
		order = demotedLast(classTile, slices.Concat(srcs.upstreams, srcs.peers()))
	}

	fetch := func(ctx context.Context, s *source) ([]byte, error) {
		if how.without[s] {
			return nil, fmt.Errorf("%s: its tiles were bad: %w", s, artifact.ErrUnavailable)
		}
		return srcs.tileFrom(ctx, s, t)
	}

	var err error
	var upstreamLags bool
	for a := range askInOrder(ctx, srcs, classTile, order, fetch) {
		if a.err == nil {
			return a.val, srcs.tileLag.Note(t.Path(), nil)
		}
		err = worseError(err, a.err)
		if !a.source.peer && errors.Is(a.err, fs.ErrNotExist) {
			upstreamLags = true
		}
	}

	// A database publishes a head slightly before its caches have the tiles. A 404 for a tile of a
	// signed tree is therefore treated as a temporary fault.
	if upstreamLags {
		lagErr := srcs.tileLag.Note(t.Path(), retry.Mark(artifact.ErrUnavailable))

		// Concurrent lookups share one request, but each reports its 404 separately. Treat the
		// fault as new during the first second, so that these reports do not look like repeated
		// failures.
		if time.Since(retry.Of(lagErr).Since) < time.Second {
			lagErr = retry.MarkSince(lagErr, time.Time{})
		}
		return nil, retry.Either(notFoundAsUnavailable(err), lagErr)
	}

	if err == nil {
		err = ctx.Err()
	}
	if err == nil {
		err = fmt.Errorf("no source for %s: %w", t.Path(), artifact.ErrUnavailable)
	}
	return nil, notFoundAsUnavailable(err)
}

// tileFrom asks s for t. If s does not have that partial tile, it falls back to the full one, as
// the go command does. Peers need no fallback, because they truncate wider tiles themselves.
func (srcs *sources) tileFrom(ctx context.Context, s *source, t tlog.Tile) ([]byte, error) {
	size := t.W * tlog.HashSize
	b, err := srcs.getShared(ctx, s, "/"+t.Path(), int64(size))
	if !s.peer && t.W < tileWidth && errors.Is(err, fs.ErrNotExist) {
		full := t
		full.W = tileWidth
		if b, err := srcs.getShared(ctx, s, "/"+full.Path(), tileBytes); err == nil && len(b) == tileBytes {
			return b[:size:size], nil
		}
	}

	if err == nil && len(b) != size {
		err = fmt.Errorf("%s: %s has %d bytes, want %d: %w", s, t.Path(), len(b), size, artifact.ErrMalformed)
		s.setError(err)
	}
	return b, err
}
