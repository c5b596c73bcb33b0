package shadow

import (
	"context"
	"log/slog"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// minRecountInterval is the minimum interval between recounts in [Finder.Watch].
const minRecountInterval = time.Second

// Undecided returns the number of public versions that are stored under a private module path and
// await an operator's decision, as of the last call to [Finder.Count].
func (f *Finder) Undecided() int { return int(f.undecided.Load()) }

// Watch keeps [Finder.Undecided] up to date until ctx is done. It recounts whenever the catalog or
// the private module configuration changes, and logs an error if the count increases.
func (f *Finder) Watch(ctx context.Context, log *slog.Logger) {
	for {
		configChanged := f.private.Changed()
		catalogChanged := f.catalog.Wake()
		start := time.Now()
		if len(f.private.Served()) == 0 {
			catalogChanged = nil // without private modules, catalog changes are irrelevant
		}

		before := f.Undecided()
		if f.Count(ctx) == nil && f.Undecided() > before {
			log.Error("public versions are stored under a private entry, and may be a stranger's code; "+
				"see modmirror private shadowed", "versions", f.Undecided())
		}

		// Sleep 20 times as long as the count took, so that counting takes under 5% of the time.
		if !task.Sleep(ctx, max(minRecountInterval, 20*time.Since(start))) {
			return
		}
		select {
		case <-catalogChanged:
		case <-configChanged:
		case <-ctx.Done():
			return
		}
	}
}

// Count recomputes the number that [Finder.Undecided] returns. On error, the previous number is
// kept.
func (f *Finder) Count(ctx context.Context) error {
	f.countMu.Lock()
	defer f.countMu.Unlock()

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
