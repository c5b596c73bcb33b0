package fetch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard"
	"modmirror/mirror/store/gate"
)

// ImportProven is [Importer.Import] for a public version that comes with its record, so it also
// works offline. The function prove returns that record, verified against a committed tree head.
//
// The go.mod of a refused version can be imported, because builds of other versions need it.
func (im *Importer) ImportProven(ctx context.Context, o gate.Offer, prove func(context.Context) (artifact.Record, error)) error {
	defer im.yield(ctx)
	c, mv := &im.f.config, o.Module
	return im.inFlight(ctx, func(ctx context.Context) error {
		if err := cmp.Or(im.checkName(mv), c.Store.Err(), c.CheckSpace(0)); err != nil {
			return err
		}
		if im.IsPrivate(mv.Path) {
			return fmt.Errorf("it is private in this mirror, and public in the source: %w", artifact.ErrPolicy)
		}
		if o.Zip != nil {
			if err := im.checkAllowed(ctx, mv); err != nil {
				return err
			}
		}
		have, err := im.f.catalog.Manifest(ctx, mv)
		if err == nil && have.Record.IsZero() {
			var r artifact.Record
			if r, err = prove(ctx); err == nil {
				have, err = artifact.NewManifest(mv, r)
			}
		}
		if err == nil {
			err = im.f.gate.Import(ctx, have, o)
		}
		if err == nil {
			im.f.published(ctx, mv)
		}
		return err
	})
}

// ImportGoMod imports the go.mod and the info of a private version, which may be refused or removed.
// Its record gets the hash in o.ZipSum, so the zip can follow later.
func (im *Importer) ImportGoMod(ctx context.Context, o gate.Offer) error {
	c, mv := &im.f.config, o.Module
	if o.Mod == nil || o.Zip != nil {
		return artifact.BadRequest("want a go.mod, and no zip")
	}

	return im.inFlight(ctx, func(ctx context.Context) error {
		if err := cmp.Or(im.checkName(mv), c.Store.Err(), c.CheckSpace(0)); err != nil {
			return err
		}
		if !im.IsPrivate(mv.Path) {
			return fmt.Errorf("it is private in the source; give it a `match` entry under `private`: %w", artifact.ErrPolicy)
		}

		man, err := artifact.NewManifest(mv, artifact.NewOwnRecord(mv, o.ZipSum, artifact.ModSum(o.Mod)))
		if err != nil {
			return err
		}
		have, err := im.f.catalog.Manifest(ctx, mv)
		if err == nil && !have.Record.IsZero() {
			man, err = have.Merge(man)
		}
		if err != nil {
			return err
		}

		if err := im.f.gate.Import(ctx, man, o); err != nil {
			return err
		}
		im.f.published(ctx, mv)
		return nil
	})
}

// checkAllowed returns an error if the rules refuse the zip of mv. A version of unknown age passes:
// an offline mirror cannot fetch it when a hold ends, and the guard holds it once it is stored.
func (im *Importer) checkAllowed(ctx context.Context, mv module.Version) error {
	m, err := im.f.config.Guard.Module(ctx, mv.Path)
	if err == nil {
		_, err = m.Check(ctx, guard.Question{Version: mv.Version, Zip: true})
	}
	if errors.Is(err, guard.ErrUndated) {
		return nil
	}
	return err
}

// ImportListing is [resolve.Resolver.ImportListing].
func (im *Importer) ImportListing(ctx context.Context, path string, list, latest []byte, at time.Time) error {
	return im.f.config.Resolver.ImportListing(ctx, path, list, latest, at)
}
