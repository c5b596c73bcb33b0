package cli

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
)

// loadNodeDatabases gives restore the --sumdb of the node on this machine, unless the command has
// its own. The node may run, or be the stopped one of the systemd unit.
func loadNodeDatabases(cmd *cobra.Command) error {
	fs := cmd.Flags()
	if fs.Changed("sumdb") {
		return nil
	}

	all := pflag.NewFlagSet("", pflag.ContinueOnError)
	new(config.Node).Flags(all)

	var err error
	if n := findLocalNode(fs, io.Discard); n != nil {
		err = n.load(all, io.Discard)
	} else if !fs.Changed("config") {
		err = config.SystemUnit.Load(all, new(config.Node).Flags)
	}
	if err != nil { // broken settings must not prevent a restore
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: --sumdb has its default, because that of the node is unknown: %v\n", err)
		return nil
	}
	if !all.Changed("sumdb") {
		return nil
	}

	databases := config.SettingOf(all.Lookup("sumdb"))
	fmt.Fprintf(cmd.ErrOrStderr(), "--sumdb is that of the node on this machine (%s)\n", databases.Source)
	return config.Apply(fs, []runfile.Setting{databases}, "")
}
