package mirror

import (
	"context"
	"fmt"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/fetch/offer"
)

// OwnSumDB is the cluster's own checksum database. It leaves permission checks to the mirror.
type OwnSumDB interface {
	offer.Signer
	// Has reports whether the database is served under this name.
	Has(ctx context.Context, name string) bool
	// Head returns the newest tree head.
	Head(ctx context.Context, name string) (*artifact.OwnName, error)
	// Lookup returns a version's record together with a signed tree head. If the version is not in
	// the database yet, it obtains the record by calling prove. It must hide private versions
	// unless the private argument is true.
	Lookup(ctx context.Context, name string, m module.Version, private bool,
		prove func(context.Context) (artifact.Record, error)) ([]byte, error)
	// Tile returns a tile, and reports whether a signed tree head covers it, which makes the tile
	// immutable.
	Tile(ctx context.Context, name, path string) (data []byte, signed bool, err error)
}

func (c *Config) gosumdb(ctx context.Context) string {
	if c.OwnSumDB == nil {
		return ""
	}
	return c.OwnSumDB.GOSUMDB(ctx)
}

// serveOwnSumDB serves /sumdb/NAME/PATH from the cluster's own checksum database.
func (m *Mirror) serveOwnSumDB(w *response, name, path string, cachedOnly bool) (err error) {
	var a *answer
	switch {
	case strings.HasPrefix(path, "lookup/"):
		a, err = m.ownLookup(w.request.Context(), w, name, path, cachedOnly)
	case strings.HasPrefix(path, "tile/"):
		a, err = m.ownTile(m.traced(w).Context(), w, name, path)
	case path == "supported", path == "latest", path == "checkpoint":
		a, err = m.ownHead(m.traced(w).Context(), name, path)
	default:
		err = artifact.NotExist("this checksum database has /supported, /latest, /checkpoint, /lookup and /tile")
	}

	// A fetch can take minutes, and a hit may follow retries, so the credential may be invalid by now.
	if err == nil && (w.outcome != artifact.OutcomeHit || w.watch.Err() != nil) {
		err = w.watch.Check()
	}
	if err != nil {
		return err
	}
	return w.send(a)
}

// ownHead serves the signed tree head of the cluster's checksum database for /latest and
// /checkpoint. For /supported, it returns an empty body.
func (m *Mirror) ownHead(ctx context.Context, name, path string) (*answer, error) {
	head, err := m.config.OwnSumDB.Head(ctx, name)
	if err != nil {
		return nil, err
	}

	var body []byte
	switch path {
	case "latest":
		body = head.Note
	case "checkpoint":
		body = head.Checkpoint
		// An edge fetches the checkpoint after the tree head, so it may not have one yet.
		if len(body) == 0 {
			return nil, fmt.Errorf("this node has no checkpoint of %s yet: %w", name, artifact.ErrUnavailable)
		}
	}
	return newAnswer(body, typeText, noStore), nil
}

// ownLookup answers lookup/MODULE@VERSION from the cluster's checksum database, if the client may
// read the module. It starts over if the configuration of private modules changes meanwhile.
func (m *Mirror) ownLookup(ctx context.Context, w *response, name, path string, cachedOnly bool) (*answer, error) {
	mv, err := parseLookup(path)
	if err != nil {
		w.hidePath = !m.config.Private.IsEmpty()
		return nil, artifact.BadRequest("want /lookup/<module>@<version>: %v", err)
	}

	if err := m.mayRead(&w.reader, mv.Path); err != nil {
		return nil, err
	}
	if err := m.guard.CheckShadowed(ctx, mv); err != nil {
		return nil, err
	}
	m.watchCredential(&w.reader)

	ctx = trace.With(ctx, &m.traceOf(w).Trace)

	// Without a configuration entry for the module, this node cannot know who may read its private
	// versions, so they must stay hidden. See private.Unlisted.
	listed := m.config.Private.Of(mv.Path) != nil
	body, err := m.config.OwnSumDB.Lookup(ctx, name, mv, listed, func(ctx context.Context) (artifact.Record, error) {
		w.outcome = artifact.OutcomeMiss
		return m.fetcher.Record(ctx, mv, cachedOnly)
	})
	if err == nil && m.config.Private.IsServed(mv.Path) {
		// Before this path was configured as private, a lookup may have logged the record of an
		// outsider's public module. Serve the record only if the private source has the same
		// content.
		_, err = m.fetcher.Record(ctx, mv, cachedOnly)
	}
	if err == nil {
		_, err = m.storedAlias(ctx, &w.reader, mv)
	} else {
		goMod := artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Mod, CachedOnly: cachedOnly}
		err = m.hideVersions(ctx, &w.reader, goMod, err)
	}

	if m.privateConfigChanged(&w.reader) && ctx.Err() == nil {
		return m.ownLookup(ctx, w, name, path, cachedOnly)
	}
	return newAnswer(body, typeText, shortCached), err
}

func parseLookup(path string) (m module.Version, err error) {
	path, version, _ := strings.Cut(strings.TrimPrefix(path, "lookup/"), "@")
	if m.Path, err = module.UnescapePath(path); err != nil {
		return m, err
	}
	if m.Version, err = module.UnescapeVersion(version); err != nil {
		return m, err
	}

	if module.CanonicalVersion(m.Version) != m.Version {
		return m, fmt.Errorf("version %q is not canonical", m.Version)
	}
	_, major, _ := module.SplitPathVersion(m.Path)
	return m, module.CheckPathMajor(m.Version, major)
}

func (m *Mirror) ownTile(ctx context.Context, w *response, name, path string) (*answer, error) {
	contentType, cacheControl := typeBinary, noStore
	// Data tiles contain records, which reveal private module paths, so the client must have access
	// to all private modules.
	if strings.Contains(path, "/data/") {
		contentType = typeText
		if err := m.logIn(&w.reader, private.All); err != nil {
			return nil, err
		}
	}

	data, signed, err := m.config.OwnSumDB.Tile(ctx, name, path)
	if signed {
		cacheControl = immutable
	}
	return newAnswer(data, contentType, cacheControl), err
}
