package cli

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/printable"
)

func tokenEditCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "edit NAME",
		Short: "Change the permissions of a CI token",
		Long: `Change the permissions of a token, and keep its secret. Each flag replaces its whole list, and an
empty value clears it. The logins that were made with the token get the same permissions.` +
			unconfirmedHelp + unconfirmedEdgeHelp,
		Example: `  modmirror token edit ci --read github.com/acme/shop,github.com/acme/lib
  modmirror token edit release --publish ''`,
		Args: cobra.ExactArgs(1),
	}

	admin := client.TargetFlags(cmd)
	out := outputFlag(cmd)
	read := cmd.Flags().StringSlice("read", nil, "all `patterns` of the private modules that it may read (default: unchanged)")
	publish := cmd.Flags().StringSlice("publish", nil, "all `patterns` of the modules that it may upload (default: unchanged)")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		req := api.TokenEdit{Name: args[0], By: client.Actor()}
		if cmd.Flags().Changed("read") {
			req.Read = read
		}
		if cmd.Flags().Changed("publish") {
			req.Publish = publish
		}
		if req.Read == nil && req.Publish == nil {
			return config.Errorf("set --read or --publish, for example --read github.com/acme")
		}

		edited, err := api.EditToken.Call(cmd.Context(), admin, req)
		if err != nil {
			return err
		}

		printNodeWarnings(cmd, edited.Warnings)
		fmt.Fprintf(cmd.ErrOrStderr(), "token %s (%s) now %s\n",
			printable.Text(edited.Name), printable.Text(edited.ID), printable.Text(rightsOf(edited)))
		return errors.Join(out.result(edited, ""), requireConfirmed(cmd.ErrOrStderr(), edited.Confirmation))
	}
	return cmd
}
