package cli

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/base/printable"
)

func signingKeyCommand() *cobra.Command {
	var req api.SigningKeyRequest
	var yes bool
	cmd := &cobra.Command{
		Use:   "signing-key",
		Short: "Print or replace the key with which this mirror signs for edges and bundles",
		Long: `Signing-key prints the verifier key of the cluster. It is not secret. With it, other sites check the
rules and private modules that they get from here. The first use creates the key.

The secret part is in the catalog, so every node and every backup has it. If one of them is
compromised, use --replace. Edges then keep their last rules and accept no new ones, until each has
a new token from modmirror token rotate. Mirrors that import bundles need the new key.`,
		Example: `  modmirror signing-key
  modmirror signing-key --replace`,
		Args: cobra.NoArgs,
	}

	admin := client.TargetFlags(cmd)
	cmd.Flags().BoolVar(&req.Replace, "replace", false, "create a new key, and stop signing with the old one")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if req.Replace && !yes && isTerminal(cmd.InOrStdin()) {
			fmt.Fprintln(cmd.ErrOrStderr(),
				"Every edge will need a new token, and every mirror that imports bundles will need the new key.")
			if err := confirm(cmd.InOrStdin(), cmd.ErrOrStderr(), "replace"); err != nil {
				return err
			}
		}

		req.By = client.Actor()
		endpoint := api.ShowSigningKey
		if req.Replace {
			endpoint = api.ReplaceSigningKey
		}
		answer, err := endpoint.Call(cmd.Context(), admin, req)
		if err != nil {
			return err
		}

		err = out.result(answer, "%s\n", printable.Text(answer.Key))
		return errors.Join(err, requireConfirmed(cmd.ErrOrStderr(), answer.Confirmation))
	}
	return cmd
}
