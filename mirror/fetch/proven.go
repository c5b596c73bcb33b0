package fetch

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard"
	"modmirror/mirror/store/gate"
)

// checkProvenUpload is the part of [Importer.checkUpload] for a public version that is uploaded
// with its record. If the upload has no zip, it is accepted even if the rules refuse the version.
// The go command may need that go.mod to load a module graph in which it then selects another
// version.
func (im *Importer) checkProvenUpload(ctx context.Context, o gate.Offer) (man artifact.Manifest, _ error) {
	if im.IsServed(o.Module.Path) {
		return man, fmt.Errorf("it is private in this mirror, and public in the source: %w", artifact.ErrPolicy)
	}
	if o.Zip != nil {
		if err := im.checkAllowed(ctx, o.Module); err != nil {
			return man, err
		}
	}
	return im.fetcher.catalog.Manifest(ctx, o.Module)
}

// checkGoModUpload is the part of [Importer.checkUpload] for a private version that is uploaded
// without its zip. It accepts even a version that is refused or removed. The record takes the zip's
// hash from o.ZipSum, so that the zip can be imported later.
func (im *Importer) checkGoModUpload(ctx context.Context, o gate.Offer) (man artifact.Manifest, _ error) {
	mv := o.Module
	if o.Mod == nil || o.Zip != nil {
		return man, artifact.BadRequest("want a go.mod, and no zip")
	}
	if !im.IsServed(mv.Path) {
		return man, fmt.Errorf("it is private in the source; give it a `match` entry under `private`: %w",
			artifact.ErrPolicy)
	}

	man, err := artifact.NewManifest(mv, artifact.NewOwnRecord(mv, o.ZipSum, artifact.ModSum(o.Mod)))
	if err != nil {
		return man, err
	}

	current, err := im.fetcher.catalog.Manifest(ctx, mv)
	if err != nil || current.Record.IsZero() {
		return man, err
	}
	return current.Merge(man)
}

// checkAllowed returns an error if the rules refuse the zip of mv. If the policy requires a minimum
// age and the version's age is unknown, it accepts the zip. Otherwise an offline mirror would still
// lack the zip when the version is old enough, since it cannot fetch. The minimum age no longer
// applies once the zip is stored.
func (im *Importer) checkAllowed(ctx context.Context, mv module.Version) error {
	err := im.fetcher.config.Guard.Check(ctx, mv.Path, guard.Alias{}, guard.Question{Version: mv.Version, Zip: true})
	if errors.Is(err, guard.ErrAgeUnknown) {
		return nil
	}
	return err
}

// ImportDeletedTags calls [resolve.Resolver.ImportDeletedTags].
func (im *Importer) ImportDeletedTags(ctx context.Context, path string, versions []string) error {
	return im.fetcher.config.Resolver.ImportDeletedTags(ctx, path, versions)
}

// ImportListing stores the version list and @latest response that another mirror had for a module
// at the given time. See [resolve.Resolver.ImportListing].
func (im *Importer) ImportListing(ctx context.Context, path string, list, latest []byte, at time.Time) error {
	return im.fetcher.config.Resolver.ImportListing(ctx, path, list, latest, at)
}
