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
)

// sources fetches tiles, heads and records from peers, proxies and the database.
type sources struct {
	*shared
	list  []*source // proxies and the database; never changed
	known peerSet
	// late tracks how long the sources have been returning 404 for tiles that should exist. It is
	// used only to annotate errors for the retry logic, and never delays a request.
	late *retry.Host
}

func newSources(all *shared) *sources {
	from := &sources{shared: all, late: retry.NewHost(all.Retry.Window, nil)}
	if all.Offline {
		return from
	}

	for _, p := range all.Proxies {
		from.list = append(from.list, newSource(len(from.list), p, true))
	}
	if all.Direct != nil {
		from.list = append(from.list, newSource(len(from.list), all.Direct, false))
	}
	return from
}

// peerSet keeps the health of the peers between calls of Config.Peers.
type peerSet struct {
	mu     sync.Mutex
	byName map[string]*source // guarded by mu
	next   int                // guarded by mu; counter for assigning peer ids
}

// peers returns the current peers.
func (from *sources) peers() []*source {
	if from.Peers == nil {
		return nil
	}

	list := from.Peers()
	list = list[:min(len(list), maxPeers)]

	from.known.mu.Lock()
	defer from.known.mu.Unlock()

	now := make(map[string]*source, len(list))
	var out []*source
	for _, p := range list {
		name := p.String()
		if now[name] != nil {
			continue
		}

		s := from.known.byName[name]
		if s == nil {
			from.known.next++
			s = newSource(len(from.list)+from.known.next, p, false)
			s.peer = true
		}
		now[name] = s
		out = append(out, s)
	}

	from.known.byName = now
	return out
}

// hasTileSource reports whether there is any source for tiles.
func (from *sources) hasTileSource() bool { return len(from.list) > 0 || len(from.peers()) > 0 }

// order returns the sources for a request of class c: peers first (only for tiles), demoted ones
// last.
func (from *sources) order(c class) []*source {
	if c == classTile {
		return demotedLast(c, append(from.peers(), from.list...))
	}
	return demotedLast(c, from.list)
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

// supported reports whether s serves this database. The answer is cached for at most a minute, so
// a proxy that gains support or comes back is used again. After a temporary fault, a proxy that had
// support keeps it. For any other proxy, the fault is returned.
func (from *sources) supported(ctx context.Context, s *source) (bool, error) {
	if !s.proxy {
		return true, nil
	}

	s.mu.Lock()
	usable, known := s.usable, time.Now().Before(s.until)
	s.mu.Unlock()
	if known {
		return usable, nil
	}

	key := fmt.Sprintf("supported %d %s", s.id, s)
	_, err := from.doShared(ctx, key, supportedBudget, func(ctx context.Context) (any, error) {
		_, err := from.get(ctx, s, "/supported", maxLookup)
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

// getShared is like get, but concurrent callers share one request.
func (from *sources) getShared(ctx context.Context, s *source, path string, limit int64) ([]byte, error) {
	key := fmt.Sprintf("get %d %s %s %d", s.id, s, path, limit)
	b, err := from.doShared(ctx, key, s.budget(), func(ctx context.Context) (any, error) {
		return from.get(ctx, s, path, limit)
	})
	// The caller's deadline may have expired before the shared request's, so allow a retry.
	if errors.Is(err, context.DeadlineExceeded) && !s.peer {
		return nil, retry.Mark(err)
	}
	if err != nil {
		return nil, err
	}
	return b.([]byte), nil
}

// get sends one request to s. Any error either is the context's, or identifies s and wraps one of
// the sentinel errors listed in [classified].
func (from *sources) get(ctx context.Context, s *source, path string, limit int64) ([]byte, error) {
	if !s.fetches.Acquire(ctx) {
		return nil, ctx.Err()
	}
	defer s.fetches.Release()

	start := time.Now()
	b, err := s.Get(ctx, path, limit)
	if err == nil && int64(len(b)) > limit {
		err = fmt.Errorf("%s: %s of more than %d bytes: %w", s, path, limit, artifact.ErrMalformed)
	}

	from.metrics.countRequest(s, path, err, time.Since(start))
	if err != nil && !classified(err) {
		err = fmt.Errorf("%w: %w", err, artifact.ErrUnavailable)
	}
	s.observe(ctx, classOf(path), err)
	if err != nil {
		return nil, err
	}
	return b, nil
}

// noteBadTiles records that s served invalid tiles. If s is a peer, it is tried last for a while. A
// proxy also serves lookups, so it must keep its place in the order; see isDemoted.
func (from *sources) noteBadTiles(s *source, err error) {
	s.mu.Lock()
	s.refused++
	s.mu.Unlock()

	if !s.peer {
		s.setError(err)
		return
	}
	from.metrics.badPeers.Inc()
	s.demote(classTile, err, hangingFor)
}

// fetchTile fetches t from the sources that the attempt allows, without authenticating it. A
// missing tile does not mean that a module is missing, so the error never matches [fs.ErrNotExist].
func (from *sources) fetchTile(ctx context.Context, t tlog.Tile, how attempt) ([]byte, error) {
	if how.only != nil {
		b, err := from.tileAt(ctx, how.only, t)
		return b, notAbsent(err)
	}

	order := from.order(classTile)
	if how.peersLast {
		order = demotedLast(classTile, slices.Concat(from.list, from.peers()))
	}

	fetch := func(ctx context.Context, s *source) ([]byte, error) {
		if how.without[s] {
			return nil, fmt.Errorf("%s: its tiles were bad: %w", s, artifact.ErrUnavailable)
		}
		return from.tileAt(ctx, s, t)
	}

	var err error
	var isLate bool
	for a := range askInOrder(ctx, from, classTile, order, fetch) {
		if a.err == nil {
			return a.val, from.late.Note(t.Path(), nil)
		}
		err = worse(err, a.err)
		isLate = isLate || !a.source.peer && errors.Is(a.err, fs.ErrNotExist)
	}

	// A database publishes a head slightly before its caches have the tiles. A 404 for a tile of a
	// signed tree is therefore treated as a temporary fault.
	if isLate {
		late := from.late.Note(t.Path(), retry.Mark(artifact.ErrUnavailable))

		// Concurrent lookups share one request, but each reports its 404 separately. Treat the
		// fault as new during the first second, so that these reports do not look like repeated
		// failures.
		if time.Since(retry.Of(late).Since) < time.Second {
			late = retry.MarkSince(late, time.Time{})
		}
		return nil, retry.Either(notAbsent(err), late)
	}

	if err == nil {
		err = ctx.Err()
	}
	if err == nil {
		err = fmt.Errorf("no source for %s: %w", t.Path(), artifact.ErrUnavailable)
	}
	return nil, notAbsent(err)
}

// tileAt asks s for t. If s does not have that partial tile, it falls back to the full one, as the
// go command does. Peers need no fallback, because they truncate wider tiles themselves.
func (from *sources) tileAt(ctx context.Context, s *source, t tlog.Tile) ([]byte, error) {
	size := t.W * tlog.HashSize
	b, err := from.getShared(ctx, s, "/"+t.Path(), int64(size))
	if !s.peer && t.W < tileWidth && errors.Is(err, fs.ErrNotExist) {
		full := t
		full.W = tileWidth
		if b, err := from.getShared(ctx, s, "/"+full.Path(), tileBytes); err == nil && len(b) == tileBytes {
			return b[:size:size], nil
		}
	}

	if err == nil && len(b) != size {
		err = fmt.Errorf("%s: %s has %d bytes, want %d: %w", s, t.Path(), len(b), size, artifact.ErrMalformed)
		s.setError(err)
	}
	return b, err
}
