package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/sumdb/own"
)

func clusterFinalizeCommand() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "finalize",
		Short: "Make an upgrade permanent, and turn on its new features",
		Long: `If a release has a higher feature level, the cluster keeps its level for 7 days after the last node
was upgraded, so that you can roll back. Features that need a new data format are off during that
time. This command turns them on now. Afterwards, a rollback to a release with a lower level needs a
restore: see docs/upgrade.md#roll-back. If the previous release has the same level, you can go back
to it at any time.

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

		status, err := api.ShowStatus.Call(cmd.Context(), node, api.None{})
		if err != nil {
			return err
		}
		previewFinalize(out, level, status, view.Nodes)
		if err := out.confirmUnless(yes, "finalize"); err != nil {
			return err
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

// previewFinalize tells the operator what the end of the rollback window gains and costs.
func previewFinalize(w io.Writer, level replicate.Level, status api.Status, members []cluster.MemberView) {
	fmt.Fprintf(w, "This raises the feature level from %d to %d now, instead of at %s.\n",
		level.Now, level.Newest, level.Rollback.Until.Format(time.RFC3339))
	fmt.Fprintf(w, "It turns on: %s.\n", strings.Join(level.Rollback.Pending, "; "))

	needs := "a restore"
	if status.Centre != nil {
		needs = "an empty data directory"
	}
	fmt.Fprintf(w, "A release with feature level %d can then no longer read the data, so a rollback to it needs %s.\n",
		level.Now, needs)

	isInUse := func(n own.NameStatus) bool { return n.State != own.Retired }
	if db := status.OwnSumDB; db != nil && slices.ContainsFunc(db.Names, isInUse) {
		fmt.Fprintln(w, "That rollback also changes every client's GOSUMDB, "+
			"unless the private checksum database continues from the bucket (--own-sumdb-bucket).")
	}

	var down []string
	for _, m := range members {
		if !m.Alive {
			down = append(down, m.Name)
		}
	}
	if len(down) > 0 {
		fmt.Fprintf(w, "These members are down or unreachable: %s. "+
			"Bring them back first, in case the upgrade is the cause.\n", strings.Join(down, ", "))
	}
}
