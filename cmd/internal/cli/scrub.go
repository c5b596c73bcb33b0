package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
	"modmirror/mirror/base/units"
	"modmirror/mirror/store/upkeep"
)

func scrubCommand() *cobra.Command {
	var limit config.Rate
	var stop bool
	cmd := &cobra.Command{
		Use:   "scrub",
		Short: "Verify the stored data of a running node and repair it",
		Long: `Verify all stored data of a running node now, and show the progress. The node also does this slowly
in the background (--scrub-every). Damaged files are quarantined and fetched again from another node
or the upstream. The exit code is 1 if some are not repaired yet.

With --bucket, the node also compares the bucket's listing with the catalog, and reads the catalog's
backup and up to 1,000 blobs from it. --limit does not apply to that part, and a restart ends it.

The scrub continues after Ctrl-C and after a restart of the node. Run the command again to watch it,
or with --stop to end it. Each node scrubs its own disk: choose one with --peer, or give --server the
URL of one node, not that of a load balancer.`,
		Args: cobra.NoArgs,
	}

	target := client.TargetFlags(cmd)
	cmd.Flags().Var(&limit, "limit", "`bytes` per second to read, such as 200MB (default: no limit)")
	cmd.Flags().BoolVar(&stop, "stop", false, "stop a scrub that this command started")
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		req := api.ScrubRequest{Speed: int64(limit), Stop: stop}
		started, err := api.Scrub.Call(cmd.Context(), target, req)
		if errors.Is(err, client.ErrNoNode) {
			return fmt.Errorf("%w; to verify a stopped mirror, run modmirror fsck", err)
		}
		if err != nil {
			return err
		}
		if stop {
			return out.result(object{"stopped": true}, "stopped; the background scrub verifies the rest\n")
		}

		st, err := watchScrub(cmd.Context(), target, cmd.ErrOrStderr(), started.Asked)
		if err != nil {
			return err
		}
		report := api.ScrubReport{ScrubReport: st}
		if report.Bucket, err = watchBucketScrub(cmd.Context(), target, cmd.ErrOrStderr()); err != nil {
			return err
		}

		err = printResult(out, report, printScrubReport)
		b := report.Bucket
		bucketFailed := b != nil && (!b.Complete || b.Unrepaired > 0)
		return cmp.Or(err, failIf(st.Health.Unhealed > 0 || bucketFailed))
	}
	return cmd
}

const (
	scrubPoll        = time.Second
	scrubPrintEvery  = 10 * time.Second // interval between progress messages
	scrubRestartWait = 5 * time.Minute  // how long to wait for a node that does not answer
	// scrubRepairWait is how long to wait for outstanding repairs after the scrub has finished.
	scrubRepairWait = 5 * time.Minute
)

// watchScrub polls the node and prints the progress of a scrub, until the scrub has finished and
// the node has attempted every repair. The scrub is identified by the time at which it was
// requested. A scrub resumes after a restart of the node, so watchScrub tolerates failed requests
// for up to scrubRestartWait.
func watchScrub(ctx context.Context, target *client.Target, w io.Writer,
	requestedAt time.Time) (upkeep.ScrubReport, error) {
	lastAnswer := time.Now()
	var lastPrint, finishedAt time.Time

	for {
		report, err := api.ShowScrub.Call(ctx, target, api.None{})
		st := report.ScrubReport
		interrupted := ctx.Err() != nil // reported by the Sleep below
		if !interrupted && err != nil && time.Since(lastAnswer) > scrubRestartWait {
			return st, fmt.Errorf("the scrub continues when the node is back: %w", err)
		}

		if !interrupted && err == nil {
			if st.Done.Equal(requestedAt) {
				if finishedAt.IsZero() {
					finishedAt = time.Now()
				}
				if st.Health.Untried == 0 || time.Since(finishedAt) > scrubRepairWait {
					return st, nil
				}
			} else if err := checkScrubRunning(target, st, requestedAt); err != nil {
				return st, err
			}
		}

		if err == nil {
			lastAnswer = time.Now()
		}
		if time.Since(lastPrint) >= scrubPrintEvery && ctx.Err() == nil {
			lastPrint = time.Now()
			if err != nil {
				fmt.Fprintf(w, "the node does not respond now: %v\n", err)
			} else {
				fmt.Fprintln(w, scrubLine(st))
			}
		}

		if !task.Sleep(ctx, scrubPoll) {
			return st, errors.New("the scrub continues on the node: run the command again to watch it, or with --stop to end it")
		}
	}
}

// checkScrubRunning returns an error if the unfinished scrub that was requested at requestedAt has
// been stopped, or cannot finish for now.
func checkScrubRunning(target *client.Target, report upkeep.ScrubReport, requestedAt time.Time) error {
	if !report.Asked.Equal(requestedAt) {
		if target.Server.URL != "" {
			return errors.New("another command stopped the scrub, or a load balancer chose another node; " +
				"give --server the URL of one node")
		}
		return errors.New("another command stopped the scrub; the background scrub verifies the rest")
	}

	if report.Part == "" && report.Broken != "" {
		return fmt.Errorf("a part of the data cannot be checked yet, and the node will retry; the rest is verified: %s",
			report.Broken)
	}
	return nil
}

func scrubLine(st upkeep.ScrubReport) string {
	s := fmt.Sprintf("%d of %d blobs, %s of %s read",
		st.Blobs-st.Left, st.Blobs, disk.Size(st.Bytes-st.LeftBytes), disk.Size(st.Bytes))
	if st.Speed > 0 {
		s += fmt.Sprintf(", %s/s", disk.Size(st.Speed))
	}
	if !st.ETA.IsZero() {
		s += ", done at " + st.ETA.Local().Format(time.DateTime)
	}

	if h := st.Health; h.Bad > 0 || h.Unhealed > 0 {
		s += fmt.Sprintf("; %d damaged, %d repaired, %d not repaired", h.Bad, h.Healed, h.Unhealed)
	}
	if !st.Stuck.IsZero() {
		s += "; THE DISK IS UNRESPONSIVE since " + st.Stuck.Local().Format(time.DateTime)
	}
	if st.Broken != "" {
		s += "; cannot check yet: " + st.Broken
	}
	return s
}

func printScrubSummary(w io.Writer, st upkeep.ScrubReport) {
	fmt.Fprintf(w, "%s, %s read; %s damaged in this scrub, %d not repaired\n",
		units.Count(st.Blobs, "blob"), disk.Size(st.Bytes), units.Count(st.Found, "blob"), st.Health.Unhealed)
	printUnrepaired(st.Health, func(_, format string, args ...any) { fmt.Fprintf(w, format+"\n", args...) })
}

// printScrubStatus prints the "scrub" rows of "modmirror status".
func printScrubStatus(st upkeep.ScrubReport, row rowFunc) {
	switch {
	case !st.Asked.IsZero():
		row("scrub", "on request since %s: %s", st.Asked.Local().Format(time.DateTime), scrubLine(st))
	case st.Every == 0:
		row("scrub", "only on request (--scrub-every 0); %s", scrubLine(st))
	default:
		row("scrub", "every %s: %s", strings.Replace(st.Every.String(), "h0m0s", "h", 1), scrubLine(st))
	}

	switch {
	case !st.Oldest.IsZero():
		row("", "everything was read since %s", st.Oldest.Local().Format(time.DateTime))
	case st.Every > 0 || !st.Asked.IsZero():
		row("", "the first round is not done yet")
	}

	if st.Late {
		row("", "TOO SLOW: the scrub will not finish within %s; raise --scrub-limit, or run modmirror scrub", st.Every)
	}
	printUnrepaired(st.Health, row)
}

// printUnrepaired lists the damaged blobs that are not repaired yet.
func printUnrepaired(h upkeep.Health, row rowFunc) {
	for _, u := range h.List {
		what := u.Digest
		if u.Module != "" {
			what = fmt.Sprintf("%s@%s %s (sha256:%s)", u.Module, u.Version, u.Kind, u.Digest)
		}
		row("", "NOT REPAIRED: %s: %s, found %s, tried %s: %s",
			what, u.Damage, u.Found.Local().Format(time.DateTime), units.Count(u.Tries, "time"), u.Error)
	}
	if more := h.Unhealed - len(h.List); more > 0 {
		row("", "and %d more", more)
	}
}
