package cli

import (
	"cmp"
	"fmt"
	"io"
	"path/filepath"
	"reflect"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/store/bucket"
)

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

	for _, r := range runfile.All() {
		var c config.Node
		nodeFlags := pflag.NewFlagSet("", pflag.ContinueOnError)
		c.Flags(nodeFlags)
		started, _ := r.ReadStarted() // on error, the node is skipped below
		n := &localNode{Node: r, started: started}
		if started == nil || n.load(nodeFlags, io.Discard) != nil || !bucket.SameBucket(c.Bucket.URL, args[0]) {
			continue
		}

		settings := bucketSettings(nodeFlags, started.Dir)
		fmt.Fprintf(cmd.ErrOrStderr(), "settings for the bucket: %s\n", n)
		if build.OwnsProcess {
			n.copyNetworkVariables(cmd.ErrOrStderr())
		}
		return config.Apply(fs, settings, "")
	}
	return nil
}

// bucketSettings returns the --bucket-* and --sumdb flags that were explicitly set for a node. It
// resolves relative file names against workDir, the node's working directory.
func bucketSettings(flags *pflag.FlagSet, workDir string) []runfile.Setting {
	var settings []runfile.Setting
	flags.VisitAll(func(f *pflag.Flag) {
		relevant := strings.HasPrefix(f.Name, "bucket-") || f.Name == "sumdb"
		if !f.Changed || !relevant {
			return
		}

		s := config.SettingOf(f)
		if strings.HasSuffix(f.Name, "-file") && s.Values[0] != "" && !filepath.IsAbs(s.Values[0]) {
			s.Values[0] = filepath.Join(workDir, s.Values[0])
		}
		settings = append(settings, s)
	})
	return settings
}

// loadNodeDatabases sets --sumdb for the "restore" command, unless the user has set it. The value
// comes from the node running on this machine or, failing that, from the systemd unit's settings.
func loadNodeDatabases(cmd *cobra.Command) error {
	fs := cmd.Flags()
	if fs.Changed("sumdb") {
		return nil
	}

	nodeFlags, _, err := localNodeFlags(fs)
	// Only print a warning, because broken node settings must not prevent a restore.
	if err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: --sumdb uses its default, because the node's value is unknown: %v\n",
			err)
		return nil
	}
	if !nodeFlags.Changed("sumdb") {
		return nil
	}

	databases := config.SettingOf(nodeFlags.Lookup("sumdb"))
	fmt.Fprintf(cmd.ErrOrStderr(), "--sumdb is taken from the node on this machine (%s)\n", databases.Source)
	return config.Apply(fs, []runfile.Setting{databases}, "")
}

// localNodeFlags returns the settings and the working directory of the node running on this machine
// or, failing that, of the systemd unit.
func localNodeFlags(fs *pflag.FlagSet) (nodeFlags *pflag.FlagSet, workDir string, err error) {
	nodeFlags = pflag.NewFlagSet("", pflag.ContinueOnError)
	new(config.Node).Flags(nodeFlags)

	if n := findLocalNode(fs, io.Discard); n != nil {
		if n.started != nil {
			workDir = n.started.Dir
		}
		err = n.load(nodeFlags, io.Discard)
	} else if !fs.Changed("config") {
		err = config.SystemUnit.Load(nodeFlags, new(config.Node).Flags)
	}
	return nodeFlags, workDir, err
}

// settingsFor returns the settings for a bucket that a backup names: the command's own, or else
// those of the node on this machine. The command's settings describe the first bucket that it opens.
func (r *restoreRun) settingsFor(cmd *cobra.Command, address string) (*config.BucketAccess, error) {
	if r.opts.Bucket != nil {
		return r.access.For(r.opts.Bucket.String(), address)
	}

	var settings config.BucketAccess
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	settings.Flags(fs)
	if !reflect.DeepEqual(r.access, settings) {
		r.accessFor = cmp.Or(r.accessFor, address)
		return r.access.For(r.accessFor, address)
	}

	nodeFlags, workDir, err := localNodeFlags(cmd.Flags())
	if err != nil || !nodeFlags.Changed("bucket") {
		return settings.For("", address)
	}
	if err := config.Apply(fs, bucketSettings(nodeFlags, workDir), ""); err != nil {
		return nil, err
	}
	return settings.For(nodeFlags.Lookup("bucket").Value.String(), address)
}
