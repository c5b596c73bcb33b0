package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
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

With --bucket, the node also compares the bucket's listing with the catalog, and reads a sample of
up to 1,000 blobs from it. --limit does not apply to that part, and a restart ends it.

The scrub continues after Ctrl-C and after a restart of the node. Run the command again to watch it,
or with --stop to end it. Each node scrubs its own disk: choose one with --peer, or give --server the
URL of one node, not that of a load balancer.`,
		Args: cobra.NoArgs,
	}

	c := client.TargetFlags(cmd)
	cmd.Flags().Var(&limit, "limit", "`bytes` per second to read, such as 200MB (default: no limit)")
	cmd.Flags().BoolVar(&stop, "stop", false, "stop a scrub that this command started")
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var started api.ScrubStarted
		q := api.ScrubRequest{Speed: int64(limit), Stop: stop}
		err := c.Ask(cmd.Context(), http.MethodPost, "/v1/scrub", q, &started)
		if errors.Is(err, client.ErrNoNode) {
			return fmt.Errorf("%w; to verify a stopped mirror, run modmirror fsck", err)
		}
		if err != nil {
			return err
		}
		if stop {
			return out.result(object{"stopped": true}, "ended; the background scrub verifies the rest\n")
		}

		st, err := watchScrub(cmd.Context(), c, cmd.ErrOrStderr(), started.Asked)
		if err != nil {
			return err
		}
		report := api.ScrubReport{ScrubReport: st}
		if report.Bucket, err = watchBucketScrub(cmd.Context(), c, cmd.ErrOrStderr()); err != nil {
			return err
		}

		err = printResult(out, report, printScrubReport)
		b := report.Bucket
		bucketFailed := b != nil && (!b.Complete || b.Unrepaired > 0)
		if err == nil && (st.Health.Unhealed > 0 || bucketFailed) {
			return client.ErrReported
		}
		return err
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

// watchScrub prints the progress of a scrub until it has ended and the node has tried every repair.
// A scrub survives a restart of the node.
func watchScrub(ctx context.Context, c *client.Target, w io.Writer, asked time.Time) (upkeep.ScrubReport, error) {
	lastAnswer := time.Now()
	var lastLine, ended time.Time

	for {
		var st upkeep.ScrubReport
		err := c.Ask(ctx, http.MethodGet, "/v1/scrub", nil, &st)
		switch {
		case ctx.Err() != nil:
		case err != nil && time.Since(lastAnswer) > scrubRestartWait:
			return st, fmt.Errorf("the scrub continues when the node is back: %w", err)
		case err != nil:
		case st.Done.Equal(asked):
			if ended.IsZero() {
				ended = time.Now()
			}
			if st.Health.Untried == 0 || time.Since(ended) > scrubRepairWait {
				return st, nil
			}
		case st.Asked.Equal(asked) && st.Part == "" && st.Broken != "":
			return st, fmt.Errorf("a part of the data cannot be checked yet, and the node will retry; the rest is verified: %s",
				st.Broken)
		case !st.Asked.Equal(asked) && c.Server.URL != "":
			return st, errors.New("another command ended the scrub, or a load balancer chose another node; " +
				"give --server the URL of one node")
		case !st.Asked.Equal(asked):
			return st, errors.New("another command ended the scrub; the background scrub verifies the rest")
		}

		if err == nil {
			lastAnswer = time.Now()
		}
		if time.Since(lastLine) >= scrubPrintEvery && ctx.Err() == nil {
			lastLine = time.Now()
			if err != nil {
				fmt.Fprintf(w, "the node does not answer now: %v\n", err)
			} else {
				fmt.Fprintln(w, scrubLine(st))
			}
		}

		if !artifact.Sleep(ctx, scrubPoll) {
			return st, errors.New("the scrub continues on the node: run the command again to watch it, or with --stop to end it")
		}
	}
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
		s += "; THE DISK DOES NOT ANSWER since " + st.Stuck.Local().Format(time.DateTime)
	}
	if st.Broken != "" {
		s += "; cannot check yet: " + st.Broken
	}
	return s
}

func printScrubbed(w io.Writer, st upkeep.ScrubReport) error {
	var err error
	say := func(format string, args ...any) {
		if err == nil {
			_, err = fmt.Fprintf(w, format+"\n", args...)
		}
	}

	say("%s, %s read; %s damaged in this scrub, %d not repaired",
		artifact.Count(st.Blobs, "blob"), disk.Size(st.Bytes), artifact.Count(st.Found, "blob"), st.Health.Unhealed)
	printUnrepaired(st.Health, func(_, format string, args ...any) { say(format, args...) })
	return err
}

func printScrub(st upkeep.ScrubReport, row rowFunc) {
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
			what, u.Damage, u.Found.Local().Format(time.DateTime), artifact.Count(u.Tries, "time"), u.Error)
	}
	if more := h.Unhealed - len(h.List); more > 0 {
		row("", "and %d more", more)
	}
}
