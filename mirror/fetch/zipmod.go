package fetch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/gate"
)

// The gate commits a zip with its go.mod. This file adds the go.mod to the remaining zips: those
// that an earlier release has stored, and those whose go.mod is large or differs from the zip's.

const (
	modSearchInterval = time.Second      // between searches for zips without a go.mod
	modRetryInterval  = 10 * time.Minute // replaces it after a failure

	modCursorFile = "gomods.json"
	maxModCursor  = 64 << 10 // size limit of modCursorFile, in bytes
	modCursorStep = 1000     // changes between two writes of modCursorFile
)

// getModOfStoredZip returns an unpublished go.mod whose zip is published.
func (f *Fetcher) getModOfStoredZip(ctx context.Context, req artifact.Request, man artifact.Manifest,
	openErr error) (Artifact, error) {
	if f.config.Store.Has(man.Zip) {
		a, zipErr := f.takeModFromZip(ctx, man)
		if zipErr == nil {
			return a, nil
		}
		a, sourceErr := f.getMissing(ctx, req, man, openErr)
		return a, explainMissingMod(sourceErr, zipErr)
	}

	// The source sends a go.mod sooner than a peer or the bucket sends a zip.
	a, sourceErr := f.getMissing(ctx, req, man, openErr)
	if sourceErr == nil || f.config.NoOtherCopies {
		return a, sourceErr
	}
	a, zipErr := f.takeModFromZip(ctx, man)
	if zipErr == nil {
		return a, nil
	}
	return a, explainMissingMod(sourceErr, zipErr)
}

// explainMissingMod returns sourceErr, unless that would report a failure to use the zip as a 404.
func explainMissingMod(sourceErr, zipErr error) error {
	if artifact.IsAbsent(sourceErr) && artifact.IsFailure(zipErr) {
		return zipErr
	}
	return sourceErr
}

// takeModFromZip publishes and opens the go.mod in a published zip.
func (f *Fetcher) takeModFromZip(ctx context.Context, man artifact.Manifest) (Artifact, error) {
	mv, flights := man.Module, f.config.Flights
	job := flights.Job("unzip "+flight.Key(artifact.Mod, mv), flights.ZipBudget, flights.PeerRequests)
	published, outcome, err := flight.Do(ctx, job, func(ctx context.Context) (artifact.Manifest, error) {
		return f.ingestModOfZip(ctx, man)
	})

	if u, ok := errors.AsType[*gate.UncommittedError](err); ok {
		return f.openUncommitted(u.Verified)
	}
	if err != nil {
		return Artifact{}, fmt.Errorf("%s %s: %w", mv, artifact.Mod, err)
	}
	return f.openFetched(ctx, fetchResult{man: published}, artifact.Mod, outcome)
}

func (f *Fetcher) ingestModOfZip(ctx context.Context, man artifact.Manifest) (artifact.Manifest, error) {
	if err := f.pending.errorOf(artifact.Mod, man.Module); err != nil {
		return man, err
	}

	zip, err := f.OpenZip(ctx, man)
	if err != nil {
		return man, artifact.NotAbsent(err)
	}
	if zip == nil {
		return man, artifact.ErrNoSpace
	}
	defer zip.Close()

	if man, err = f.gate.IngestModOfZip(ctx, man, zip); err != nil {
		return man, f.keepUncommitted(err)
	}
	f.NotePublished(ctx, man.Module)
	return man, nil
}

// modCursor is the position of the search for zips without a go.mod. It only saves work: reading a
// large catalog again takes seconds.
type modCursor struct {
	Catalog string `json:"catalog"`
	Next    int64  `json:"next"` // the first change that may need a go.mod
}

// StoreMissingMods stores the go.mod of each zip that lacks one, until ctx is done. Lists and pages
// need these files before any client requests them. Only the leader does this work.
//
// The search resumes after a restart with the same catalogID. That value must change whenever the
// node could see other changes at the same sequence numbers.
func (f *Fetcher) StoreMissingMods(ctx context.Context, catalogID string, isLeader func() bool) {
	saved := f.readModCursor(catalogID)
	next := saved.Next
	for task.Sleep(ctx, modSearchInterval) {
		if !isLeader() {
			continue
		}

		var ok bool
		next, ok = f.storeModsFrom(ctx, next)
		if next >= saved.Next+modCursorStep {
			saved.Next = next
			f.writeModCursor(saved)
		}
		if !ok {
			task.Sleep(ctx, modRetryInterval)
		}
	}
}

// readModCursor returns the start of the catalog unless a usable cursor is stored.
func (f *Fetcher) readModCursor(catalogID string) modCursor {
	var c modCursor
	if err := f.config.Store.ReadJSON(modCursorFile, maxModCursor, &c); err == nil && c.Catalog == catalogID {
		return c
	}
	return modCursor{Catalog: catalogID}
}

func (f *Fetcher) writeModCursor(c modCursor) {
	b, err := json.Marshal(c)
	if err == nil {
		err = f.config.Store.WriteFile(modCursorFile, b)
	}
	if err != nil {
		f.config.Log.Debug("cannot save the position of the search for missing go.mod files", "err", err)
	}
}

// storeModsFrom handles the changes from a sequence number on, and returns the number at which to
// continue. If ok is false, that change has failed, and another attempt may store more files.
func (f *Fetcher) storeModsFrom(ctx context.Context, seq int64) (next int64, ok bool) {
	next, ok = seq, true
	for change, err := range f.config.Changes.Changes(ctx, seq) {
		if err != nil { // the catalog reports its own damage
			ok = false
			continue
		}

		if err := f.storeModOf(ctx, change.Manifest); artifact.IsFailure(err) {
			mv := change.Manifest.Module
			f.config.Log.Debug("cannot store the go.mod of a stored zip yet",
				"module", mv.Path, "version", mv.Version, "err", err)
			ok = false
		}
		if ok {
			next = change.Seq + 1
		}
	}
	return next, ok
}

func (f *Fetcher) storeModOf(ctx context.Context, man artifact.Manifest) error {
	if man.Zip.IsZero() || !man.Mod.IsZero() {
		return nil
	}
	req := artifact.Request{Op: artifact.OpArtifact, Module: man.Module, Kind: artifact.Mod}
	return f.Ensure(trace.Background(ctx, "prefetch"), req)
}
