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
// The members' statuses are nearly always enough to decide. A member holds a version if its
// [MemberView.Blobs] is past the seq of the version's last change. It does not if its catalog has
// not reached that change. A member has to be asked directly only if it is missing an older blob,
// or caches only some zips.
type Holders struct {
	self    string // id of this node
	catalog Published
	has     func(artifact.Ref) bool // whether this node holds a blob

	// askPeer asks a member which of the given blobs it stores, at most maxHolds per call. If it is
	// nil, peers are not asked.
	askPeer func(ctx context.Context, m MemberView, blobs []artifact.Ref) ([]bool, error)
}

// Published is this node's catalog of module versions. A replicate.Reader implements it.
type Published interface {
	Manifest(ctx context.Context, m module.Version) (artifact.Manifest, error)
	// SeqOf returns the seq of the last catalog change that affected the version.
	SeqOf(ctx context.Context, m module.Version) (int64, error)
}

// Holder says whether a member holds a module version.
type Holder struct {
	ID, Name, Zone string
	Holds          bool
	Known          bool // if false, Holds is meaningless: the member is unreachable or runs an old release
	Cache          bool // the member caches only some zips (--cache-size)
}

// maxHolds is the maximum number of blobs in one request to a member.
const maxHolds = 256

// holdsWait is the overall timeout for asking the members which blobs they hold.
const holdsWait = 2 * time.Second

// holderSearch is the state of the search for one version.
type holderSearch struct {
	seq     int64 // seq of the version's last change
	blobs   []artifact.Ref
	holders []Holder // one per member of the view, in order; nil if the version is unpublished
}

// Of returns, for each module version, one Holder per member of the view, or nil if the version is
// unpublished. It waits at most holdsWait, and asks each member about at most maxHolds blobs.
func (h *Holders) Of(ctx context.Context, v View, mods []module.Version) ([][]Holder, error) {
	all := make([]holderSearch, len(mods))
	for i, mod := range mods {
		var err error
		all[i], err = h.published(ctx, mod)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		all[i].fromStatuses(v.Nodes, h.self, h.has)
	}

	ctx, cancel := context.WithTimeout(ctx, holdsWait)
	defer cancel()
	var asking sync.WaitGroup
	for i, m := range v.Nodes {
		if open := unknownFor(all, i); len(open) > 0 && m.Alive && h.askPeer != nil {
			asking.Go(func() { h.ask(ctx, m, i, open) })
		}
	}
	asking.Wait()

	out := make([][]Holder, len(mods))
	for i := range all {
		out[i] = all[i].holders
	}
	return out, nil
}

// published looks up a version in the catalog, and returns its blobs and the seq of its last
// change.
func (h *Holders) published(ctx context.Context, mod module.Version) (v holderSearch, err error) {
	man, err := h.catalog.Manifest(ctx, mod)
	if err != nil {
		return v, err
	}
	if v.seq, err = h.catalog.SeqOf(ctx, mod); err != nil {
		return v, err
	}

	if !man.Zip.IsZero() {
		v.blobs = append(v.blobs, man.Zip)
	}
	if man.Mod.Size > artifact.MaxInline {
		v.blobs = append(v.blobs, man.Mod)
	}
	return v, nil
}

// fromStatuses uses each member's last status to determine whether it stores the version. For this
// node, it checks the blob store instead.
func (h *holderSearch) fromStatuses(members []MemberView, self string, has func(artifact.Ref) bool) {
	for _, m := range members {
		o := Holder{ID: m.ID, Name: m.Name, Zone: m.Zone, Holds: true, Known: true, Cache: m.CacheSize > 0}
		switch {
		case m.ID == self:
			for _, ref := range h.blobs {
				o.Holds = o.Holds && has(ref)
			}
		case m.Seen.IsZero():
			o.Holds, o.Known = false, false
		case m.Seq <= h.seq:
			// The member's catalog did not include the change when it last reported. If the member is
			// unreachable, it may have caught up since, so the result is unknown.
			o.Holds, o.Known = false, m.Alive
		case (m.Blobs <= h.seq || m.CacheSize > 0) && len(h.blobs) > 0:
			o.Holds, o.Known = false, false
		}
		h.holders = append(h.holders, o)
	}
}

// unknownFor returns the versions for which it is still unknown whether member i stores them. It
// returns only as many as fit in one request.
func unknownFor(all []holderSearch, i int) (open []*holderSearch) {
	blobs := 0
	for k := range all {
		h := &all[k]
		if len(h.holders) == 0 || h.holders[i].Known || len(h.blobs) == 0 {
			continue
		}
		blobs += len(h.blobs)
		if blobs > maxHolds {
			break
		}
		open = append(open, h)
	}
	return open
}

// ask asks the member with index i whether it holds the given versions, and records the results. If
// the request fails, they stay unknown.
func (h *Holders) ask(ctx context.Context, m MemberView, i int, open []*holderSearch) {
	var blobs []artifact.Ref
	for _, v := range open {
		blobs = append(blobs, v.blobs...)
	}
	holds, err := h.askPeer(ctx, m, blobs)
	if err != nil || len(holds) != len(blobs) {
		return
	}

	for _, v := range open {
		n := len(v.blobs)
		v.holders[i].Known = true
		v.holders[i].Holds = !slices.Contains(holds[:n], false)
		holds = holds[n:]
	}
}

// holdsQuestion and holdsAnswer are the bodies of POST /v1/holds.
type holdsQuestion struct {
	Blobs []blobName `json:"blobs"`
}

type blobName struct {
	Digest string `json:"digest"`
	Size   int64  `json:"size"`
}

type holdsAnswer struct {
	Holds []bool `json:"holds"` // one result per requested blob, in request order
}

// answerHolds reports which of the requested blobs this node stores. It checks file names and
// sizes, but does not verify the contents.
func answerHolds(r *http.Request, here Store) (any, error) {
	var q holdsQuestion
	if err := ReadJSON(r, maxQuestion, &q); err != nil {
		return nil, err
	}
	if len(q.Blobs) > maxHolds {
		return nil, fmt.Errorf("more than %d blobs: %w", maxHolds, artifact.ErrMalformed)
	}

	a := holdsAnswer{Holds: make([]bool, len(q.Blobs))}
	for i, name := range q.Blobs {
		d, err := artifact.ParseDigest(name.Digest)
		if err != nil {
			return nil, fmt.Errorf("%v: %w", err, artifact.ErrMalformed)
		}
		ref := artifact.Ref{Digest: d, Size: name.Size}
		a.Holds[i] = here.Has(ref)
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

func askHolds(l *peer.Link, log *slog.Logger) func(context.Context, MemberView, []artifact.Ref) ([]bool, error) {
	return func(ctx context.Context, m MemberView, blobs []artifact.Ref) ([]bool, error) {
		var q holdsQuestion
		for _, ref := range blobs {
			q.Blobs = append(q.Blobs, blobName{ref.Digest.String(), ref.Size})
		}
		body, err := json.Marshal(q)
		if err != nil {
			return nil, err
		}

		req := peer.Request{Node: m.ID, Addr: m.Address, Method: http.MethodPost, Path: "/v1/holds"}
		b, err := l.Call(ctx, req, body, 64<<10)
		var a holdsAnswer
		if err == nil {
			err = json.Unmarshal(b, &a)
		}
		if err == nil && len(a.Holds) != len(blobs) {
			err = fmt.Errorf("%d answers for %d blobs", len(a.Holds), len(blobs))
		}
		if err != nil {
			log.Debug("a node did not report which blobs it stores", "node", m.Name, "err", err)
		}
		return a.Holds, err
	}
}
