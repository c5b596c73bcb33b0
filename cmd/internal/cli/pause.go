package cli

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// pauseCommand is the init container with which the Helm chart keeps a node stopped. It is a
// command, because the minimal image has no shell.
func pauseCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "pause",
		Short:  "Wait for a signal if $POD_NAME is among $MAINTENANCE_PODS",
		Hidden: true,
		Args:   cobra.NoArgs,

		// Broken settings must not prevent maintenance, so they are not read.
		PreRunE: func(*cobra.Command, []string) error { return nil },
		RunE: func(cmd *cobra.Command, _ []string) error {
			pod := os.Getenv("POD_NAME")
			if !slices.Contains(strings.Fields(os.Getenv("MAINTENANCE_PODS")), pod) {
				return nil
			}

			fmt.Fprintf(cmd.OutOrStdout(), "%s is in maintenance, and runs no node; see %s\n",
				pod, "docs/kubernetes.md#run-a-command-on-a-stopped-node")
			<-cmd.Context().Done()

			// After exit code 0, Kubernetes would start the node.
			return fmt.Errorf("%s was stopped during maintenance", pod)
		},
	}
}
