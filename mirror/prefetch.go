package mirror

import (
	"context"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/prefetch"
)

// prefetchHint tells the prefetcher about one request for an artifact, before and after its fetch.
type prefetchHint struct {
	prefetcher    *prefetch.Prefetcher
	run           *prefetch.Run
	file          prefetch.File
	wasPrefetched bool
	isOldZip      bool // its imports are probably stored too
}

func newPrefetchHint(ctx context.Context, p *prefetch.Prefetcher, req artifact.Request,
	man artifact.Manifest) prefetchHint {
	h := prefetchHint{prefetcher: p, file: prefetch.File{Module: req.Module, Kind: req.Kind}}
	h.wasPrefetched = p.IsUnrequested(h.file)
	h.isOldZip = req.Kind == artifact.Zip && !man.Zip.IsZero()

	if !req.CachedOnly {
		h.run = p.Asked(ctx, h.file, !man.Ref(req.Kind).IsZero())
	}
	return h
}

// finish takes the result of the fetch. It corrects the outcome of a prefetched artifact.
func (h prefetchHint) finish(a *fetch.Artifact, err error) {
	if h.wasPrefetched && a.Outcome == artifact.OutcomeHit {
		a.Outcome = artifact.OutcomePrefetched
	}
	if err == nil && !h.isOldZip && (!a.Uncommitted || a.Deferred) {
		h.prefetcher.Served(h.run, h.file, a.Bytes)
	}
}
