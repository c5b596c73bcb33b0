package website

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/web/browse/index"
	"modmirror/mirror/web/pages"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// indexWait is how long a page waits for the index before it answers with a partial result.
const indexWait = 2 * time.Second

// OpenSearch opens the search index, and returns the handler for /search and /dependents/. The
// caller must call closeIndex.
func (w *Website) OpenSearch() (_ http.Handler, closeIndex func()) {
	c := w.config
	file := filepath.Join(c.Settings.DataDir, "search.gz")
	x := index.New(w.Indexed, file, c.Traffic.Answered)

	licence := c.Licences.Of
	if c.Backup.HasCache() {
		licence = c.Licences.Known // a page view must not fill the cache from the bucket
	}
	return pages.NewSearch(pages.SearchConfig{
		Site:      w.Site,
		Stored:    w.Stored,
		Index:     x,
		Inventory: w.Pages.Inventory,
		Licence:   licence,
		Wait:      indexWait,
		Who:       c.Ledger.ClientsOf,
		Advised:   w.advisedModules,
	}), x.Close
}

// advisedModules implements [pages.SearchConfig.Advised]. It reads all paths, because a feed may spell
// one differently.
func (w *Website) advisedModules(r *http.Request, id string) (pages.Advised, error) {
	c := w.config
	found, partial := c.Feeds.Lookup(c.Feeds.RightsOf(c.Guard, r), id)
	if len(found) == 0 {
		return pages.Advised{}, nil
	}

	isFailing := func(f advisory.Status) bool { return f.Error != "" }
	result := pages.Advised{Known: true, Partial: partial || slices.ContainsFunc(c.Feeds.Status(), isFailing)}
	for after := ""; ; {
		page, err := c.Replica.Catalog.Modules(r.Context(), "", after, catalog.MaxModules)
		if err != nil || len(page) == 0 {
			return result, err
		}

		for _, path := range page {
			if slices.ContainsFunc(found, func(a *advisory.Advisory) bool { return a.Concerns(path) }) {
				result.Paths = append(result.Paths, path)
			}
		}
		after = page[len(page)-1]
	}
}

// indexCatalog gives the search index access to the stored versions. It implements [index.Catalog].
type indexCatalog struct {
	replicate.Retention
	replicate.Reader
	config *Config
}

func (c indexCatalog) Len() int64 {
	seq, _ := c.Root()
	return seq
}

func (c indexCatalog) IsPrivate(man artifact.Manifest) bool {
	return c.config.Private.IsConfigured(man.Module.Path) || c.config.Private.IsUnlisted(man)
}

func (c indexCatalog) PrivateEpoch() uint64 { return c.config.Private.Epoch() }

func (c indexCatalog) Latest(ctx context.Context, path string, stored, candidates []string) (string, error) {
	return c.config.Mirror.Viewer().BestStored(ctx, path, stored, candidates)
}

// RulesEpoch adds the end of the next waiver, which the guard's epoch does not show.
func (c indexCatalog) RulesEpoch(ctx context.Context) uint64 {
	const anyPath = ""
	epoch := c.config.Guard.Epoch()
	rules, _ := c.config.Guard.Module(ctx, anyPath) // Latest reports the error
	return epoch + uint64(rules.NextWaiverEnd().Unix())
}

func (c indexCatalog) TagsEpoch(path string) uint64 {
	return c.FactsEpoch(path)
}

// Served returns the manifest of a version, or the zero manifest if the mirror refuses to serve it.
func (c indexCatalog) Served(ctx context.Context, mv module.Version) (artifact.Manifest, error) {
	refusal, err := c.config.Guard.Refusal(ctx, mv)
	if refusal != "" || err != nil && !errors.Is(err, guard.ErrAgeUnknown) {
		return artifact.Manifest{}, err
	}
	return c.Manifest(ctx, mv)
}

func (c indexCatalog) Open(ctx context.Context, ref artifact.Ref) (index.File, error) {
	if data, err := c.Inline(ctx, ref.Digest); !errors.Is(err, fs.ErrNotExist) {
		return inlineFile{bytes.NewReader(data)}, err
	}

	f, err := c.config.Store.OpenContext(ctx, ref)
	if errors.Is(err, fs.ErrNotExist) && c.config.Backup.HasCache() {
		return nil, index.ErrInBucket
	}
	return f, err
}

func (c indexCatalog) OpenInBucket(ctx context.Context, ref artifact.Ref) (index.File, error) {
	return c.config.Blobs.OpenInBucket(ctx, ref, artifact.NewBackground())
}

type inlineFile struct{ *bytes.Reader }

func (inlineFile) Close() error { return nil }
