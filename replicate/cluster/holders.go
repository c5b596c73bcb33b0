package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

// Holders finds the members that store all published blobs of a module version, for display.
//
// The members' statuses are nearly always enough to decide. Catalog changes are numbered by their
// seq, and each status reports two counts: the changes in the member's catalog, and how many of
// them, from the start, have all their blobs stored on the member. Suppose that a version was last
// changed at seq 70. A member with the blobs of the first 90 changes holds the version, and a
// member whose catalog has only 60 changes does not. A member has to be asked directly only if it
// has the change but is behind with its blobs, or if it caches only some zips.
type Holders struct {
	self    string // id of this node
	catalog VersionCatalog
	has     func(artifact.Ref) bool // whether this node holds a blob

	// askPeer asks a member which of the given blobs it stores, at most maxBlobsPerQuery per call.
	// If it is nil, peers are not asked.
	askPeer func(ctx context.Context, m MemberView, blobs []artifact.Ref) ([]bool, error)
}

// VersionCatalog is this node's catalog of module versions. A replicate.Reader implements it.
type VersionCatalog interface {
	Manifest(ctx context.Context, m module.Version) (artifact.Manifest, error)
	// SeqOf returns the seq of the last catalog change that affected the version.
	SeqOf(ctx context.Context, m module.Version) (int64, error)
}

// Holder records whether a member holds a module version.
type Holder struct {
	ID, Name, Zone string
	Holds          bool
	Known          bool // if false, Holds is meaningless: the member is unreachable
	Cache          bool // the member caches only some zips (--cache-size)
}

// maxBlobsPerQuery is the maximum number of blobs in one request to a member.
const maxBlobsPerQuery = 256

// holdsTimeout is the overall timeout for asking the members which blobs they hold.
const holdsTimeout = 2 * time.Second

// holderSearch is the state of the search for one version.
type holderSearch struct {
	seq     int64 // seq of the version's last change
	blobs   []artifact.Ref
	holders []Holder // one per member of the view, in order; nil if the version is unpublished
}

// Of returns, for each module version, one Holder per member of the view, or nil if the version is
// unpublished. It waits at most holdsTimeout, and asks each member about at most maxBlobsPerQuery
// blobs.
func (h *Holders) Of(ctx context.Context, v View, mods []module.Version) ([][]Holder, error) {
	searches := make([]holderSearch, len(mods))
	for i, mod := range mods {
		var err error
		searches[i], err = h.newSearch(ctx, mod)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		searches[i].fromStatuses(v.Nodes, h.self, h.has)
	}

	ctx, cancel := context.WithTimeout(ctx, holdsTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for i, m := range v.Nodes {
		if undecided := unknownFor(searches, i); len(undecided) > 0 && m.Alive && h.askPeer != nil {
			wg.Go(func() { h.ask(ctx, m, i, undecided) })
		}
	}
	wg.Wait()

	out := make([][]Holder, len(mods))
	for i := range searches {
		out[i] = searches[i].holders
	}
	return out, nil
}

// newSearch looks up a version in the catalog, and returns its blobs and the seq of its last
// change.
func (h *Holders) newSearch(ctx context.Context, mod module.Version) (search holderSearch, err error) {
	man, err := h.catalog.Manifest(ctx, mod)
	if err != nil {
		return search, err
	}
	if search.seq, err = h.catalog.SeqOf(ctx, mod); err != nil {
		return search, err
	}

	if !man.Zip.IsZero() {
		search.blobs = append(search.blobs, man.Zip)
	}
	if man.Mod.Size > artifact.MaxInline {
		search.blobs = append(search.blobs, man.Mod)
	}
	return search, nil
}

// fromStatuses uses each member's last status to determine whether it stores the version. For this
// node, it checks the blob store instead.
func (h *holderSearch) fromStatuses(members []MemberView, self string, has func(artifact.Ref) bool) {
	for _, m := range members {
		o := Holder{ID: m.ID, Name: m.Name, Zone: m.Zone, Cache: m.CacheSize > 0}
		switch {
		case m.ID == self:
			o.Known = true
			o.Holds = !slices.ContainsFunc(h.blobs, func(ref artifact.Ref) bool { return !has(ref) })
		case m.Seen.IsZero():
			o.Known = false // the member has never sent a status
		case m.Seq <= h.seq:
			// The member's catalog did not include the change when it last reported. If the member
			// is unreachable, it may have caught up since, so the result is unknown.
			o.Known = m.Alive
		case (m.Blobs <= h.seq || o.Cache) && len(h.blobs) > 0:
			o.Known = false // the member may lack some blobs, and its status does not say which
		default:
			o.Known = true
			o.Holds = true
		}
		h.holders = append(h.holders, o)
	}
}

// unknownFor returns the versions for which it is still unknown whether member i stores them. It
// returns only as many as fit in one request.
func unknownFor(all []holderSearch, i int) (undecided []*holderSearch) {
	blobs := 0
	for k := range all {
		h := &all[k]
		if len(h.holders) == 0 || h.holders[i].Known || len(h.blobs) == 0 {
			continue
		}
		blobs += len(h.blobs)
		if blobs > maxBlobsPerQuery {
			break
		}
		undecided = append(undecided, h)
	}
	return undecided
}

// ask asks the member with index i whether it holds the given versions, and records the results. If
// the request fails, the results stay unknown.
func (h *Holders) ask(ctx context.Context, m MemberView, i int, searches []*holderSearch) {
	var blobs []artifact.Ref
	for _, v := range searches {
		blobs = append(blobs, v.blobs...)
	}
	holds, err := h.askPeer(ctx, m, blobs)
	if err != nil || len(holds) != len(blobs) {
		return
	}

	for _, v := range searches {
		n := len(v.blobs)
		v.holders[i].Known = true
		v.holders[i].Holds = !slices.Contains(holds[:n], false)
		holds = holds[n:]
	}
}

// holdsRequest and holdsResponse are the bodies of POST /v1/holds.
type holdsRequest struct {
	Blobs []blobName `json:"blobs"`
}

type blobName struct {
	Digest string `json:"digest"`
	Size   int64  `json:"size"`
}

type holdsResponse struct {
	Holds []bool `json:"holds"` // one result per requested blob, in request order
}

// answerHolds reports which of the requested blobs this node stores. It checks file names and
// sizes, but does not verify the contents.
func answerHolds(r *http.Request, store Store) (holdsResponse, error) {
	var q holdsRequest
	if err := ReadJSON(r, maxRequestSize, &q); err != nil {
		return holdsResponse{}, err
	}
	if len(q.Blobs) > maxBlobsPerQuery {
		return holdsResponse{}, fmt.Errorf("more than %d blobs: %w", maxBlobsPerQuery, artifact.ErrMalformed)
	}

	a := holdsResponse{Holds: make([]bool, len(q.Blobs))}
	for i, name := range q.Blobs {
		d, err := artifact.ParseDigest(name.Digest)
		if err != nil {
			return holdsResponse{}, fmt.Errorf("%v: %w", err, artifact.ErrMalformed)
		}
		ref := artifact.Ref{Digest: d, Size: name.Size}
		a.Holds[i] = store.Has(ref)
	}
	return a, nil
}

// Holders returns a [Holders] for this cluster, which looks up local blobs in the given store.
func (c *Cluster) Holders(store Store) *Holders {
	return &Holders{
		self:    c.config.Replica.ID(),
		catalog: c.config.Replica.Catalog,
		has:     store.Has,
		askPeer: askHolds(c.config.Link, c.config.Log),
	}
}

// askHolds returns an implementation of Holders.askPeer that sends POST /v1/holds over l.
func askHolds(l *peer.Link, log *slog.Logger) func(context.Context, MemberView, []artifact.Ref) ([]bool, error) {
	return func(ctx context.Context, m MemberView, blobs []artifact.Ref) ([]bool, error) {
		var q holdsRequest
		for _, ref := range blobs {
			q.Blobs = append(q.Blobs, blobName{Digest: ref.Digest.String(), Size: ref.Size})
		}
		body, err := json.Marshal(q)
		if err != nil {
			return nil, err
		}

		req := peer.Request{Node: m.ID, Addr: m.Address, Method: http.MethodPost, Path: "/v1/holds"}
		const maxResponse = 64 << 10
		b, err := l.Call(ctx, req, body, maxResponse)
		var a holdsResponse
		if err == nil {
			err = json.Unmarshal(b, &a)
		}
		if err == nil && len(a.Holds) != len(blobs) {
			err = fmt.Errorf("%d results for %d blobs", len(a.Holds), len(blobs))
		}
		if err != nil {
			log.Debug("a node did not report which blobs it stores", "node", m.Name, "err", err)
		}
		return a.Holds, err
	}
}
