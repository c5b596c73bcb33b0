package offer

import (
	"bytes"
	"context"
	"io"
	"slices"
	"sort"

	"golang.org/x/mod/semver"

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
	return r.explain(ctx, r.checkZip(ctx, req.Module.Version, zip), req.CachedOnly)
}

func (r rules) checkZip(ctx context.Context, version string, zip fetch.Artifact) error {
	var content io.ReaderAt = zip.File
	if zip.File == nil {
		content = bytes.NewReader(zip.Bytes)
	}
	return r.Module.CheckZip(ctx, version, content, zip.Ref.Size)
}

// withoutRelicensed omits versions from kept until the go command would select one whose licence is
// known to be allowed. all also has the refused versions.
//
// A licence is known only from the zip, so this fetches zips. It does so only if some version has a
// refused licence, because its neighbours are then likely to have one too, or if c.readsLicence is
// set.
func (c *choice) withoutRelicensed(ctx context.Context, kept, all []string) []string {
	isUnread := func(v string) bool { return c.release(v) == v && c.IsLicenceUnread(ctx, v) }
	if c.IsFilteredByCentre() && !c.readsLicence || !slices.ContainsFunc(kept, isUnread) {
		return kept
	}
	if !c.readsLicence && !c.hasRefusedLicence(ctx) {
		return kept
	}

	for len(kept) > 0 {
		selected := c.selectLatest(ctx, kept)
		if !c.RefusesLicence(ctx, selected) && !isUnread(selected) {
			break
		}
		if !c.hasRefusedLicence(ctx) && c.mayDownload(ctx, selected) {
			break
		}

		// The refused versions take part, so that each request probes the same versions.
		isKept := setOf(kept)
		line := filterVersions(all, func(v string) bool {
			isCandidate := isKept[v] && c.compare(v, selected) <= 0
			return semver.Build(v) == semver.Build(selected) && (isCandidate || c.RefusesLicence(ctx, v))
		})
		slices.SortFunc(line, func(a, b string) int { return c.compare(b, a) })

		for _, v := range line[:c.searchLicence(ctx, line, isKept)] {
			c.withheld[v] = true
		}
		isRetracted := c.hiddenRetractions(ctx, all).Contains
		kept = slices.DeleteFunc(kept, func(v string) bool { return c.withheld[v] || isRetracted(v) })
		if slices.Contains(kept, selected) {
			break
		}
	}
	return kept
}

// mayDownload reports whether a version's licence is allowed, or its zip cannot be fetched for now.
// It is false if the source lacks or refuses the zip.
func (c *choice) mayDownload(ctx context.Context, version string) bool {
	if c.readLicence(ctx, version) {
		return true
	}
	return (c.cachedOnly || c.optionalErr != nil) && !c.RefusesLicence(ctx, version)
}

// searchLicence returns the index of a version whose licence is allowed, or len(versions). The
// versions are sorted newest first. It probes in doubling steps and then bisects, so it finds the
// last version before a change of licence with a logarithmic number of zips.
func (c *choice) searchLicence(ctx context.Context, versions []string, isKept map[string]bool) int {
	isAllowed := func(i int) bool {
		return isKept[versions[i]] && !c.RefusesLicence(ctx, versions[i]) && c.readLicence(ctx, versions[i])
	}

	end := slices.IndexFunc(versions, func(v string) bool {
		return isKept[v] && !c.IsLicenceUnread(ctx, v) && !c.RefusesLicence(ctx, v)
	})
	if end < 0 {
		end = len(versions)
	}

	start := 0
	for i := 0; i < end; i = max(2*i, 1) {
		if isAllowed(i) {
			end = i
		} else {
			start = i + 1
		}
	}
	return start + sort.Search(end-start, func(i int) bool { return isAllowed(start + i) })
}

// hasRefusedLicence reports whether the rules refuse the licence of any version of the module.
func (r rules) hasRefusedLicence(ctx context.Context) bool {
	// The state is read again, because this request may have read a licence meanwhile.
	in := r.inputs(nil)
	isCurrent := r.state == r.stateOf(r.path)
	if found, ok := r.refusedLicence.get(in); ok && isCurrent {
		return found
	}

	published, err := r.config.Resolver.Index.Versions(ctx, r.path) // a download reports the error
	found := slices.ContainsFunc(published, func(v string) bool { return r.RefusesLicence(ctx, v) })
	if err == nil && ctx.Err() == nil && isCurrent {
		r.refusedLicence.put(in, found, 0, len(published))
	}
	return found
}

// readLicence reports whether the licence of a version is allowed, and fetches the zip if that is
// needed. After a failure, it reads only stored zips.
func (c *choice) readLicence(ctx context.Context, version string) bool {
	if c.ReadLicence(ctx, version) {
		return !c.RefusesLicence(ctx, version)
	}
	if c.cachedOnly || c.optionalErr != nil {
		return false
	}

	req := artifact.Request{Op: artifact.OpArtifact, Module: c.At(version), Kind: artifact.Zip}
	man, err := c.config.Fetcher.Lookup(ctx, req)
	if err == nil {
		var zip fetch.Artifact
		if zip, err = c.config.Fetcher.Get(c.lookupCtx, req, man); err == nil {
			defer zip.Close()
			err = c.checkZip(ctx, version, zip)
		}
	}

	if artifact.IsFailure(err) {
		c.optionalErr = err
	}
	return err == nil
}
