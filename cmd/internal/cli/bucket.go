package cli

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
	"modmirror/replicate/backup/continuous"
)

// takeOverWait is the timeout for "bucket take-over". It is long because the node downloads one
// catalog and uploads another.
const takeOverWait = time.Hour

func bucketCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "bucket",
		Short: "Manage the continuous backup in a bucket",
		Args:  cobra.NoArgs,
		RunE:  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}

	cmd.AddCommand(takeOverCommand())
	return cmd
}

func takeOverCommand() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "take-over",
		Short: "Make this cluster the one that writes to its --bucket",
		Long: `A cluster writes no backup while its prefix has commits that it lacks, or belongs to another cluster
that runs. This command decides for this cluster. Use it to take the prefix back from a trial, or to
go on from older data. To keep the bucket's commits instead, use modmirror restore.

Stop the other cluster first. Then run the command on any one running node. It lists the changes in
the bucket that this cluster lacks, and asks for confirmation. Within --bucket-keep, restore --at can
still bring them back.`,
		Example: `  modmirror bucket take-over`,
		Args:    cobra.NoArgs,
	}

	c, out := client.Flags(cmd), outputFlag(cmd)
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx, cancel := context.WithTimeout(cmd.Context(), takeOverWait)
		defer cancel()

		var done api.TakeOver
		q := api.TakeOverRequest{By: client.Actor(), DryRun: !yes}
		if err := c.Ask(ctx, http.MethodPost, "/v1/take-over", q, &done); err != nil {
			return err
		}
		if done.Owned {
			return out.result(done, "nothing is left to do: no other cluster or history has %s\n", done.Bucket)
		}
		printDifference(out, done.Difference)

		if !yes {
			if err := confirm(cmd.InOrStdin(), out, "take-over"); err != nil {
				return err
			}

			q.DryRun = false
			done = api.TakeOver{}
			if err := c.Ask(ctx, http.MethodPost, "/v1/take-over", q, &done); err != nil {
				return err
			}
		}
		return out.result(done, "this cluster now writes its backup to %s\n", done.Bucket)
	}
	return cmd
}

func printDifference(w io.Writer, d continuous.Difference) {
	if d.Unknown != "" {
		fmt.Fprintf(w, "! the changes in %s cannot be listed: %s\n", d.Bucket, artifact.PlainText(d.Unknown))
		return
	}

	fmt.Fprintf(w, "%s has the backup of cluster %s, as of %s\n",
		d.Bucket, artifact.PlainText(d.Owner), d.Moment.Format(time.RFC3339))
	lines := 0
	undone := func(what string, all ...string) {
		for _, one := range all {
			lines++
			fmt.Fprintf(w, "! undone: %s %s\n", what, artifact.PlainText(one))
		}
	}
	undone("the revocation of the token of", d.Revoked...)
	undone("the removal of", d.Removed...)
	undone("the malware block of", d.Blocked...)
	if d.Policy > 0 {
		undone("policy", fmt.Sprint(d.Policy))
	}
	undone("the creation of the token", d.Tokens...)
	undone("the publication of", d.Some...)
	if more := d.Versions - len(d.Some); more > 0 {
		undone("the publication of", artifact.Count(more, "more version"))
	}

	switch {
	case d.Forked:
		fmt.Fprintln(w,
			"! the own checksum database has signed other records there, so every client must change GOSUMDB; "+
				"a restore from the bucket avoids that")
	case lines == 0:
		fmt.Fprintln(w, "this cluster has all its versions, tokens, removals and its policy")
	}
}

func unbindCommand() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "unbind",
		Short: "Keep signing after the bucket or its records are lost",
		Long: `With --own-sumdb-bucket, the own checksum database signs only what is in its bucket. If that bucket
is gone for good, or has lost the records, this command lets signing go on under the same GOSUMDB.
Nodes with --own-sumdb-bucket then write all records to their present --bucket.

The bucket also keeps two clusters from signing under one name. So make sure that no restored or
recovered copy of this cluster runs or has run. Then run the command on any one running node.`,
		Example: `  modmirror sumdb unbind`,
		Args:    cobra.NoArgs,
	}

	c, out := client.Flags(cmd), outputFlag(cmd)
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var names []api.Unbound
		q := api.UnbindRequest{By: client.Actor(), DryRun: true}
		if err := c.Ask(cmd.Context(), http.MethodPost, "/v1/unbind", q, &names); err != nil {
			return err
		}
		if len(names) == 0 {
			return out.result(object{"names": names}, "nothing is left to do: no name depends on a bucket\n")
		}

		for _, n := range names {
			fmt.Fprintf(out, "%s stops relying on its records in %s. If another cluster has signed under this name, its clients get a security error.\n",
				n.Name, n.Bucket)
			if n.Inherited {
				fmt.Fprintf(out, "! %s is from before a restore: it continues only if --bucket has its newer records, or by its witnesses\n",
					n.Name)
			}
		}
		if !yes {
			if err := confirm(cmd.InOrStdin(), out, "unbind"); err != nil {
				return err
			}
		}

		q.DryRun = false
		if err := c.Ask(cmd.Context(), http.MethodPost, "/v1/unbind", q, &names); err != nil {
			return err
		}
		return out.result(object{"names": names}, "done; modmirror status shows when signing has resumed\n")
	}
	return cmd
}
