package cli

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/cli/dist"
	"modmirror/cmd/internal/cli/setup"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
)

const defaultSetupDir = "modmirror-setup"

// loadOwnSettings reads the environment and --config, but never the settings of a node on this
// machine, because that node belongs to another mirror.
func loadOwnSettings(cmd *cobra.Command, _ []string) error {
	return config.Load(cmd.Flags(), new(config.Node).Flags)
}

func initCommand() *cobra.Command {
	var a setup.Answers
	cmd := &cobra.Command{
		Use:   "init [DIR]",
		Short: "Write the settings, secrets and first policy of a new mirror",
		Long: `Write everything that a new mirror needs into the new directory DIR (default ` + defaultSetupDir + `): a
commented configuration, a cluster token, copies of your certificate and credentials, and a first
policy. The command checks the files, and prints the command for each machine.

On a terminal, it asks questions, unless both --name and --nodes are set. It needs no privileges and
no network, and overwrites nothing. You can edit the files before you run modmirror install.
A flag that takes several values can be repeated. See docs/tutorial.md.`,
		Example: `  modmirror init
  modmirror init --name goproxy.example.com --nodes a.example.com,b.example.com,c.example.com`,
		Args:    cobra.MaximumNArgs(1),
		PreRunE: loadOwnSettings,
	}

	a.Flags(cmd.Flags())
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		dir := defaultSetupDir
		if len(args) > 0 {
			dir = filepath.Clean(config.ReadPath(args[0]))
		}
		if err := setup.CheckNew(dir); err != nil {
			return err
		}

		if (a.Name == "" || len(a.Nodes) == 0) && isTerminal(cmd.InOrStdin()) {
			if err := a.Ask(cmd.Context(), cmd.InOrStdin(), cmd.ErrOrStderr()); err != nil {
				return err
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "\nThe same without questions:\n  modmirror init %s %s\n\n",
				quotePath(dir), config.HideCredentials(a.Arguments()))
		}

		files, err := setup.Write(dir, &a)
		if err != nil {
			return err
		}
		printWarnings(cmd, setup.Warnings(dir))

		var text strings.Builder
		fmt.Fprintf(&text, "Wrote and checked %s: %s\n", dir, strings.Join(files, ", "))
		fmt.Fprintf(&text, "Clients will use %s.\n", a.URL())
		if a.SignIn.Issuer != "" {
			fmt.Fprintf(&text, "Register the redirect URL %s/signin/callback at your provider.\n", a.URL())
		}
		if a.Backup != "" {
			fmt.Fprintf(&text, "Every night, each machine will back up to %s.\n", a.BackupDir())
		}

		hosts := a.Hosts()
		fmt.Fprintf(&text, "\nOn %s, as root:\n  modmirror install %s\n", hosts[0], quotePath(dir))
		printOtherMachines(&text, dir, hosts[1:])
		return out.result(object{"directory": dir, "files": files, "url": a.URL(), "nodes": hosts}, "%s", &text)
	}
	return cmd
}

// quotePath quotes path for a shell, and makes sure that it cannot be mistaken for a flag.
func quotePath(path string) string {
	if strings.HasPrefix(path, "-") {
		path = "./" + path
	}
	return setup.Quote(path)
}

func printOtherMachines(w io.Writer, dir string, hosts []string) {
	if len(hosts) > 0 {
		fmt.Fprintf(w, "Then copy the directory from that machine to %s, and run on each:\n  modmirror install %s\n",
			strings.Join(hosts, ", "), quotePath(filepath.Base(dir)))
	}
}

func installCommand(build config.Build) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "install DIR",
		Short: "Install the files from modmirror init on this machine, and start the node",
		Long: `Copy the files in DIR to /etc/modmirror with the right owner and mode, and enable and start the
systemd service and the timers of the backup. Run it as root on each machine, after you have
installed the package.

Begin with the first machine of --nodes. There the command creates the cluster, and gives it the
first policy. It adds the id of the cluster and the key of the own checksum database to DIR. Copy DIR
from there to the other machines. If the first machine has run alone before, it keeps its modules and
its policy.

The command replaces no file, except the unedited modmirror.yaml of the package. You can repeat it.
The same DIR adds or replaces a machine later, and starts a restored one. Each run adds the cluster's
machines to "join", in DIR and on this machine. It warns if the cluster has another policy than DIR.`,
		Example: "  sudo modmirror install " + defaultSetupDir,
		Args:    cobra.ExactArgs(1),
		PreRunE: loadOwnSettings,
	}

	host := cmd.Flags().String("node", "",
		"`host` name at which the other nodes reach this machine (default: found among the nodes of DIR)")
	members := cmd.Flags().StringSlice("join", nil, "`hosts` of running nodes of the cluster, if DIR lists none")
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		m, err := setup.ThisMachine(dist.Settings(serveCommand(build).Flags()), client.Actor())
		if err != nil {
			return err
		}

		dir := config.ReadPath(args[0])
		done, err := m.Install(cmd.Context(), dir, *host, *members...)
		if done == nil {
			return err
		}

		defer printWarnings(cmd, append(config.Warnings(cmd.Flags()), done.Warnings...))
		return errors.Join(err, out.result(done, "%s", describeInstall(dir, done)))
	}
	return cmd
}

func describeInstall(dir string, done *setup.Installed) string {
	var text strings.Builder
	if len(done.Files) > 0 {
		fmt.Fprintf(&text, "Installed %d files in /etc.\n", len(done.Files))
	}
	fmt.Fprintf(&text, "Node %s is running.\n", done.Node)
	if len(done.Timers) > 0 {
		fmt.Fprintf(&text, "Its timers are on: %s\n", strings.Join(done.Timers, ", "))
	}
	if len(done.Added) > 0 {
		fmt.Fprintf(&text,
			"Added %s to join in %s. Keep this copy, and repeat modmirror install on the other machines.\n",
			strings.Join(done.Added, ", "), dir)
	}

	if !done.First {
		return text.String()
	}
	if done.Policy {
		fmt.Fprintf(&text, "Its cluster %s has the first policy.\n", done.Cluster)
	} else {
		fmt.Fprintf(&text, "The policy of its cluster %s is unchanged: see modmirror policy show.\n", done.Cluster)
	}
	for _, key := range done.GOSUMDB {
		fmt.Fprintf(&text, "Clients set GOSUMDB=%s\n", key)
	}
	fmt.Fprintf(&text, "\n%s now belongs to this cluster. Keep a copy in a safe place: backups lack its files.\n", dir)
	if len(done.Others) > 0 {
		fmt.Fprintf(&text, "Next, copy it to %s, and run this command there.\n", strings.Join(done.Others, ", "))
	}
	return text.String()
}
