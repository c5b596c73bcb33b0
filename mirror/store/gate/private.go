package gate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
)

// The first node that fetches a private version computes its go.sum hashes. Committing the version
// appends them to the cluster's own log, and every later fetch must match them.
//
// There is no hash to check the first download against, so it must at least be a valid module and
// not, say, a login page. An invalid file is reported as artifact.ErrMalformed rather than as a
// checksum mismatch.

func (g *Gate) isPrivate(modulePath string) bool {
	return g.config.Private.IsServed(modulePath)
}

var errEntryChanged = fmt.Errorf("the module's private entry changed during the fetch; try again: %w",
	artifact.ErrUnavailable)

// ingestPrivate ingests a whole private version that has no record. If other sums were committed
// first, it raises the alarm and returns artifact.ErrConflict. A version that cannot have a zip is
// committed without one, and the error satisfies artifact.IsNoZip.
func (g *Gate) ingestPrivate(ctx context.Context, mv module.Version, id string, pace Pacer) (artifact.Manifest, error) {
	start := time.Now()
	part := func(k artifact.Kind) *intake {
		return &intake{g: g, kind: k, man: artifact.Manifest{Module: mv}, id: id, pace: pace}
	}
	zip, mod, info := part(artifact.Zip), part(artifact.Mod), part(artifact.Info)
	for _, in := range []*intake{zip, mod, info} {
		defer in.unreserve()
		defer in.endSpread()
	}

	zip.with = []*intake{mod}
	noZip, err := g.fetchPrivate(artifact.WithPin(ctx), zip, mod, info)
	if err != nil {
		err = artifact.ExplainTimeout(ctx, g.log, "the source of this module", err)
		if errors.Is(err, artifact.ErrRefused) {
			err = fmt.Errorf("%v: %w", err, artifact.ErrMalformed)
		}
		return artifact.Manifest{}, err
	}
	if !g.isPrivate(mv.Path) {
		// The module stopped being private during the fetch. The files may therefore have come from
		// the public upstream, and they were not verified against any record.
		return artifact.Manifest{}, errEntryChanged
	}

	first := zip
	if noZip != nil {
		first = mod
		record := artifact.NewOwnRecord(mv, artifact.NoZipSum, artifact.ModSumOf(mod.ref.Digest))
		if zip.man, err = artifact.NewManifest(mv, record); err != nil {
			return artifact.Manifest{}, err
		}
	}

	mod.man = zip.man
	if mod.ref.Size > artifact.MaxInline {
		if err := mod.spreadStored(ctx); err != nil {
			return artifact.Manifest{}, artifact.NotAbsent(err)
		}
	}
	if !info.ref.IsZero() {
		first.with = append(first.with, info)
	}

	won, err := first.publish(ctx)
	if err != nil {
		return artifact.Manifest{}, err
	}
	for _, in := range append(first.with, first) {
		if won.Ref(in.kind) == in.ref {
			in.stored(start)
		}
	}
	return won, noZip
}

// fetchPrivate fetches the three artifacts concurrently, and stores the computed record in zip.man.
// If the zip or go.mod fails, all fetches are canceled. If the info is missing, or lags more than
// graceTime behind the others, it is left for a later request. A non-nil noZip explains why the
// version cannot have a zip.
func (g *Gate) fetchPrivate(ctx context.Context, zip, mod, info *intake) (noZip, err error) {
	asking, cancel := context.WithCancel(ctx)
	defer cancel()
	infoDone := make(chan error, 1)
	go func() { infoDone <- info.fetch(ctx, asking) }()

	all, fetching := errgroup.WithContext(ctx)
	summed := make(chan struct{}) // closed when the hash of the go.mod is known
	zip.modSum = func(ctx context.Context) (string, error) {
		select {
		case <-summed:
			return artifact.ModSumOf(mod.ref.Digest), nil
		case <-fetching.Done():
			// Report an outage, so that the zip is not rejected merely because the go.mod is
			// unavailable.
			return "", fmt.Errorf("its go.mod could not be fetched: %v: %w",
				context.Cause(fetching), artifact.ErrUnavailable)
		}
	}

	all.Go(func() error {
		err := zip.fetch(ctx, fetching)
		if artifact.IsNoZip(err) {
			noZip = err
			return nil
		}
		if !artifact.IsAbsent(err) {
			return err
		}
		// The source has no zip. Wait for the go.mod fetch, and report "not found" only if the
		// go.mod is missing too.
		select {
		case <-summed:
			return fmt.Errorf("its source has the go.mod of this version, and no zip; the record needs both, so put the zip back there: %v: %w",
				err, artifact.ErrUnavailable)
		case <-fetching.Done():
			return err
		}
	})

	all.Go(func() error {
		err := mod.fetch(ctx, fetching)
		if err == nil {
			close(summed)
		}
		return err
	})

	err = all.Wait()
	if err != nil {
		cancel()
	}
	defer time.AfterFunc(graceTime, cancel).Stop()
	infoErr := <-infoDone
	if err == nil && infoErr != nil {
		g.log.Debug("a private version is published without its info",
			"module", info.man.Module.Path, "version", info.man.Module.Version, "err", infoErr)
	}
	return noZip, err
}

// fetch downloads, verifies and stores the artifact. The second context covers only the request to
// the source. Copying to peers continues until ctx is canceled.
func (in *intake) fetch(ctx, fetching context.Context) (err error) {
	defer task.Recover(&err) // a bug must not end the process

	accept := func(body io.Reader, size int64, source string) error { return in.accept(ctx, body, size, source) }
	err = in.g.config.Upstream.Fetch(fetching, in.man.Module, in.kind, accept)
	if err == nil && in.ref.IsZero() {
		err = fmt.Errorf("the source returned no file: %w", artifact.ErrUnavailable)
	}
	return err
}

// recordZip validates the zip of a new private version, and computes the version's record from it.
func (in *intake) recordZip(ctx context.Context, d *store.Draft) error {
	mv := in.man.Module
	sums, err := in.g.sumZip(ctx, d, mv)
	if artifact.IsRefusal(err) {
		return fmt.Errorf("not a module zip: sha256:%v (%d bytes): %w", d.Ref().Digest, d.Size(), err)
	}
	if err != nil {
		return err
	}

	mod, err := in.modSum(ctx)
	if err != nil {
		return err
	}
	// For an import, in.with is empty and this check is skipped. The importer compares the two
	// go.mod files itself, and accepts a mismatch if the operator's go.sum confirms the file.
	if len(in.with) > 0 {
		if err := in.checkWholeMod(ctx, d, in.with[0].small); err != nil {
			return err
		}
	}

	if in.man, err = artifact.NewManifest(mv, artifact.NewOwnRecord(mv, sums.H1, mod)); err != nil {
		return err
	}
	in.g.reached("record")
	return nil
}

// checkWholeMod rejects a go.mod that is a truncated copy of the one inside the zip. Like the go
// command, it allows other differences, which the "ident" attribute in .gitattributes can cause.
func (in *intake) checkWholeMod(ctx context.Context, d *store.Draft, mod []byte) error {
	done, err := in.g.config.Checks.Take(ctx)
	if err != nil {
		return err
	}
	defer done()

	release, err := artifact.ReserveZip(ctx, d, d.Size())
	if err != nil {
		return err
	}
	defer release()

	switch err := CompareMod(d, d.Size(), in.man.Module, mod); {
	case errors.Is(err, ErrModCutShort):
		return fmt.Errorf("%v; repair the version in its source, or import it with a go.sum that confirms it: %w", err, artifact.ErrRefused)
	case errors.Is(err, ErrModDiffers):
		return nil
	default:
		return err
	}
}

// checkNewMod validates the go.mod of a new private version, which has no known hash yet. Like the
// go command, it requires a module directive. The directive may name a different module, as in a
// fork that is used through a replace directive.
func checkNewMod(d *store.Draft) ([]byte, error) {
	b, err := readDraft(d)
	if err != nil {
		return nil, err
	}

	f, err := gomod.Parse(b)
	if err == nil && f.Module == "" {
		err = errors.New("it has no module line")
	}
	if errors.Is(err, gomod.ErrTooLarge) {
		return nil, fmt.Errorf("%v: %w", err, artifact.ErrRefused)
	}
	if err != nil {
		return nil, fmt.Errorf("not a go.mod: %s: %w", artifact.Truncate(err.Error(), 200), artifact.ErrRefused)
	}
	return b, nil
}
