package offer

import (
	"bytes"
	"context"
	"io"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/guard"
)

// CheckZip returns an error if the rules refuse the licence in the zip that was opened for req.
func (f *Filter) CheckZip(ctx context.Context, req artifact.Request, zip fetch.Artifact) error {
	r, err := f.rulesOf(ctx, req.Module.Path, guard.Alias{})
	if err != nil {
		return err
	}

	var content io.ReaderAt = zip.File
	if zip.File == nil {
		content = bytes.NewReader(zip.Bytes)
	}
	return r.explain(ctx, r.Module.CheckZip(ctx, req.Module.Version, content, zip.Ref.Size), req.CachedOnly)
}

// newestWithAllowedLicence is like newest, but skips the versions whose licence is not known. After
// a module has changed its licence, the previous version is likely to be refused too.
func (c *choice) newestWithAllowedLicence(ctx context.Context) (string, error) {
	published, err := c.config.Resolver.Index.Versions(ctx, c.path)
	if err != nil {
		return "", err
	}

	isRetracted := c.hiddenRetractions(ctx, published).Contains
	for _, v := range slices.Backward(slices.SortedFunc(slices.Values(published), c.compare)) {
		if !isRetracted(v) && !c.IsRetracted(v) && c.ReadLicence(ctx, v) && c.checkLocally(ctx, v) == nil {
			return v, nil
		}
	}
	return "", nil
}
