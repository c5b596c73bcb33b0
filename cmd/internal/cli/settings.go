package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"modmirror/cmd/internal/cli/help"
	"modmirror/cmd/internal/cli/setup"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/upstream"
)

func configCommand(build config.Build) *cobra.Command {
	var changedOnly bool
	var out *output
	var node *config.Node
	check := &cobra.Command{
		Use:   "check [FILE|DIR]",
		Short: "Validate the settings, and print those that differ from the defaults",
		Long: `Validate the settings of serve, and print the verdict and each setting that is not left at its
default, with its value and its source. --changed=false and --json print all settings. Credentials in
URLs are redacted. The exit code is 2 if a setting is invalid. To also test the network, run
modmirror doctor.

If the settings are those of this machine's node, the command also tests its next start: its ports,
and the files that the settings name. Other settings may be meant for another machine, so their files
are read only with --test-start.

FILE is the same as --config FILE. For a directory from modmirror init, or its modmirror.yaml, the
command also checks the policy and the secrets, as modmirror install does. It needs no mirror.

For private modules, it shows which entry overrides which, and warns of an entry without effect.`,
		Example: "  modmirror config check --config modmirror.yaml\n  modmirror config check modmirror-setup",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := node.Bucket.CheckEndpoint(build); err != nil {
				return err
			}

			if !node.Offline && !node.Cluster.NoUpstream {
				if err := node.Private.CheckProxies(); err != nil {
					return err
				}
			}

			files := append(node.Files(), valueIfSet(cmd.Flags(), "config"))
			for _, fileErr := range nodeAccount(cmd.Flags()).Unreadable(cmd.Context(), files...) {
				fmt.Fprintln(cmd.ErrOrStderr(), "warning:", fileErr)
			}

			if err := testStart(cmd.Context(), cmd.Flags(), *node, cmd.ErrOrStderr()); err != nil {
				return err
			}

			var entries []privateEntry
			for _, e := range node.Private.Modules().Review() {
				entries = append(entries, privateEntry(e))
				if e.Warning != "" {
					fmt.Fprintf(cmd.ErrOrStderr(), "warning: the private entry %s has no effect: %s\n",
						e.Match, e.Warning)
				}
			}

			isShown := func(*pflag.Flag) bool { return true }
			switch {
			case out.asJSON && changedOnly:
				isShown = func(f *pflag.Flag) bool { return f.Changed }
			case out.asJSON:
			case changedOnly || !cmd.Flags().Changed("changed"):
				isShown = differsFromDefault
			}

			onTerminal := terminalWidth(cmd) > 0
			const verdict = "the settings are valid"
			if !out.asJSON {
				fmt.Fprint(cmd.ErrOrStderr(), verdict+"\n\n")
			}
			err := out.report(listSettings(cmd, build, entries, isShown))
			if err == nil && !out.asJSON && !onTerminal { // scripts expect the verdict in the last line
				_, err = fmt.Fprintln(cmd.OutOrStdout(), "\n"+verdict)
			}
			return err
		},
	}

	node = addNodeFlags(check, build)
	check.PreRunE = func(cmd *cobra.Command, args []string) error { return loadForCheck(cmd, node, args) }
	check.Flags().BoolVar(&changedOnly, "changed", false,
		"print only the settings that are not left at their defaults; the default without --json")
	check.Flags().Bool("test-start", false,
		"start a temporary node without peers, which reads the named files; the default for this machine's node")
	out = outputFlag(check)

	cmd := &cobra.Command{Use: "config", Short: "Check the settings"}
	cmd.AddCommand(check)
	return cmd
}

// differsFromDefault reports whether a setting is set, or follows from another one that is.
func differsFromDefault(f *pflag.Flag) bool {
	source := config.Source(f)
	isDerived := source != config.FromDefault && source != config.FromBuild
	return f.Changed || isDerived
}

// listSettings returns the value that cmd has for each flag of "serve", in the order of the help
// text. It attaches entries to the "private" setting.
func listSettings(cmd *cobra.Command, build config.Build, entries []privateEntry,
	isShown func(*pflag.Flag) bool) SettingList {
	all := SettingList{}
	for _, section := range config.Sections(serveCommand(build).Flags()) {
		for _, serveFlag := range section.Flags {
			f := cmd.Flag(serveFlag.Name)
			if !isShown(f) {
				continue
			}

			s := setting{Name: f.Name, Value: config.Redact(f.Name, help.Value(f)), Source: config.Source(f)}
			if f.Name == "private" {
				s.Entries = entries
			}
			all = append(all, s)
		}
	}
	return all
}

// setting is a row in the output of "modmirror config check": a setting's effective value, with
// secrets redacted, and where that value came from.
type setting struct {
	Name   string `json:"name"`
	Value  string `json:"value"`
	Source string `json:"source"`

	Entries []privateEntry `json:"entries,omitempty"` // only the setting "private" has entries
}

// privateEntry describes one entry of the "private" setting for display: its pattern, its effect,
// and the other entries that it overrides.
type privateEntry struct {
	Match     string   `json:"match"`
	Effect    string   `json:"effect"`
	Overrides []string `json:"overrides,omitempty"`
	Warning   string   `json:"warning,omitempty"`
}

// SettingList is the result of modmirror config check.
type SettingList []setting

// Print writes the settings to w as a table. Values come last, because they can be long.
func (all SettingList) Print(w io.Writer) error {
	t := newTable(w)
	fmt.Fprintln(t, "SETTING\tSOURCE\tVALUE")
	for _, s := range all {
		if strings.ContainsFunc(s.Value, func(r rune) bool { return !strconv.IsPrint(r) }) {
			s.Value = strconv.Quote(s.Value)
		}
		fmt.Fprintf(t, "%s\t%s\t%s\n", s.Name, s.Source, cmp.Or(s.Value, "-"))
	}

	for _, s := range all {
		if len(s.Entries) > 0 {
			fmt.Fprintln(t, "\nPRIVATE ENTRY\tMODULES\tOVERRIDES")
		}
		for _, e := range s.Entries {
			fmt.Fprintf(t, "%s\t%s\t%s\n", e.Match, e.Effect, cmp.Or(strings.Join(e.Overrides, ", "), "-"))
		}
	}

	return t.Flush()
}

const inspectHelp = `

The command takes the flags, variables and file of modmirror serve. By default, it uses those of the
node that runs on this machine. If none runs and the machine has systemd, it uses
/etc/modmirror/modmirror.yaml, with the data directory and cluster token of the unit.`

// addNodeFlags adds the flags of the "serve" command to cmd. By the time cmd runs, the returned
// configuration holds their validated values.
func addNodeFlags(cmd *cobra.Command, build config.Build) *config.Node {
	c := &config.Node{Build: build}
	c.Flags(cmd.Flags())
	cmd.Flags().VisitAll(func(f *pflag.Flag) { f.Hidden = f.Name != "config" && f.Name != "data-dir" })
	cmd.Long += inspectHelp

	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		origin, err := loadNodeSettings(cmd, build)
		if err != nil {
			return err
		}
		return checkNodeSettings(cmd, c, origin)
	}
	return c
}

// loadForCheck loads and validates the settings for "config check", which also accepts a setup
// directory.
func loadForCheck(cmd *cobra.Command, c *config.Node, args []string) error {
	fs := cmd.Flags()
	if len(args) > 0 {
		file := args[0]
		if fs.Changed("config") || file == "" {
			return config.Errorf("name one file, either as an argument or with --config")
		}
		if info, err := os.Stat(file); err == nil && info.IsDir() {
			file = setup.SettingsFile(file)
		}
		if err := fs.Set("config", file); err != nil {
			return config.Errorf("%v", err)
		}
	}

	// Without a file, the command shows the settings as the running node has read them.
	if fs.Changed("config") || os.Getenv(config.Variable("config")) != "" {
		config.ForInstall(fs)
	}

	adoptUnitEnvironment(fs, c.Build)
	origin, err := loadNodeSettings(cmd, c.Build)
	if err != nil {
		return err
	}

	if file := valueIfSet(fs, "config"); setup.IsSettingsFile(file, c) {
		dir := filepath.Dir(file)
		warnings, err := setup.Validate(dir)
		if err != nil {
			return err
		}
		printWarnings(cmd, warnings)

		c.Cluster.TokenFile = filepath.Join(dir, config.TokenName)
		config.SetSource(fs.Lookup("cluster-token-file"), config.FromSetup)
		origin += ", for modmirror install"
	}
	return checkNodeSettings(cmd, c, origin)
}

// checkNodeSettings says where the settings came from, and validates them.
func checkNodeSettings(cmd *cobra.Command, c *config.Node, origin string) error {
	fmt.Fprintf(cmd.ErrOrStderr(), "settings: %s\n", origin)
	for _, name := range UnknownVariables(cmd.Root(), os.Environ()) {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: %s is not a setting and has no effect\n", name)
	}

	if err := c.Check(); err != nil {
		return config.Locate(cmd.Flags(), err)
	}
	printWarnings(cmd, config.Warnings(cmd.Flags()))

	c.Cluster.PeerListen = c.PeerAddress()
	return resolveUpstream(cmd.Context(), c, cmd.Flag("upstream"))
}

// resolveUpstream validates the upstream list that the node would use. If --upstream is not set, it
// stores the default in c.Upstream and records the default's origin on the flag f.
func resolveUpstream(ctx context.Context, c *config.Node, f *pflag.Flag) error {
	if c.Offline || c.Cluster.NoUpstream {
		return nil
	}

	network := upstream.Config{Self: []string{c.Listen}}
	if centre, flag := c.Centre(); centre != "" {
		list, _, err := upstream.OpenCentre(centre, nil, nil, network)
		if err != nil {
			return config.Errorf("%s: %v", flag, err)
		}
		list.Close()
		return nil
	}

	value, source, err := c.Build.Upstream(ctx, cmp.Or(c.Upstream, c.Follow.URL))
	if err != nil {
		return err
	}
	if c.Follow.URL != "" {
		site, err := upstream.NewEndpoint(c.Follow.URL, network)
		if err != nil {
			return config.Errorf("--follow: %v", err)
		}
		site.Close()
		source = "--follow"
	}

	if c.Upstream == "" {
		c.Upstream = value
		config.SetSource(f, source)
	} else {
		value, _ = config.CutDirect(value)
	}

	list, err := upstream.Parse(value, network)
	if err != nil {
		return config.Errorf("upstream (from %s): %v", config.Source(f), err)
	}
	list.Close()
	return nil
}
