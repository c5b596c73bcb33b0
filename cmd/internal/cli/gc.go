package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/units"
	"modmirror/mirror/store/upkeep"
)

// gcTimeout is the timeout for "modmirror gc". It is long because garbage collection reads the
// whole catalog and lists every blob.
const gcTimeout = time.Hour

func gcCommand() *cobra.Command {
	var req api.GCRequest
	cmd := &cobra.Command{
		Use:   "gc",
		Short: "Collect unreferenced blobs now",
		Long: `Collect the garbage of a running node now. The node also does this automatically (--gc-every).

Failed publications and crashes can leave unreferenced blobs. After 24 hours of uptime, such a blob
moves to the trash. It is restored if a version refers to it again. It is deleted after
--trash-keep, or earlier if the disk is low.

The node refuses if it cannot reach a leader or if its catalog is damaged. Give --server the URL of one
node, not that of a load balancer.`,
		Args: cobra.NoArgs,
	}

	target := client.TargetFlags(cmd)
	cmd.Flags().BoolVar(&req.DryRun, "dry-run", false, "show the garbage and change nothing")
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx, cancel := context.WithTimeout(cmd.Context(), gcTimeout)
		defer cancel()

		g, err := api.CollectGarbage.Call(ctx, target, req)
		if err != nil {
			return err
		}
		return printResult(out, g, printGarbage)
	}
	return cmd
}

// garbageLine summarizes the state of garbage collection for "modmirror status".
func garbageLine(s api.Garbage) string {
	var parts []string
	if s.Time.IsZero() {
		parts = append(parts, "not checked yet")
	} else {
		parts = append(parts, fmt.Sprintf("%s left over, %s in the trash, as of %s",
			formatAmount(s.Leftovers), formatAmount(s.Trash), s.Time.Format(time.RFC3339)))
	}

	if s.Restored > 0 {
		parts = append(parts, fmt.Sprintf("%s restored from the trash", units.Count(s.Restored, "blob")))
	}
	if s.Error != "" {
		parts = append(parts, fmt.Sprintf("%s: %s", s.ErrorAt.Format(time.RFC3339), s.Error))
	}
	return strings.Join(parts, "; ")
}

func formatAmount(a upkeep.Amount) string {
	return fmt.Sprintf("%s (%s)", units.Count(a.Blobs, "blob"), disk.Size(a.Bytes))
}

func printGarbage(w io.Writer, g upkeep.Garbage) error {
	prefix := ""
	if g.DryRun {
		prefix = "would be "
	}
	early := ""
	if g.Early {
		early = ", some early because the disk is low"
	}

	fmt.Fprintf(w, "looked at:          %s\n", units.Count(g.Blobs, "blob"))
	fmt.Fprintf(w, "left over, kept:    %s, the oldest for %s\n",
		formatAmount(g.Leftovers), time.Duration(g.Oldest)*time.Second)
	fmt.Fprintf(w, "%-20s%s\n", prefix+"collected:", formatAmount(g.Collected))
	fmt.Fprintf(w, "%-20s%s%s\n", prefix+"removed:", formatAmount(g.Removed), early)
	_, err := fmt.Fprintf(w, "in the trash:       %s\n", formatAmount(g.Trash))
	return err
}
