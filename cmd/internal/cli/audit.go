package cli

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/base/printable"
	"modmirror/replicate/catalog"
)

func clusterAuditCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "audit",
		Short: "Show the audit log",
		Long: `Show who performed sensitive operations, such as a restore or a recovery, with time and reason.
Every node keeps the last 1000 entries. To read a stopped node, set --data-dir.`,
		Args: cobra.NoArgs,
	}

	target := client.TargetFlags(cmd)
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		all, err := readAudits(cmd, target)
		if err != nil {
			return err
		}
		return printResult(out, all, printAudits)
	}
	return cmd
}

// readAudits reads the audit log of a running or stopped node.
func readAudits(cmd *cobra.Command, target *client.Target) (all []catalog.Audit, err error) {
	ctx, cancel := context.WithTimeout(cmd.Context(), api.Timeout)
	defer cancel()

	remote, err := target.UsesServer()
	if err != nil {
		return nil, err
	}

	if !remote {
		cat, _, err := target.Node.Stopped()
		if err != nil {
			return nil, err
		}
		if cat != nil {
			defer cat.Close()
			all, err = cat.Audits(ctx)
			return append([]catalog.Audit{}, all...), err // non-nil, so that JSON shows [] and not null
		}
	}

	return api.ListAudit.Call(ctx, target, api.None{})
}

func printAudits(w io.Writer, all []catalog.Audit) error {
	if len(all) == 0 {
		_, err := fmt.Fprintln(w, "the audit log is empty")
		return err
	}

	for _, a := range all {
		if _, err := fmt.Fprintf(w, "%d  %s  %s  %s: %s\n", a.Number, a.Time.UTC().Format(time.RFC3339),
			printable.Text(a.Actor), printable.Text(a.Action), printable.Text(a.Reason)); err != nil {
			return err
		}
	}
	return nil
}
