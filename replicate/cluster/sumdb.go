package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

// SumDB is a sumdb.Source that queries a checksum database indirectly, through the node that owns
// each request. See [Owners].
type SumDB struct {
	asker    *Asker
	database string
	// first is the name of the node that is asked first, for use in messages. It is empty if the
	// node depends on the requested path.
	first string
}

// SumDB returns a client that queries the named checksum database through other nodes.
func (a *Asker) SumDB(database string) SumDB { return SumDB{asker: a, database: database} }

// SumOwner returns a client that looks up m in the named checksum database through the version's
// owner. ok is false if this node should do the lookup itself.
func (a *Asker) SumOwner(database string, m module.Version) (s SumDB, ok bool) {
	t := a.owners.Of(m.String())
	if len(t.Ahead) == 0 {
		return SumDB{}, false
	}
	return SumDB{a, database, t.Ahead[0].Name}, true
}

// String implements [fmt.Stringer].
func (s SumDB) String() string {
	if s.first != "" {
		return "node " + s.first + ", which asks " + s.database
	}
	return "the nodes that ask " + s.database
}

// Get asks the owner to fetch path from the database.
func (s SumDB) Get(ctx context.Context, path string, limit int64) ([]byte, error) {
	q := sumQuestion(s.database, path)
	r := askOwners(ctx, s.asker, q, s.asker.owners.Of(q.key))
	switch {
	case !r.ok && r.err != nil:
		return nil, fmt.Errorf("%s: %s: all of them failed: %w", s, path, r.err)
	case !r.ok:
		return nil, fmt.Errorf("%s: none of them answers: %w", s, artifact.ErrUnavailable)
	case r.err != nil:
		return nil, fmt.Errorf("%s: %s: %w", s, path, r.err)
	case int64(len(r.value)) > limit:
		return nil, fmt.Errorf("%s: %s of more than %d bytes: %w", s, path, limit, artifact.ErrMalformed)
	}
	return r.value, nil
}

// sumQuestion builds the request for a path of a checksum database. A lookup uses the same
// ownership key as the version's artifacts, so that one node looks the record up once for all of
// them. The caller must verify the response.
func sumQuestion(database, path string) question[[]byte] {
	key := "sumdb " + database + path
	if m, ok := parseLookup(path); ok {
		key = m.String()
	}
	return question[[]byte]{
		key:   key,
		path:  "/v1/sum",
		body:  request{Database: database, Query: path},
		parse: func(_ peer.Member, answer []byte) ([]byte, error) { return answer, nil },
	}
}

// parseLookup returns the module version of a /lookup/ path.
func parseLookup(path string) (m module.Version, ok bool) {
	rest, ok := strings.CutPrefix(path, "/lookup/")
	escPath, escVersion, _ := strings.Cut(rest, "@")
	modulePath, errPath := module.UnescapePath(escPath)
	version, errVersion := module.UnescapeVersion(escVersion)
	return module.Version{Path: modulePath, Version: version}, ok && errPath == nil && errVersion == nil
}

// Tiles is a sumdb.Source for the tiles that one peer stores.
type Tiles struct {
	Link     *peer.Link
	Node     peer.Member
	Database string
}

// Tiles returns one tile source for each reachable peer, nearest first.
func (c *Cluster) Tiles(database string) (out []Tiles) {
	l, m := c.config.Link, c.config.Members
	for _, o := range m.Nearest() {
		if s, ok := m.Seen(o.ID); ok && s.Healthy {
			out = append(out, Tiles{l, o, database})
		}
	}
	return out
}

// String implements [fmt.Stringer].
func (t Tiles) String() string { return "node " + t.Node.Name + " at " + t.Node.Address }

// Get returns the tile at a path.
func (t Tiles) Get(ctx context.Context, path string, limit int64) ([]byte, error) {
	req := peer.Request{Node: t.Node.ID, Addr: t.Node.Address, Path: "/sumdb/" + t.Database + path}
	b, err := t.Link.Call(ctx, req, nil, limit)
	var status *peer.StatusError
	switch {
	case err == nil:
		return b, nil
	case errors.As(err, &status) && status.Code == http.StatusNotFound:
		return nil, fmt.Errorf("%s does not hold it: %w", t, fs.ErrNotExist)
	case ctx.Err() != nil:
		return nil, fmt.Errorf("%s: %w", t, ctx.Err())
	}
	return nil, fmt.Errorf("%s: %w: %w", t, err, artifact.ErrUnavailable)
}

// ownWait is the timeout for asking a peer for a tile or lookup from the cluster's own checksum
// database.
const ownWait = 5 * time.Second

// ownQuestion is the body of POST /v1/own.
type ownQuestion struct {
	Name    string `json:"name"`
	Path    string `json:"path"`    // relative to /sumdb/NAME/
	Private bool   `json:"private"` // the client may read private records of the module
}

// HandleOwn registers the function that handles requests from [RaftLog.AskOwn]. The function must
// not forward them to other nodes.
func (l *RaftLog) HandleOwn(answer func(ctx context.Context, name, path string, private bool) ([]byte, error)) {
	l.Link.Handle("POST /v1/own", Answering(func(r *http.Request) (any, error) {
		var q ownQuestion
		if err := ReadJSON(r, 8<<10, &q); err != nil {
			return nil, err
		}
		return answer(r.Context(), q.Name, q.Path, q.Private)
	}))
}

// AskOwn gets a tile or a lookup for the cluster's own checksum database from a member that has
// applied more of the Raft log than this node. If no member can answer, the error matches
// [artifact.ErrUnavailable].
func (l *RaftLog) AskOwn(ctx context.Context, name, path string, private bool) ([]byte, error) {
	question, err := json.Marshal(ownQuestion{name, path, private})
	if err != nil {
		return nil, err
	}
	own, err := l.Replica.Catalog.Applied(ctx)
	if err != nil {
		return nil, err
	}

	applied := map[string]uint64{}
	ahead := slices.DeleteFunc(l.Members.Nearest(), func(m peer.Member) bool {
		s, seen, ok := l.Members.LastStatus(m.ID)
		applied[m.ID] = s.Applied
		// Always consider the leader. It may be ahead even if its last status, which can be seconds
		// old, does not show that.
		mayBeAhead := s.Applied > own || s.ActiveLeader
		return !ok || !seen.Healthy || !mayBeAhead
	})
	slices.SortStableFunc(ahead, func(a, b peer.Member) int { return cmp.Compare(applied[b.ID], applied[a.ID]) })

	for _, m := range ahead[:min(len(ahead), 2)] {
		if b, err := l.askOwn(ctx, m, question); err == nil {
			return b, nil
		}
	}
	return nil, fmt.Errorf("no other node has the answer: %w", artifact.ErrUnavailable)
}

func (l *RaftLog) askOwn(ctx context.Context, m peer.Member, question []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, ownWait)
	defer cancel()
	ctx, stop := l.Members.WhileAlive(ctx, m)
	defer stop()

	req := peer.Request{Node: m.ID, Addr: m.Address, Method: http.MethodPost, Path: "/v1/own"}
	return l.Link.Call(ctx, req, question, maxAnswer)
}
