package cli

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/base/textfile"
	"modmirror/mirror/store/bucket"
)

// loadBucketSettings copies the bucket settings of a node on this machine, if the command's
// argument names that node's bucket. It does nothing if the command has its own configuration file,
// endpoint or key.
func loadBucketSettings(cmd *cobra.Command, build config.Build, args []string) error {
	fs := cmd.Flags()
	namesBucket := len(args) > 0 && config.IsBucket(args[0]) && fs.Lookup("bucket-endpoint") != nil
	if namesBucket {
		dropForeignSettings(fs, args[0])
	}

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

// configuredBucket returns the node's bucket that the command's variables and --config describe.
func configuredBucket(fs *pflag.FlagSet) config.Bucket {
	var c config.Node
	nodeFlags := pflag.NewFlagSet("", pflag.ContinueOnError)
	c.Flags(nodeFlags)

	// The command has reported the errors in the settings that it needs.
	_ = config.SetFromEnv(nodeFlags)
	file := fs.Lookup("config").Value.String()
	if info, err := os.Stat(file); err == nil && info.Mode().IsRegular() { // a pipe cannot be read twice
		data, _ := textfile.Read(file, textfile.MaxSize)
		_ = config.FromYAML(nodeFlags, new(config.Node).Flags, file, data)
	}
	return c.Bucket
}

// dropForeignSettings resets the settings that come with a node's bucket in another cloud or account
// than address. The credential for address would otherwise go to the node's endpoint.
func dropForeignSettings(fs *pflag.FlagSet, address string) {
	if home := configuredBucket(fs).URL; home == "" || config.ShareSettings(home, address) {
		return
	}

	hasNodeVariables := os.Getenv(config.Variable("bucket")) != ""
	fs.VisitAll(func(f *pflag.Flag) {
		source := config.Source(f)
		isOwn := source == config.FromFlag || source == config.Variable(f.Name) && !hasNodeVariables
		if strings.HasPrefix(f.Name, "bucket-") && f.Name != "bucket-ca-file" && f.Changed && !isOwn {
			_ = f.Value.Set(f.DefValue) // a default is valid
		}
	})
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

// openOther opens a bucket that a backup names.
func (r *restoreRun) openOther(cmd *cobra.Command, address string) (bucket.Store, error) {
	home, err := r.settingsFor(cmd, address)
	if err != nil {
		return nil, err
	}

	access, err := home.Access.For(home.URL, address)
	if err != nil && bucket.MayBeAliases(home.URL, address) { // the backup is from before a change to gs://
		access, address = &home.Access, home.URL
	} else if err != nil {
		return nil, err
	}
	return openBucketWithRetries(r.build, access, address, r.opts.Log)
}

// settingsFor returns the settings that are closest to an address, and the bucket that they
// describe: the command's own, or else those of the node on this machine.
func (r *restoreRun) settingsFor(cmd *cobra.Command, address string) (config.Bucket, error) {
	var local config.Bucket
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	local.Access.Flags(fs)

	switch node := configuredBucket(cmd.Flags()); {
	case r.opts.Bucket != nil:
		if source := r.opts.Bucket.String(); node.URL == "" || config.ShareSettings(source, address) {
			return config.Bucket{URL: source, Access: r.access}, nil
		}
		return node, nil
	case node.URL != "":
		return config.Bucket{URL: node.URL, Access: r.access}, nil
	case !reflect.DeepEqual(r.access, local.Access):
		r.accessFor = cmp.Or(r.accessFor, address)
		return config.Bucket{URL: r.accessFor, Access: r.access}, nil
	}

	nodeFlags, workDir, err := localNodeFlags(cmd.Flags())
	if err != nil || !nodeFlags.Changed("bucket") {
		return local, nil
	}
	local.URL = nodeFlags.Lookup("bucket").Value.String()
	err = config.Apply(fs, bucketSettings(nodeFlags, workDir), "")
	return local, err
}
