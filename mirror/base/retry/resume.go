package retry

import (
	"context"
	"time"

	"modmirror/mirror/base/stall"
)

// Resume calls f, which continues a download, for as long as the download makes progress. kept
// returns the number of bytes that need not be sent again.
//
// An attempt that brought new bytes is no outage, so the next one begins at once, with a new retry
// window. Without any progress, f is called only once, and the outermost caller retries as usual.
// That caller finds its window used up if Resume has retried in vain.
func (l Loop) Resume(ctx context.Context, kept func() int64, f func(context.Context) error) (err error) {
	most := kept()
	attempt := func() (progressed bool) {
		start := time.Now()
		err = f(ctx)

		added := max(kept()-most, 0)
		most += added
		return stall.IsProgress(added, time.Since(start))
	}

	for progressed := attempt(); progressed && Of(err) != nil && ctx.Err() == nil; {
		brokeAt := time.Now()
		lastErr := l.Do(ctx, func(context.Context) error {
			if progressed = attempt(); progressed {
				return nil
			}
			if fault := Of(err); fault != nil {
				return finalError(err, fault, brokeAt)
			}
			return err
		})
		if !progressed {
			return lastErr
		}
	}
	return err
}
