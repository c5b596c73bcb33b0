package cli

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/cli/setup"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/printable"
)

const defaultSetupDir = "modmirror-setup"

// loadSetupSettings loads the flags of "init" and "install" from the environment and --config.
// These commands set up a new mirror, so they must not inherit the settings of a node that already
// runs on this machine.
func loadSetupSettings(cmd *cobra.Command, _ []string) error {
	return config.Load(cmd.Flags(), new(config.Node).Flags)
}

func initCommand() *cobra.Command {
	var answers setup.Answers
	cmd := &cobra.Command{
		Use:   "init [DIR]",
		Short: "Write the settings, secrets and initial policy of a new mirror",
		Long: `Write everything that a new mirror needs into the new directory DIR (default ` + defaultSetupDir + `): a
commented configuration, a cluster token, copies of your certificate and credentials, and an initial
policy. The command checks the files, and prints the command for each machine.

On a terminal, it asks questions, unless both --name and --nodes are set. It needs no privileges and
no network, and overwrites nothing. You can edit the files before you run modmirror install.
A flag that takes several values can be repeated. See docs/tutorial.md.`,
		Example: `  modmirror init
  modmirror init --name goproxy.example.com --nodes a.example.com,b.example.com,c.example.com`,
		Args:    cobra.MaximumNArgs(1),
		PreRunE: loadSetupSettings,
	}

	answers.Flags(cmd.Flags())
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		dir := defaultSetupDir
		if len(args) > 0 {
			dir = filepath.Clean(config.ReadPath(args[0]))
		}
		if err := setup.CheckNew(dir); err != nil {
			return err
		}

		if (answers.Name == "" || len(answers.Nodes) == 0) && isTerminal(cmd.InOrStdin()) {
			if err := answers.Ask(cmd.Context(), cmd.InOrStdin(), cmd.ErrOrStderr()); err != nil {
				return err
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "\nThe same without questions:\n  modmirror init %s %s\n\n",
				quotePath(dir), config.HideCredentials(answers.Arguments()))
		}

		files, err := setup.Write(dir, &answers)
		if err != nil {
			return err
		}
		printWarnings(cmd, setup.Warnings(dir))

		var text strings.Builder
		fmt.Fprintf(&text, "Wrote and checked %s: %s\n", dir, strings.Join(files, ", "))
		fmt.Fprintf(&text, "Clients will use %s.\n", answers.URL())
		if answers.SignIn.Issuer != "" {
			fmt.Fprintf(&text, "Register the redirect URL %s/signin/callback at your provider.\n", answers.URL())
		}
		if answers.Backup != "" {
			fmt.Fprintf(&text, "Every night, each machine will back up to %s.\n", answers.BackupDir())
		}
		if answers.DrillAcceptsLoss() {
			fmt.Fprintln(&text, "Without a bucket, every client must change GOSUMDB after a restore. "+
				"The weekly drill accepts that; see docs/checksum-database.md#without-a-bucket.")
		}

		hosts := answers.Hosts()
		fmt.Fprintf(&text, "\nOn %s, as root:\n  modmirror install %s\n", hosts[0], quotePath(dir))
		printOtherMachines(&text, dir, hosts[1:])
		return out.result(object{"directory": dir, "files": files, "url": answers.URL(), "nodes": hosts}, "%s", &text)
	}
	return cmd
}

// quotePath quotes path for a shell, and makes sure that it cannot be mistaken for a flag.
func quotePath(path string) string {
	if strings.HasPrefix(path, "-") {
		path = "./" + path
	}
	return printable.Shell(path)
}

func printOtherMachines(w io.Writer, dir string, hosts []string) {
	if len(hosts) > 0 {
		fmt.Fprintf(w, "Then copy the directory from that machine to %s, and run on each:\n  modmirror install %s\n",
			strings.Join(hosts, ", "), quotePath(filepath.Base(dir)))
	}
}
