package shadow

import (
	"context"
	"log/slog"
	"time"

	"modmirror/mirror/artifact"
)

// watchRest is the minimum interval between recounts in [Finder.Watch].
const watchRest = time.Second

// Undecided returns the number of versions awaiting an operator's decision, as of the last count.
func (f *Finder) Undecided() int {
	if f == nil {
		return 0
	}
	return int(f.undecided.Load())
}

// Watch keeps [Finder.Undecided] up to date until ctx is done. It recounts whenever the catalog or
// the private module configuration changes, and logs an error if the count increases.
func (f *Finder) Watch(ctx context.Context, log *slog.Logger) {
	if f == nil {
		return
	}

	for {
		replaced, changed := f.private.Changed(), f.catalog.Wake()
		start := time.Now()
		if len(f.private.Served()) == 0 {
			changed = nil // without private modules, catalog changes are irrelevant
		}

		before := f.Undecided()
		if f.Count(ctx) == nil && f.Undecided() > before {
			log.Error("public versions are stored under a private entry, and may be a stranger's code; "+
				"see modmirror private shadowed", "versions", f.Undecided())
		}

		if !artifact.Sleep(ctx, max(watchRest, 20*time.Since(start))) {
			return
		}
		select {
		case <-changed:
		case <-replaced:
		case <-ctx.Done():
			return
		}
	}
}

// Count recomputes the number that [Finder.Undecided] returns. On error, the previous number is
// kept.
func (f *Finder) Count(ctx context.Context) error {
	if f == nil {
		return nil
	}

	f.counting.Lock()
	defer f.counting.Unlock()

	all, err := f.All(ctx)
	if err != nil {
		return err
	}

	var n int64
	for _, v := range all {
		if v.Ownership == artifact.Undecided {
			n++
		}
	}
	f.undecided.Store(n)
	return nil
}
