package sumdb

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// A client may know a newer tree than this node does, because it has talked to another node or to
// the database itself. It then requests tiles that lie beyond this node's head. This file first
// looks for a newer head with which to authenticate such a tile (headForTile). Failing that, it
// passes the tile through from a source without storing it (unprovenTile).

const (
	syncTimeout = 3 * time.Second       // timeout of Config.Sync
	freshPause  = 10 * time.Millisecond // how long doFresh waits, so that more callers can share a run
)

// isPlausibleTile reports whether the database could plausibly have grown enough to contain t,
// given that this node's newest tree has n records. The limit is 2n records plus about a million.
func isPlausibleTile(t tlog.Tile, n int64) bool {
	return tileInTree(t, 2*n+1<<20)
}

// headForTile returns a verified head whose tree contains t. If necessary, it looks for a newer
// head in the catalog, then asks the peers, then the sources. This is needed because a client that
// has seen a newer head on another node requests that tree's tiles to verify this node's older
// heads.
func (adv *advancer) headForTile(ctx context.Context, t tlog.Tile, current head) (head, error) {
	// The first attempt is a no-op that only rechecks the local heads, because a pending head
	// (verified, but not yet committed) may already cover t.
	finds := []func(context.Context) error{func(context.Context) error { return nil }}
	if isPlausibleTile(t, current.N) {
		finds = append(finds, adv.history.sync, adv.learnFromPeers)
	}
	if len(adv.sources.upstreams) > 0 {
		finds = append(finds, adv.refreshIfOld)
	}

	var searchErr error
	for _, find := range finds {
		findErr := find(ctx)
		h, err := adv.history.newest(ctx)
		if err != nil {
			return h, notFoundAsUnavailable(err)
		}
		if tileInTree(t, h.N) {
			return h, nil
		}

		searchErr = worseError(searchErr, findErr)
		current = h
	}

	if searchErr != nil {
		return current, fmt.Errorf("%s is beyond the tree of %d records, and there is no newer one: %w",
			t.Path(), current.N, notFoundAsUnavailable(searchErr))
	}
	return current, fmt.Errorf("%s is beyond the tree of %d records: %w", t.Path(), current.N, fs.ErrNotExist)
}

// learnFromPeers asks the peers for their newest heads, and adds the largest verifiable one to the
// pending heads. It does not schedule that head for a commit. An error means that some peer may
// know a newer head.
func (adv *advancer) learnFromPeers(ctx context.Context) error {
	if len(adv.sources.peers()) == 0 {
		return nil
	}

	return adv.doFresh(ctx, "learn", fetchTimeout, func(ctx context.Context) error {
		heads, err := adv.peerHeads(ctx)
		for _, r := range heads {
			learnErr := adv.learnOne(ctx, r.val)
			if learnErr == nil {
				// The heads are sorted largest first, so there is no need to try the rest.
				return err
			}

			if isInvalid(learnErr) {
				r.source.setError(learnErr)
				adv.config.Log.Warn("invalid tree head from a peer",
					"source", r.source.String(), "size", r.val.N, "err", learnErr)
			}
			err = worseError(err, learnErr)
		}
		return err
	})
}

// peerHeads returns the newest heads of all peers, largest first. If some peers fail, it also
// returns the most serious error.
func (adv *advancer) peerHeads(ctx context.Context) (heads []result[head], err error) {
	for _, r := range adv.askAll(ctx, adv.sources.peers(), adv.peerLatest) {
		if r.err != nil {
			err = worseError(err, notFoundAsUnavailable(r.err))
		} else {
			heads = append(heads, r)
		}
	}
	return heads, err
}

// peerLatest asks the peer s for its newest head. It always sends a new request, because the answer
// to one already in progress may predate a head that the client has seen on that peer.
func (adv *advancer) peerLatest(ctx context.Context, s *source) (head, error) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()

	msg, err := adv.sources.get(ctx, s, "/latest", artifact.MaxTreeHead)
	if err != nil {
		return head{}, err
	}

	h, err := adv.history.openHead(msg)
	if err != nil {
		return h, fmt.Errorf("%s: %w", s, err)
	}
	h.from = s.String()
	return h, nil
}

// learnOne proves that h extends the newest known tree head, and adds it to the [pendingHeads]. It
// does nothing unless h is larger than all known heads.
func (adv *advancer) learnOne(ctx context.Context, h head) error {
	if err := adv.history.checkFrozen(ctx); err != nil {
		return err
	}

	known, err := adv.history.newest(ctx)
	if err != nil || h.N <= known.N {
		return err
	}

	_, err = adv.extend(ctx, known, h, adv.trees.stagingView(ctx, h))
	return err
}

// unprovenTile fetches a tile that lies beyond every tree that this node knows. A database's
// /latest may lag 20 minutes behind its lookups, so a client that asked the database directly can
// have a newer tree. That client needs the tile to check our older heads.
//
// Only the client has a signed head to authenticate all of t. This node checks the part that is in
// its own tree, so that it can skip sources whose history has diverged. The tile is not stored,
// does not advance this node's head, and must not be cached downstream.
//
// The caller passes the newest known head, and the error from its search for a newer head. The
// returned error matches [fs.ErrNotExist] only if that search ended in "not found" and a source
// also reports the tile as missing.
func (srv *server) unprovenTile(ctx context.Context, t tlog.Tile, current head, searchErr error) ([]byte, error) {
	switch {
	case !isPlausibleTile(t, current.N), isInvalid(searchErr), srv.history.checkFrozen(ctx) != nil:
		return nil, searchErr
	case len(srv.sources.upstreams) == 0:
		return nil, fmt.Errorf("%s belongs to a newer tree than the %d records known here, and there is no source for it: %w",
			t.Path(), current.N, artifact.ErrUnavailable)
	}

	// Read the leading hashes of t that lie within this node's tree, if there are any.
	var known []byte
	if n := current.N>>uint(t.L*tileHeight) - t.N<<tileHeight; n > 0 {
		part := t
		part.W = int(n)
		b, err := srv.tileOf(ctx, part, current)
		if err != nil {
			return nil, notFoundAsUnavailable(err)
		}
		known = b
	}

	fetch := func(ctx context.Context, s *source) ([]byte, error) {
		// Skip peers. They store only tiles that their own heads cover, and we have already asked
		// them for those heads.
		if s.peer {
			return nil, fs.ErrNotExist
		}
		return srv.sources.tileFrom(ctx, s, t)
	}
	for a := range ask(ctx, srv.sources, classTile, fetch) {
		err := a.err
		if err == nil && bytes.HasPrefix(a.val, known) {
			return a.val, nil
		}
		if err == nil {
			err = fmt.Errorf("%s: %s does not continue the tree of %d records: %w",
				a.source, t.Path(), current.N, errBadTiles)
			srv.sources.noteBadTiles(a.source, err)
		}
		searchErr = worseError(searchErr, err)
	}
	return nil, searchErr
}
