package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/printable"
)

func blocksCommand() *cobra.Command {
	var req api.BlocksRequest
	cmd := &cobra.Command{
		Use:   "blocks",
		Short: "List the versions that the upstream has blocked as malware, or removed",
		Long: `Blocks lists the versions that the upstream reports as malicious, and the stored ones that an
upstream mirror has removed. Their states are:

  blocked  all nodes refuse the version
  pending  only this node refuses it, until there is a quorum
  suspect  it is still served, because too many modules were blocked at once

A block ends when its upstream serves the version again. To serve the version before that, add a
waiver with "rule: upstream-block" to the policy. modmirror affected lists the clients that have
malware.`,
		Example: `  modmirror blocks
  modmirror blocks --recheck example.com/m
  modmirror blocks --confirm`,
		Args: cobra.NoArgs,
	}

	admin := client.TargetFlags(cmd)
	cmd.Flags().StringVar(&req.Recheck, "recheck", "",
		"first query the upstream about the stored versions of this `module`, or about MODULE@VERSION")
	cmd.Flags().BoolVar(&req.Confirm, "confirm", false, "first block the suspect versions on this node")
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if req.Confirm && req.Recheck != "" {
			return config.Errorf("--recheck and --confirm: set only one")
		}

		var report api.BlocksReport
		var err error
		if req == (api.BlocksRequest{}) {
			report, err = api.ListBlocks.Call(cmd.Context(), admin, api.None{})
		} else {
			report, err = api.ChangeBlocks.Call(cmd.Context(), admin, req)
		}
		if err != nil {
			return err
		}

		err = errors.Join(printResult(out, report, printBlocks), incompleteError(report.Warnings))
		if len(report.Blocks) == 0 {
			return err // a node that lags cannot lack a block
		}
		return errors.Join(err, requireConfirmed(cmd.ErrOrStderr(), report.Confirmation))
	}
	return cmd
}

func printBlocks(out io.Writer, report api.BlocksReport) error {
	w := newTable(out)
	if report.Checked > 0 {
		fmt.Fprintf(w, "versions rechecked: %d\n", report.Checked)
	}

	if len(report.Blocks) == 0 {
		fmt.Fprintln(w, "no version is blocked")
	} else {
		fmt.Fprintln(w, "VERSION\tSTATE\tSINCE\tSTORED\tREASON")
	}

	for _, b := range report.Blocks {
		stored := "no"
		if b.Stored {
			stored = "yes"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", printable.Text(b.Module+"@"+b.Version), printable.Text(b.State),
			b.Time.Format(time.RFC3339), stored, printable.Text(b.Reason))
	}
	return w.Flush()
}

// incompleteError returns an error made of the warnings in a node's response, or nil if there are
// none. A warning means that the result that the command prints may be incomplete.
func incompleteError(warnings []string) error {
	if len(warnings) == 0 {
		return nil
	}
	return errors.New(printable.Text(strings.Join(warnings, "; ")))
}
