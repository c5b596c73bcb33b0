package gate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"modmirror/mirror/artifact"
)

// Verify is like [Gate.Ingest] for a new artifact of a public module, but stops after step 4. It
// sends nothing to peers. [Gate.Publish] does the remaining steps.
func (g *Gate) Verify(ctx context.Context, current artifact.Manifest, k artifact.Kind) (*Verified, error) {
	ctx, end := g.measure(ctx)
	defer end()

	if err := cmp.Or(g.config.Store.Err(), g.config.CheckSpace(0)); err != nil {
		return nil, err
	}

	in := &intake{gate: g, kind: k, noSpread: true}
	defer in.unreserve()
	if err := in.fetchWithRecord(ctx, current); err != nil {
		return nil, err
	}
	if g.config.Private.IsServed(current.Module.Path) {
		return nil, errEntryChanged
	}
	return in.verified(), nil
}

// Recheck verifies an artifact that was read back from disk, and trusts nothing in it. The error
// matches [ErrLost] or artifact.ErrVerification if the artifact is permanently unusable.
func (g *Gate) Recheck(ctx context.Context, saved Verified) (*Verified, error) {
	man, err := artifact.NewManifest(saved.Manifest.Module, saved.Manifest.Record)
	if err != nil || man.Record.IsOwn() {
		return nil, fmt.Errorf("it has no valid public record: %w", artifact.ErrVerification)
	}
	saved.Manifest = man

	v, err := g.reprove(ctx, saved)
	if err != nil {
		return nil, err
	}
	return v, g.recheckBytes(ctx, v)
}

func (g *Gate) recheckBytes(ctx context.Context, v *Verified) error {
	if v.Small == nil {
		if err := g.config.Store.DurableIntact(ctx, v.Ref); artifact.IsAbsent(err) || errors.Is(err, artifact.ErrDamaged) {
			return fmt.Errorf("%w: %v", ErrLost, err)
		}
		a := &admission{gate: g, mv: v.Manifest.Module, kind: v.Kind, ref: v.Ref, expected: v.Manifest}
		return a.checkStored(ctx)
	}

	valid := v.Kind == artifact.Mod && artifact.ModSum(v.Small) == v.Manifest.ModSum
	if v.Kind == artifact.Info {
		canonical, err := artifact.CanonicalInfo(v.Small, v.Manifest.Module)
		valid = err == nil && bytes.Equal(canonical, v.Small)
	}
	if !valid || artifact.RefOf(v.Small) != v.Ref {
		return fmt.Errorf("its bytes do not match its record: %w", artifact.ErrVerification)
	}
	return nil
}

// reprove returns v with a proven record. It looks the record up again unless a committed tree head
// includes it.
func (g *Gate) reprove(ctx context.Context, v Verified) (*Verified, error) {
	if g.proveRecord(ctx, v.Manifest) == nil {
		return &v, nil
	}
	if g.config.Checksums == nil {
		return nil, artifact.ErrOffline
	}

	man, err := g.lookUp(ctx, v.Manifest.Module)
	if err != nil {
		return nil, artifact.NotAbsent(err)
	}
	if man.ZipSum != v.Manifest.ZipSum || man.ModSum != v.Manifest.ModSum {
		return nil, fmt.Errorf("the checksum database has other hashes for it: %w", artifact.ErrVerification)
	}
	v.Manifest = man
	return &v, nil
}
