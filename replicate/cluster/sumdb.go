package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"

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
	// choice of node depends on the requested path.
	first string
}

// SumDB returns a client that queries the named checksum database through other nodes.
func (a *Asker) SumDB(database string) SumDB { return SumDB{asker: a, database: database} }

// SumOwner returns a client that looks up m in the named checksum database through the version's
// owner. ok is false if this node should do the lookup itself.
func (a *Asker) SumOwner(database string, m module.Version) (s SumDB, ok bool) {
	ranking := a.owners.Local(m.String())
	if len(ranking.Ahead) == 0 {
		return SumDB{}, false
	}
	return SumDB{asker: a, database: database, first: ranking.Ahead[0].Name}, true
}

// String implements [fmt.Stringer].
func (s SumDB) String() string {
	if s.first != "" {
		return "node " + s.first + ", which queries " + s.database
	}
	return "the nodes that query " + s.database
}

// Get fetches path from the checksum database through the node that owns this request; see
// [Owners].
func (s SumDB) Get(ctx context.Context, path string, limit int64) ([]byte, error) {
	q := newSumDBCall(s.database, path)
	r := askOwners(ctx, s.asker, q, s.asker.owners.Local(q.key))
	switch {
	case !r.final && r.err != nil:
		return nil, fmt.Errorf("%s: %s: all of them failed: %w", s, path, r.err)
	case !r.final:
		return nil, fmt.Errorf("%s: none of them responds: %w", s, artifact.ErrUnavailable)
	case r.err != nil:
		return nil, fmt.Errorf("%s: %s: %w", s, path, r.err)
	case int64(len(r.value)) > limit:
		return nil, fmt.Errorf("%s: %s of more than %d bytes: %w", s, path, limit, artifact.ErrMalformed)
	}
	return r.value, nil
}

// newSumDBCall builds the request for a path of a checksum database. The lookup of a version is
// sent to the node that also fetches the version's artifacts. That node needs the record anyway, so
// the database is asked only once. The caller must verify the response.
func newSumDBCall(database, path string) ownerCall[[]byte] {
	key := "sumdb " + database + path
	if m, ok := parseLookup(path); ok {
		key = m.String()
	}
	return ownerCall[[]byte]{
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
	modulePath, pathErr := module.UnescapePath(escPath)
	version, versionErr := module.UnescapeVersion(escVersion)
	return module.Version{Path: modulePath, Version: version}, ok && pathErr == nil && versionErr == nil
}

// Tiles is a sumdb.Source that reads the checksum database tiles stored on one peer.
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
			out = append(out, Tiles{Link: l, Node: o, Database: database})
		}
	}
	return out
}

// String implements [fmt.Stringer].
func (t Tiles) String() string { return "node " + t.Node.Name + " at " + t.Node.Address }

// Get downloads the tile at path from the peer, reading at most limit bytes.
func (t Tiles) Get(ctx context.Context, path string, limit int64) ([]byte, error) {
	req := peer.Request{Node: t.Node.ID, Addr: t.Node.Address, Path: "/sumdb/" + t.Database + path}
	b, err := t.Link.Call(ctx, req, nil, limit)
	var status *peer.StatusError
	switch {
	case err == nil:
		return b, nil
	case errors.As(err, &status) && status.Code == http.StatusNotFound:
		return nil, fmt.Errorf("%s does not store it: %w", t, fs.ErrNotExist)
	case ctx.Err() != nil:
		return nil, fmt.Errorf("%s: %w", t, ctx.Err())
	}
	return nil, fmt.Errorf("%s: %w: %w", t, err, artifact.ErrUnavailable)
}
