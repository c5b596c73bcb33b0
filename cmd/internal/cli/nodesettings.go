package cli

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
)

// Commands such as "doctor" and "config check" need the same settings as the node that they
// examine. A running node therefore records its flags, environment variables and configuration file
// name (see package runfile). This file finds that node and copies its settings into the command's
// flags. For example, after "modmirror serve --offline", a plain "modmirror doctor" behaves as if
// it had been given --offline too.

// localNode is a node on this machine, with the settings that it was started with.
type localNode struct {
	runfile.Node
	started *runfile.Started
}

// originDefaults is returned by [loadNodeSettings] if it finds neither a node's settings nor a
// configuration file.
const originDefaults = "the defaults, with the flags and variables of this command"

// loadNodeSettings is like [loadSettings], but for commands that examine a node. It loads the
// settings of the node running on this machine or, failing that, of the systemd unit. The command's
// own flags and environment variables take precedence. It returns a description of where the
// settings came from.
func loadNodeSettings(cmd *cobra.Command, build config.Build) (origin string, err error) {
	fs, warnings := cmd.Flags(), cmd.ErrOrStderr()
	if err := config.SetFromEnv(fs); err != nil {
		return "", err
	}

	if n := findLocalNode(fs, warnings); n != nil {
		if err := n.load(fs, warnings); err != nil {
			return "", err
		}
		n.adoptEnvironment(build, warnings)
		return n.String(), nil
	}

	if err := config.SystemUnit.Load(fs, new(config.Node).Flags); err != nil {
		return "", err
	}

	f := fs.Lookup("config")
	switch {
	case f.Value.String() == "":
		return originDefaults, nil
	case config.Source(f) == config.FromUnit:
		return "those of the systemd unit, from " + f.Value.String(), nil
	default:
		return "those of " + f.Value.String(), nil
	}
}

// findLocalNode returns the running node selected by the flags in fs. It returns nil if no running
// node matches --config or --listen.
func findLocalNode(fs *pflag.FlagSet, warnings io.Writer) *localNode {
	configFile := valueIfSet(fs, "config")
	dir := valueIfSet(fs, "data-dir")
	listen := valueIfSet(fs, "listen")

	usesListenPort := func(r runfile.Node) bool { return runfile.SamePort(r.Server, runfile.DialAddress(listen)) }
	matchesFlags := func(r runfile.Node) bool {
		if configFile == "" {
			return listen != "" && usesListenPort(r)
		}
		started, _ := r.ReadStarted() // an error is reported below, if this node is selected
		return started != nil && runfile.SameFile(started.Config, configFile)
	}

	r, err := runfile.Find(dir, config.DefaultDataDir, matchesFlags)
	if err != nil && configFile == "" && listen == "" {
		fmt.Fprintln(warnings, "warning:", err)
		return nil
	}
	if r == nil {
		return nil
	}

	// Find may return a node that does not match the flags, such as the only node on this machine.
	if configFile != "" && !matchesFlags(*r) {
		return nil
	}
	if dir == "" && listen != "" && !usesListenPort(*r) {
		return nil
	}

	started, err := r.ReadStarted()
	if err != nil {
		fmt.Fprintf(warnings, "warning: the flags and variables of the node at %s are unknown: %v\n",
			r.Server, client.WithSudoHint(err))
		return nil
	}
	return &localNode{Node: *r, started: started}
}

func valueIfSet(fs *pflag.FlagSet, name string) string {
	if f := fs.Lookup(name); f != nil && f.Changed {
		return f.Value.String()
	}
	return ""
}

// String describes the origin of the node's settings, for use in messages.
func (n *localNode) String() string {
	from := "its flags and variables"
	if n.started.Config != "" {
		from = n.started.Config + " and " + from
	}
	return fmt.Sprintf("those of the node at %s, from %s", n.Server, from)
}

// load copies the node's settings into the flags of fs that are not set yet.
//
// The settings of a node that runs as another user are not trusted. That user could name any file
// as a credential, and this command, run as root, would then send the file to a host of the user's
// choice. For such a node, the configuration file must therefore be the systemd unit's or pass
// [runfile.IsTrusted]. The bucket's access key and the edge token, which are sent verbatim, must be
// next to the unit's configuration file. Files named by other flags and variables are not checked.
func (n *localNode) load(fs *pflag.FlagSet, warnings io.Writer) error {
	started := n.started
	usesNodeFile := !fs.Changed("config") && started.Config != "" && started.Config != config.SystemUnit.Config
	if started.OtherUser && usesNodeFile && !runfile.IsTrusted(started.Config) {
		return config.Errorf("the node at %s has the configuration file %q, which another user can change; "+
			"run this command as that user, or name the file with --config", n.Server, started.Config)
	}

	var settings []runfile.Setting
	for _, setting := range started.Settings {
		f := fs.Lookup(setting.Name)
		isSentVerbatim := setting.Name == "bucket-access-key-file" || setting.Name == "edge-token-file"
		switch {
		case f == nil || f.Changed:
			continue
		case started.OtherUser && isSentVerbatim && !inSameDir(setting.Values, config.SystemUnit.Config):
			return config.Errorf("the node at %s runs as another user; run this command as that user, or set --%s",
				n.Server, f.Name)
		case setting.Hidden:
			warnHidden(warnings, config.Variable(setting.Name))
		}
		settings = append(settings, setting)
	}

	for name, value := range map[string]string{"config": started.Config, "data-dir": n.DataDir} {
		if f := fs.Lookup(name); f != nil && f.Changed && value != "" {
			// The command will change to the node's working directory, where a relative path from
			// the user would be wrong. Use the node's path instead. Clear Changed first to avoid a
			// warning that the flag was given twice.
			f.Changed = false
			_ = fs.Set(name, value)
		}
	}

	if started.Config != "" {
		settings = append(settings,
			runfile.Setting{Name: "config", Values: []string{started.Config}, Source: config.FromFlag})
	}
	if err := config.Apply(fs, settings, " of the node"); err != nil {
		return err
	}

	if started.User != nil {
		defer config.UseHomeOf(started.User.UID)()
	}
	return config.Load(fs, new(config.Node).Flags)
}

// inSameDir reports whether all the named files are in the same directory as file.
func inSameDir(names []string, file string) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return filepath.Dir(name) != filepath.Dir(file) })
}

// adoptEnvironment changes to the node's working directory, so that relative paths resolve as they
// do for the node. It also copies the node's proxy and root certificate variables, unless they are
// already set.
func (n *localNode) adoptEnvironment(build config.Build, warnings io.Writer) {
	if !build.OwnsProcess {
		return
	}
	if err := os.Chdir(cmp.Or(n.started.Dir, ".")); err != nil {
		fmt.Fprintf(warnings, "warning: relative paths may resolve differently than on the node: %v\n", err)
	}
	n.copyNetworkVariables(warnings)
}

// copyNetworkVariables copies the node's proxy and root certificate variables into the environment
// of this process, unless they are already set.
func (n *localNode) copyNetworkVariables(warnings io.Writer) {
	for _, v := range n.started.Variables {
		switch {
		case os.Getenv(v.Name) != "":
			continue
		case v.Hidden:
			warnHidden(warnings, v.Name)
		case config.IsNetworkVariable(v.Name):
			_ = os.Setenv(v.Name, strings.Join(v.Values, "")) // cannot fail for a value from a real environment
		}
	}
}

// warnHidden warns that the node did not record the value of a variable because it contains a
// credential.
func warnHidden(w io.Writer, variable string) {
	fmt.Fprintf(w, "warning: the node does not pass on the credential in %s; if a request fails, set that variable\n",
		variable)
}

// nodeAccount returns the operating system account that the node runs as, or nil if it is unknown.
// The caller must have filled in fs with [loadNodeSettings].
func nodeAccount(fs *pflag.FlagSet) *config.Account {
	inUnit := runfile.SameFile(valueIfSet(fs, "config"), config.SystemUnit.Config)
	if n := findLocalNode(fs, io.Discard); n != nil && n.started.User != nil {
		return &config.Account{User: *n.started.User, InUnit: inUnit}
	}

	if inUnit {
		return config.ServiceAccount()
	}
	return nil
}
