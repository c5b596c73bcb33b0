package cli

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/replicate/catalog"
)

func clusterFinalizeCommand() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "finalize",
		Short: "Make an upgrade permanent, and turn on its new features",
		Long: `For 7 days after the last node was upgraded, you can roll back to the previous release. Features
that need a new data format are off during that time. This command turns them on now. Afterwards,
a rollback needs a restore: see docs/upgrade.md#roll-back.

Run it on any one node, or on a single node. It asks for confirmation. The exit code is 0 if nothing
is left to do, and 1 if a node has not been upgraded yet.`,
		Args: cobra.NoArgs,
	}

	node := client.Flags(cmd)
	out := outputFlag(cmd)
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		view, err := node.View(cmd.Context())
		if err != nil {
			return err
		}
		if view.Level.Newest < catalog.NewestLevel { // that node would consider its own level final
			return fmt.Errorf("the upgrade is not complete: %s runs an older release than this command; upgrade every node",
				view.NameOf(view.From))
		}

		req := api.FinalizeRequest{By: client.Actor(), DryRun: true}
		level, err := api.Finalize.Call(cmd.Context(), node, req)
		if err != nil {
			return err
		}
		if level.Rollback == nil {
			return out.result(object{"level": level.Now, "changed": false},
				"nothing is left to do: the cluster is at feature level %d\n", level.Now)
		}

		fmt.Fprintf(out, "This raises the feature level from %d to %d now, instead of at %s.\n",
			level.Now, level.Newest, level.Rollback.Until.Format(time.RFC3339))
		fmt.Fprintf(out, "It turns on: %s.\n", strings.Join(level.Rollback.Pending, "; "))
		fmt.Fprintln(out, "The previous release can then no longer read the data, so a rollback needs a restore.")
		if !yes {
			if err := confirm(cmd.InOrStdin(), out, "finalize"); err != nil {
				return err
			}
		}

		req.DryRun = false
		if level, err = api.Finalize.Call(cmd.Context(), node, req); err != nil {
			return err
		}
		return out.result(object{"level": level.Newest, "changed": level.Rollback != nil},
			"done: the cluster is at feature level %d\n", level.Newest)
	}
	return cmd
}
