package cli

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/textfile"
	"modmirror/mirror/guard/policy"
)

func policyCheckCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check FILE",
		Short: "Validate a policy file, without a mirror",
		Long: `Validate FILE, or standard input if FILE is "-". This needs no mirror and no network, so it suits a
CI job. The exit code is 2 if the file is invalid. Warnings do not change it.

It reads no advisory feed. To see which downloads the policy would refuse, run modmirror policy test.`,
		Example: `  modmirror policy check policy.yaml`,
		Args:    cobra.ExactArgs(1),
	}
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		rules, err := readPolicy(cmd, args[0])
		if err != nil {
			return err
		}
		return out.result(object{"warnings": append([]string{}, rules.Warnings...)}, "the policy is valid\n")
	}
	return cmd
}

// readPolicy parses a policy file, or standard input for "-", and prints its warnings.
func readPolicy(cmd *cobra.Command, file string) (_ *policy.Policy, err error) {
	var data []byte
	if file == "-" {
		file = "standard input"
		data, err = textfile.ReadStream(file, cmd.InOrStdin(), textfile.MaxSize)
	} else {
		data, err = textfile.Read(file, textfile.MaxSize)
	}
	if errors.Is(err, textfile.ErrTooLarge) {
		return nil, config.Errorf("%s: %v", file, policy.ErrTooLarge)
	}
	if err != nil {
		return nil, config.Errorf("%v", err)
	}

	rules, err := policy.Parse(data)
	if err != nil {
		return nil, config.Errorf("%s: %v", file, err)
	}
	for _, warning := range rules.Warnings {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s: %s\n", file, warning)
	}
	return rules, nil
}
