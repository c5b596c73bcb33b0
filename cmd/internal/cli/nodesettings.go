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

const defaultSettings = "the defaults, with the flags and variables of this command"

// loadNodeSettings is like [loadSettings], but for commands that examine a node. It loads the
// settings of the node running on this machine or, failing that, of the systemd unit. The command's
// own flags and environment variables take precedence. It returns a description of where the
// settings came from.
func loadNodeSettings(cmd *cobra.Command, build config.Build) (whose string, err error) {
	fs, warnings := cmd.Flags(), cmd.ErrOrStderr()
	if err := config.SetFromEnv(fs); err != nil {
		return "", err
	}

	if n := findLocalNode(fs, warnings); n != nil {
		if err := n.load(fs, warnings); err != nil {
			return "", err
		}
		n.takeEnvironment(build, warnings)
		return n.String(), nil
	}

	if err := config.SystemUnit.Load(fs, new(config.Node).Flags); err != nil {
		return "", err
	}

	switch f := fs.Lookup("config"); {
	case f.Value.String() == "":
		return defaultSettings, nil
	case config.Source(f) == config.FromUnit:
		return "those of the systemd unit, from " + f.Value.String(), nil
	default:
		return "those of " + f.Value.String(), nil
	}
}

// findLocalNode returns the running node selected by the flags in fs. It returns nil if no running
// node matches --config or --listen.
func findLocalNode(fs *pflag.FlagSet, warnings io.Writer) *localNode {
	file, dir, listen := valueIfSet(fs, "config"), valueIfSet(fs, "data-dir"), valueIfSet(fs, "listen")
	listens := func(r runfile.Node) bool { return runfile.SamePort(r.Server, runfile.FromHere(listen)) }
	isMeant := func(r runfile.Node) bool {
		if file == "" {
			return listen != "" && listens(r)
		}
		started, _ := r.ReadStarted() // an error is reported below, if this node is selected
		return started != nil && sameFile(started.Config, file)
	}

	r, err := runfile.Find(dir, config.DefaultDataDir, isMeant)
	switch {
	case err != nil && file+listen == "":
		fmt.Fprintln(warnings, "warning:", err)
		return nil
	case r == nil, file != "" && !isMeant(*r), dir == "" && listen != "" && !listens(*r):
		return nil
	}

	started, err := r.ReadStarted()
	if started == nil {
		why := "it runs an older release"
		if err != nil {
			why = client.OrSudo(err).Error()
		}
		fmt.Fprintf(warnings, "warning: the flags and variables of the node at %s are unknown: %s\n", r.Server, why)
		return nil
	}
	return &localNode{*r, started}
}

func valueIfSet(fs *pflag.FlagSet, name string) string {
	if f := fs.Lookup(name); f != nil && f.Changed {
		return f.Value.String()
	}
	return ""
}

func sameFile(a, b string) bool {
	x, errX := os.Stat(a)
	y, errY := os.Stat(b)
	return errX == nil && errY == nil && os.SameFile(x, y)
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
// Another user's node could name any file as a credential, and so make root send that file to a
// host. For such a node, load accepts only files in places that root controls.
func (n *localNode) load(fs *pflag.FlagSet, warnings io.Writer) error {
	s := n.started
	usesNodeFile := !fs.Changed("config") && s.Config != "" && s.Config != config.SystemUnit.Config
	if s.OtherUser && usesNodeFile && !runfile.IsTrusted(s.Config) {
		return config.Errorf("the node at %s has the configuration file %q, which another user can change; "+
			"run this command as that user, or name the file with --config", n.Server, s.Config)
	}

	var settings []runfile.Setting
	for _, setting := range s.Settings {
		switch f := fs.Lookup(setting.Name); {
		case f == nil || f.Changed:
			continue
		case s.OtherUser && setting.Name == "bucket-access-key-file" &&
			!isBeside(setting.Values, config.SystemUnit.Config):
			return config.Errorf("the node at %s runs as another user; run this command as that user, or set --%s",
				n.Server, f.Name)
		case setting.Hidden:
			warnHidden(warnings, config.Variable(setting.Name))
		}
		settings = append(settings, setting)
	}

	for name, value := range map[string]string{"config": s.Config, "data-dir": n.DataDir} {
		if f := fs.Lookup(name); f != nil && f.Changed && value != "" {
			// Replace the user's path with the node's, which is valid in the node's working
			// directory. Clear Changed first to avoid a warning that the flag was given twice.
			f.Changed = false
			_ = fs.Set(name, value)
		}
	}

	if s.Config != "" {
		settings = append(settings,
			runfile.Setting{Name: "config", Values: []string{s.Config}, Source: config.FromFlag})
	}
	if err := config.Apply(fs, settings, " of the node"); err != nil {
		return err
	}

	if s.User != nil {
		defer config.UseHomeOf(s.User.UID)()
	}
	return config.Load(fs, new(config.Node).Flags)
}

// isBeside reports whether all the named files are in the same directory as file.
func isBeside(names []string, file string) bool {
	return !slices.ContainsFunc(names, func(name string) bool { return filepath.Dir(name) != filepath.Dir(file) })
}

// takeEnvironment changes to the node's working directory, so that relative paths resolve as they
// do for the node. It also copies the node's proxy and root certificate variables, unless they are
// already set.
func (n *localNode) takeEnvironment(build config.Build, warnings io.Writer) {
	if !build.OwnsProcess {
		return
	}
	if err := os.Chdir(cmp.Or(n.started.Dir, ".")); err != nil {
		fmt.Fprintf(warnings, "warning: relative names of files may mean other files than for the node: %v\n", err)
	}
	n.takeVariables(warnings)
}

func (n *localNode) takeVariables(warnings io.Writer) {
	for _, v := range n.started.Variables {
		switch {
		case os.Getenv(v.Name) != "":
		case v.Hidden:
			warnHidden(warnings, v.Name)
		case config.IsNetworkVariable(v.Name):
			_ = os.Setenv(v.Name, strings.Join(v.Values, "")) // cannot fail for a value from a real environment
		}
	}
}

func warnHidden(w io.Writer, variable string) {
	fmt.Fprintf(w, "warning: the node does not pass on the credential in %s; if a request fails, set that variable\n",
		variable)
}

// loadBucketSettings copies the bucket settings of a node on this machine, if the command's
// argument names that node's bucket. It does nothing if the command has its own configuration file,
// endpoint or key.
func loadBucketSettings(cmd *cobra.Command, build config.Build, args []string) error {
	fs := cmd.Flags()
	namesBucket := len(args) > 0 && config.IsBucket(args[0]) && fs.Lookup("bucket-endpoint") != nil
	hasOwnSettings := fs.Changed("config") || fs.Changed("bucket-endpoint") || fs.Changed("bucket-access-key-file")
	if !namesBucket || hasOwnSettings {
		return nil
	}

	bucketOf := func(address string) string {
		name, _, _ := strings.Cut(strings.TrimPrefix(address, "s3://"), "/")
		return name
	}

	for _, r := range runfile.All() {
		var c config.Node
		all := pflag.NewFlagSet("", pflag.ContinueOnError)
		c.Flags(all)
		started, _ := r.ReadStarted() // on error, the node is skipped below
		n := &localNode{r, started}
		if started == nil || n.load(all, io.Discard) != nil || bucketOf(c.Bucket.URL) != bucketOf(args[0]) {
			continue
		}

		var settings []runfile.Setting
		all.VisitAll(func(f *pflag.Flag) {
			if !f.Changed || !strings.HasPrefix(f.Name, "bucket-") && f.Name != "sumdb" {
				return
			}
			s := config.SettingOf(f)
			if strings.HasSuffix(f.Name, "-file") && s.Values[0] != "" && !filepath.IsAbs(s.Values[0]) {
				s.Values[0] = filepath.Join(started.Dir, s.Values[0])
			}
			settings = append(settings, s)
		})

		fmt.Fprintf(cmd.ErrOrStderr(), "settings for the bucket: %s\n", n)
		if build.OwnsProcess {
			n.takeVariables(cmd.ErrOrStderr())
		}
		return config.Apply(fs, settings, "")
	}
	return nil
}

// nodeAccount returns the account of the node whose settings [loadNodeSettings] has put into fs. It
// returns nil if that is unknown.
func nodeAccount(fs *pflag.FlagSet) *config.Account {
	inUnit := sameFile(valueIfSet(fs, "config"), config.SystemUnit.Config)
	if n := findLocalNode(fs, io.Discard); n != nil && n.started.User != nil {
		return &config.Account{User: *n.started.User, InUnit: inUnit}
	}

	if inUnit {
		return config.ServiceAccount()
	}
	return nil
}

// loadNodeDatabases sets --sumdb for the "restore" command, unless the user has set it. The value
// comes from the node running on this machine or, failing that, from the systemd unit's settings.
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
	// Only print a warning, because broken node settings must not prevent a restore.
	if err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: --sumdb has its default, because that of the node is unknown: %v\n",
			err)
		return nil
	}
	if !all.Changed("sumdb") {
		return nil
	}

	databases := config.SettingOf(all.Lookup("sumdb"))
	fmt.Fprintf(cmd.ErrOrStderr(), "--sumdb is that of the node on this machine (%s)\n", databases.Source)
	return config.Apply(fs, []runfile.Setting{databases}, "")
}
