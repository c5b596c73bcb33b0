package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/units"
	"modmirror/mirror/remote/feed"
)

func followCommand(build config.Build) *cobra.Command {
	node := config.Node{Build: build}
	once := false
	cmd := &cobra.Command{
		Use:   "follow URL",
		Short: "Run a mirror that follows another mirror",
		Long: `Run an independent mirror that copies all modules of the mirror at URL, and new ones as they appear.
It reads that mirror's /index and verifies every file against the checksum database. It takes the
flags of serve. URL is the default of --upstream.

It blocks the versions that the other mirror has removed. It does not enforce that mirror's policy
and tokens; for those, see modmirror edge --keep-all.

After a restart, it continues where it stopped. Versions that fail are retried later, and modmirror
status shows them.

With --once, it prints a summary and exits: with 0 if all modules are copied, with 1 if some are
missing. See docs/remote-sites.md, and modmirror export for air-gapped sites.`,
		Example: `  modmirror follow https://mirror.example.com --follow-limit 5MB`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			node.Follow.URL = args[0]
			if once {
				return followOnce(cmd, &node)
			}
			return runServe(cmd.Context(), cmd, &node)
		},
	}

	node.Flags(cmd.Flags())
	_ = cmd.Flags().MarkHidden("follow") // the URL is given as a positional argument instead
	cmd.Flags().BoolVar(&once, "once", false, "exit when all modules are copied, or the source is down for about 5 minutes")
	return cmd
}

// followOnce runs a node until all modules are copied, and prints a summary.
func followOnce(cmd *cobra.Command, c *config.Node) error {
	ctx, cancel := context.WithCancel(cmd.Context())
	defer cancel()

	// These need no lock, because runServe succeeds only after the follower has returned.
	var status feed.Status
	var followErr error
	ended := false
	c.Follow.Once = func(st feed.Status, err error) {
		status = st
		followErr = err
		ended = true
		cancel()
	}

	if err := runServe(ctx, cmd, c); err != nil {
		return err
	}

	if !ended || cmd.Context().Err() != nil {
		return errors.New("stopped before all modules were copied; run the command again to continue")
	}
	printFollowSummary(cmd.OutOrStdout(), status)
	return followErr
}

// printFollowSummary prints the result of "modmirror follow --once".
func printFollowSummary(w io.Writer, st feed.Status) {
	fmt.Fprintf(w,
		"followed %s: complete through %s; %d entries, %d of them excluded; %d versions refused, %d unavailable\n",
		st.Source, feed.DisplayTime(st.Through), st.Entries, st.Skipped, st.Refused, st.Failed)
	printFollowFailures(st, func(format string, args ...any) { fmt.Fprintf(w, format+"\n", args...) })
}

// printFollowFailures lists the versions that could not be copied from the followed mirror.
func printFollowFailures(st feed.Status, line func(format string, args ...any)) {
	for _, o := range st.Retries {
		what := "unavailable"
		if o.Refused {
			what = "REFUSED"
		}
		line("%s@%s: %s, %d tries: %s",
			printable.Text(o.Path), printable.Text(o.Version), what, o.Tries, printable.Text(o.Reason))
	}
	if more := st.Refused + st.Failed - len(st.Retries); more > 0 {
		line("and %d more, see feed.json in the data directory", more)
	}
}

// printFollowStatus prints the node's progress in copying the mirror that it follows, if any.
func printFollowStatus(st *feed.Status, row rowFunc) {
	if st == nil {
		return
	}

	text := fmt.Sprintf("%s: %s, complete through %s",
		printable.Text(st.Source), printable.Text(st.State), feed.DisplayTime(st.Through))
	if st.Rechecking {
		text = fmt.Sprintf("%s: %s, rechecking all versions against the current rules",
			printable.Text(st.Source), printable.Text(st.State))
	} else if st.Behind >= 0 {
		text += fmt.Sprintf(", %s behind", units.Count(st.Behind, "change"))
	}
	if !st.LastRead.IsZero() {
		text += fmt.Sprintf(", read %s ago", time.Since(st.LastRead).Round(time.Second))
	}
	row("follows", "%s", text)

	if st.Error != "" {
		row("", "%s", printable.Text(st.Error))
	}
	if st.Changed != "" {
		row("", "! %s", printable.Text(st.Changed))
	}
	printFollowFailures(*st, func(format string, args ...any) { row("", format, args...) })
}
