package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/task"
	"modmirror/mirror/base/units"
	"modmirror/replicate/backup/tend"
)

// bucketRepairWait is how long the command keeps waiting if bucket repairs make no progress.
const bucketRepairWait = time.Minute

// watchBucketScrub prints progress while the node scrubs its bucket. It returns once the scrub is
// over and any repairs have finished or stalled. The result is nil if the node has no bucket.
func watchBucketScrub(ctx context.Context, c *client.Target, w io.Writer) (*tend.Status, error) {
	var last tend.Status
	lastChange, lastLine := time.Now(), time.Now()

	for {
		report, err := api.ShowScrub.Call(ctx, c, api.None{})
		if err != nil || report.Bucket == nil {
			return nil, err
		}

		// st.Asked is true until the requested scrub has finished.
		st := report.Bucket
		if st.Asked || st.Unrepaired != last.Unrepaired {
			last = *st
			lastChange = time.Now()
		}
		awaitsRepairs := st.Complete && st.Unrepaired != 0 && time.Since(lastChange) <= bucketRepairWait
		if !st.Asked && !awaitsRepairs {
			return st, nil
		}

		if time.Since(lastLine) >= scrubPrintEvery {
			lastLine = time.Now()
			fmt.Fprintln(w, "bucket:", bucketScrubLine(st))
		}
		if !task.Sleep(ctx, scrubPoll) {
			return nil, errors.New("the scrub of the bucket continues on the node: run the command with --stop to end it")
		}
	}
}

func bucketScrubLine(st *tend.Status) string {
	return fmt.Sprintf("%s listed, %d read; %s lost or damaged, %d not repaired",
		units.Count(st.Listed, "blob"), st.Read, units.Count(st.Found, "version"), st.Unrepaired)
}

func printScrubReport(w io.Writer, r api.ScrubReport) error {
	printScrubSummary(w, r.ScrubReport)
	if r.Bucket == nil {
		return nil
	}

	line := bucketScrubLine(r.Bucket)
	if !r.Bucket.Complete {
		reason := printable.Text(cmp.Or(r.Bucket.Error, "the node has restarted"))
		line += "\nthe scrub of the bucket is INCOMPLETE: " + reason + "; run the command again"
	} else if r.Bucket.Unrepaired > 0 {
		line += "\nthe leader keeps trying to upload them; see modmirror cluster status"
	}
	if r.Bucket.Complete && r.Bucket.LostHistory {
		line += "\n! objects in log/ or catalog/ were lost or damaged: the latest state can be restored, " +
			"but restore --at fails for some earlier times"
	}

	_, err := fmt.Fprintln(w, "bucket:", line)
	return err
}

// printBucketScrub prints the progress of an unfinished bucket scrub, or else the time of the last
// completed one, if known.
func printBucketScrub(st *tend.Status, row rowFunc) {
	if st == nil {
		return
	}

	switch {
	case st.Asked || !st.Complete && st.Listed > 0:
		row("", "scrub so far: %s", bucketScrubLine(st))
	case !st.Done.IsZero():
		row("", "last scrub at %s", st.Done.Local().Format(time.DateTime))
	}
}
