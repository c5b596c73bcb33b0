package backup

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/units"
)

// listWithoutSource names the lost versions that cannot be fetched again: uploads, and those whose
// tag is deleted. It omits those that the operator has removed, or has left out by going back.
func (r *restore) listWithoutSource(ctx context.Context, c *checkedCatalog) error {
	var lost []LostVersion
	if !r.goesBack() {
		lost = slices.Clone(r.report.Lost)
	}

	for _, mv := range r.report.withoutBlob {
		publisher, err := c.Provenance(ctx, mv)
		if err != nil {
			return err
		}
		facts, err := c.ModuleFacts(ctx, mv.Path, mv.Version)
		if err != nil {
			return err
		}
		lost = append(lost, LostVersion{
			Module:     mv.Path,
			Version:    mv.Version,
			Uploaded:   publisher.By != "",
			TagDeleted: isTagDeleted(facts, mv.Version),
			Removed:    r.report.keepsRemoved(mv.String()),
		})
	}

	var uploads, untagged []string
	for _, v := range lost {
		switch {
		case v.Removed:
		case v.Uploaded:
			uploads = append(uploads, v.name())
		case v.TagDeleted:
			untagged = append(untagged, v.name())
		}
	}

	r.report.LostUploads = slices.Compact(slices.Sorted(slices.Values(uploads)))
	r.report.LostUntagged = slices.Compact(slices.Sorted(slices.Values(untagged)))
	return nil
}

// isTagDeleted reports whether a mirror has fetched a version from git, and then found its tag deleted. A
// follower has no such version, because its source still serves it.
func isTagDeleted(facts modfacts.Facts, version string) bool {
	return slices.Contains(facts.FromGit, version) && facts.IsUntagged(version)
}

// Err returns an error if the restore has lost files that no source has.
func (r RestoreReport) Err() error {
	var counts []string
	if n := len(r.LostUploads); n > 0 {
		counts = append(counts, units.Count(n, "upload"))
	}
	if n := len(r.LostUntagged); n > 0 {
		counts = append(counts, units.Count(n, "version")+" without a tag")
	}
	if len(counts) == 0 {
		return nil
	}

	first := slices.Concat(r.LostUploads, r.LostUntagged)[0]
	return fmt.Errorf("the restore has lost %s, which no source has; the first is %s. The rest is restored: follow the steps above",
		strings.Join(counts, " and "), printable.Line(first))
}
