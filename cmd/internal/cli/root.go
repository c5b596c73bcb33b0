// Package cli implements the modmirror commands and formats their output.
//
// The "serve", "edge" and "follow" commands run a node; see package server. The others reach a
// running node through package client, or work on the data directory of a stopped one. Flags are
// filled in from the environment and the configuration file before RunE is called.
//
// Its subpackages are:
//
//	doctor  runs the checks of "modmirror doctor"
//	setup   generates the files for a new mirror and installs them on each machine
//	pack    builds the zip for "modmirror publish"
//	help    formats the help texts
//	dist    generates the man pages, shell completions and SBOM for packaging
package cli

import (
	"runtime"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"modmirror/cmd/internal/cli/dist"
	"modmirror/cmd/internal/config"
)

// Root returns the top-level modmirror command with all its subcommands.
func Root(build config.Build) *cobra.Command {
	root := &cobra.Command{
		Use:   "modmirror",
		Short: "A Go module mirror that verifies before it stores",
		Long: `modmirror is a Go module mirror (GOPROXY). It verifies every go.mod and zip against the checksum
database before storing it, and keeps serving when the upstream is down.

Every flag is also an environment variable: --data-dir is MODMIRROR_DATA_DIR. The flags of serve are
also keys of the YAML file that --config names. A flag overrides the environment, and the
environment overrides the file.

A command uses the mirror that its flags name, else the node on this machine, else the mirror of
modmirror login. With --json, standard output is one JSON value.

Exit codes:
  0  success; for status without --ready: the node responded, even if it reports problems
  1  failure: problems were found, or the mirror is unavailable, refuses, or does not know a name
  2  the command line or a setting is invalid, or names a file or directory that does not exist`,
		Example: `  modmirror serve
  GOPROXY=http://localhost:3000 GOMODCACHE=$(mktemp -d) go mod download -modcacherw
  modmirror status
  modmirror login https://goproxy.example.com`,
		Version: build.Version,
	}

	group := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: title})
		for _, c := range commands {
			c.GroupID = title
		}
		root.AddCommand(commands...)
	}
	group("Running a mirror", serveCommand(build), statusCommand(), requestsCommand(), doctorCommand(build),
		configCommand(build), reloadCommand(), clusterCommand(), edgeCommand(build), followCommand(build),
		sumDBCommand(), debugCommand())
	group("Setting up a mirror", initCommand(), installCommand(build))
	group("For developers", loginCommand(), logoutCommand(), whoamiCommand(), warmCommand(),
		publishCommand(), proveCommand(), whoCommand(), affectedCommand())
	group("Access and rules", tokenCommand(), policyCommand(), waiverCommand(), removeCommand(),
		blocksCommand(), privateCommand(build), signingKeyCommand(), auditCommand())
	group("Stored data", listCommand(), importCommand(build), exportCommand(), backupCommand(build),
		restoreCommand(build), bucketCommand(), scrubCommand(), gcCommand(), fsckCommand(), wantedCommand())
	root.AddCommand(goauthCommand(), versionCommand(), pauseCommand(), dist.Command())

	for _, c := range root.Commands() {
		addConfigFlag(c, build)
		adaptToSystem(c)
	}
	return root
}

// withSubcommands adds subcommands to cmd, which itself only prints its help.
func withSubcommands(cmd *cobra.Command, subcommands ...*cobra.Command) *cobra.Command {
	cmd.Args = cobra.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	cmd.AddCommand(subcommands...)
	return cmd
}

// addConfigFlag makes c and its subcommands read the environment and the configuration file.
func addConfigFlag(c *cobra.Command, build config.Build) {
	for _, sub := range c.Commands() {
		addConfigFlag(sub, build)
	}

	if !c.HasSubCommands() && c.Flags().Lookup("config") == nil {
		config.FileFlag(c.Flags())
	}
	config.WrapValues(c.Flags())

	if c.PreRunE == nil {
		c.PreRunE = func(cmd *cobra.Command, args []string) error {
			if err := loadSettings(cmd); err != nil {
				return err
			}
			if err := loadBucketSettings(cmd, build, args); err != nil {
				return err
			}

			// Commands with --log-format run a node, which writes the warnings to its log instead.
			if cmd.Flag("log-format") == nil {
				printWarnings(cmd, config.Warnings(cmd.Flags()))
			}
			return nil
		}
	}
}

func versionCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "version", Short: "Print the version", Args: cobra.NoArgs}
	out := outputFlag(cmd)

	// This command does not read the configuration file, so it works even if that file is broken.
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error { return config.SetFromEnv(cmd.Flags()) }
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		v := object{"version": cmd.Root().Version, "go": runtime.Version(), "os": runtime.GOOS, "arch": runtime.GOARCH}
		return out.result(v, "modmirror %s %s %s/%s\n", v["version"], v["go"], v["os"], v["arch"])
	}
	return cmd
}

// loadSettings fills in the unset flags of cmd from the environment and the configuration file.
func loadSettings(cmd *cobra.Command) error {
	return config.Load(cmd.Flags(), new(config.Node).Flags)
}

// UnknownVariables returns the MODMIRROR_ variables in environ that no command reads.
func UnknownVariables(root *cobra.Command, environ []string) (names []string) {
	known := make(map[string]bool)
	for _, c := range append(root.Commands(), root) {
		for _, c := range append(c.Commands(), c) {
			c.Flags().VisitAll(func(f *pflag.Flag) { known[config.Variable(f.Name)] = true })
		}
	}

	for _, v := range environ {
		name, _, _ := strings.Cut(v, "=")
		if strings.HasPrefix(name, config.Variable("")) && !known[name] {
			names = append(names, name)
		}
	}
	return names
}
