package server

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"net/http"
	"path/filepath"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
	"modmirror/mirror/web/browse/index"
	"modmirror/mirror/web/pages"
	"modmirror/replicate"
)

// indexWait is how long a page waits for the index before it answers with a partial result.
const indexWait = 2 * time.Second

// openSearch opens the search index, and returns the handler for /search and /dependents/.
func (n *Node) openSearch() http.Handler {
	file := filepath.Join(n.config.DataDir, "search.gz")
	x := index.New(indexCatalog{n.replica.Retention, n.catalog()}, file, n.traffic.Answered)
	n.parts.onClose(x.Close)

	licence := n.modules.licences.Of
	if n.backup.HasCache() {
		licence = n.modules.licences.Known // a page view must not fill the cache from the bucket
	}
	return pages.NewSearch(pages.SearchConfig{
		Site:      n.website.site,
		Stored:    n.website.stored,
		Index:     x,
		Inventory: n.website.pages.Inventory,
		Licence:   licence,
		Wait:      indexWait,
		Who:       n.ledger.ClientsOf,
	})
}

// indexCatalog gives the search index access to the stored versions. It implements [index.Catalog].
type indexCatalog struct {
	replicate.Retention
	nodeCatalog
}

func (c indexCatalog) Len() int64 {
	seq, _ := c.Root()
	return seq
}

func (c indexCatalog) IsPrivate(man artifact.Manifest) bool {
	return c.n.privateModules.IsPrivate(man.Module.Path) || resolve.IsUnlisted(c.n.privateModules, man)
}

func (c indexCatalog) PrivateEpoch() uint64 { return c.n.privateModules.Epoch() }

// Served returns the manifest of a version, or the zero manifest if the mirror refuses to serve it.
func (c indexCatalog) Served(ctx context.Context, mv module.Version) (artifact.Manifest, error) {
	refusal, err := c.n.modules.guard.Refusal(ctx, mv)
	if refusal != "" || err != nil && !errors.Is(err, guard.ErrAgeUnknown) {
		return artifact.Manifest{}, err
	}
	return c.Manifest(ctx, mv)
}

func (c indexCatalog) Open(ctx context.Context, ref artifact.Ref) (index.File, error) {
	if data, err := c.Inline(ctx, ref.Digest); !errors.Is(err, fs.ErrNotExist) {
		return inlineFile{bytes.NewReader(data)}, err
	}

	f, err := c.n.storage.store.OpenContext(ctx, ref)
	if errors.Is(err, fs.ErrNotExist) && c.n.backup.HasCache() {
		return nil, index.ErrInBucket
	}
	return f, err
}

func (c indexCatalog) OpenInBucket(ctx context.Context, ref artifact.Ref) (index.File, error) {
	return c.n.modules.blobs.OpenInBucket(ctx, ref)
}

type inlineFile struct{ *bytes.Reader }

func (inlineFile) Close() error { return nil }
