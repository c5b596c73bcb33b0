package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/time/rate"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/backup"
)

// backupVerbs are words that an operator means as a subcommand, and not as a destination for secrets.
var backupVerbs = strings.Fields("list ls status show info check verify create run start restore prune delete help")

func backupCommand(build config.Build) *cobra.Command {
	var opts backup.Options
	var allowStale bool
	var limit config.Rate
	var access config.BucketAccess
	var recipients []string
	cmd := &cobra.Command{
		Use:   "backup DESTINATION",
		Short: "Back up a cluster from any node",
		Long: `Copy a snapshot of the catalog, its modules, and the checksum database tiles that verify them. A
restored cluster needs no upstream to serve them. The source is a running node, which keeps serving,
or the data directory of a stopped one.

The backup has everything that was committed when the command started. If the node is partitioned or
behind, the catalog comes from another node. Without a quorum, and for a stopped node of a cluster,
the command fails unless --allow-stale is set.

DESTINATION is a directory, a bucket (s3://, gs:// or azblob://), a .tar file, or - for a tar on
standard output. Backups into the same directory or prefix are incremental, and each adds one
generation atomically. The prefix must not be that of serve --bucket.

All data is verified during the copy. Missing or damaged files are read from another node. If no
node has a good copy, the backup fails.

Keep a backup secret, or encrypt it with age: see --recipient. It contains the source code of
private modules, and the key that signs for edges and bundles. It has the hashes of client tokens,
which are valid again after a restore. It does not include the settings, or the keys and passwords
that they name.`,
		Example: `  modmirror backup /backups/modmirror --keep 14
  modmirror backup s3://acme-vault/modmirror --keep 14 --recipient keys.txt`,
		Args: cobra.ExactArgs(1),
	}

	node := client.Flags(cmd)
	cmd.Flags().IntVar(&opts.Keep, "keep", 0, "`number` of generations to keep in a directory or bucket (default: all)")
	cmd.Flags().BoolVar(&opts.Verify, "verify", false,
		"also verify the files of earlier backups, and replace damaged ones")
	cmd.Flags().BoolVar(&allowStale, "allow-stale", false, "back up this node even if it may lack committed changes")
	cmd.Flags().Var(&limit, "limit", "`bytes` per second to copy, such as 20MB (default: no limit)")
	cmd.Flags().StringSliceVar(&recipients, "recipient", nil,
		"encrypt for this age or SSH public `key`, or for the keys in a file; repeatable")
	out := outputFlag(cmd)
	access.Flags(cmd.Flags())

	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if opts.Keep < 0 {
			return config.Errorf("--keep %d: want the number of generations to keep", opts.Keep)
		}

		if slices.Contains(backupVerbs, strings.ToLower(args[0])) {
			return config.Errorf("backup has no command %[1]q; see modmirror restore --list and --check, "+
				"or write ./%[1]s to back up into that directory", args[0])
		}

		if len(recipients) > 0 {
			if opts.Recipients, err = backup.ParseRecipients(recipients); err != nil {
				return err
			}
		}
		if opts.Bucket, err = openBackupBucket(build, &access, args[0], cmd.ErrOrStderr()); err != nil {
			return err
		}

		setPrivateUmask()
		opts.To = args[0]
		opts.Out = cmd.OutOrStdout()
		opts.Log = cmd.ErrOrStderr()
		opts.Limit = int64(limit)
		opts.Version = cmd.Root().Version
		rep, err := backUp(cmd.Context(), node, opts, allowStale)
		if err != nil && cmd.Context().Err() != nil {
			return interruptedBackup(context.Cause(cmd.Context()), opts.To)
		}
		if err != nil {
			return err
		}

		// If the backup was written to standard output, print the report on standard error.
		if opts.To == "-" {
			cmd.SetOut(cmd.ErrOrStderr())
		}
		if err := out.report(rep); err != nil {
			return err
		}
		return failIf(len(rep.Archived) > 0)
	}
	return cmd
}

// interruptedBackup returns the error for a backup that a signal has stopped.
func interruptedBackup(cause error, to string) error {
	advice := "run it again to resume"
	if to == "-" || strings.HasSuffix(to, ".tar") || strings.HasSuffix(to, ".age") {
		advice = "run it again; a tar starts from the beginning"
	}
	return fmt.Errorf("%w, so the backup is not complete: %s", cause, advice)
}

// openBackupBucket opens the bucket if arg, the location of a backup, is its address. It
// returns nil if arg is a local path, and refuses other addresses.
func openBackupBucket(build config.Build, conn *config.BucketAccess, arg string, log io.Writer) (bucket.Store, error) {
	if config.IsBucket(arg) {
		return openBucketWithRetries(build, conn, arg, log)
	}
	if scheme, _, ok := strings.Cut(arg, "://"); ok && !strings.ContainsAny(scheme, `/\`) {
		return nil, config.Errorf("%s:// is not supported: name a directory, a .tar file, %s; "+
			"--bucket-endpoint names the server", scheme, bucket.Forms)
	}
	if !looksRemote(arg) {
		return nil, nil
	}

	const advice = "name s3://NAME/PREFIX with --bucket-endpoint for the server, a mounted directory, " +
		"or - to pipe a tar through ssh; begin a local path with ./"
	info, err := os.Stat(arg)
	holdsBackup := err == nil && (!info.IsDir() || backup.IsDir(arg))
	if !holdsBackup {
		return nil, config.Errorf("%s looks like a remote address, but would be a path on this machine: %s", arg, advice)
	}
	fmt.Fprintf(log, "warning: %s looks like a remote address, but this backup is on this machine: %s\n", arg, advice)
	return nil, nil
}

// dateAndTime matches a name whose first colon is in a timestamp, as in mirror-2026-03-01T14:30.tar.
var dateAndTime = regexp.MustCompile(`^[^:@]*\d\d-?\d\d-?\d\d[-_.T ]\d\d:\d\d`)

// looksRemote reports whether scp, restic, rclone or Windows would take a path for a remote address.
func looksRemote(path string) bool {
	first, _, _ := strings.Cut(filepath.ToSlash(path), "/")
	if dateAndTime.MatchString(first) || filepath.VolumeName(path) != "" {
		return false
	}
	return strings.Contains(first, ":") || strings.HasPrefix(first, `\\`)
}

// retryLogInterval is the minimum time between two messages about a failing bucket.
const retryLogInterval = 10 * time.Second

// openBucketWithRetries opens a bucket for a long-running command. Requests are retried after
// temporary errors, and a message is written to log while they wait.
func openBucketWithRetries(build config.Build, conn *config.BucketAccess, address string,
	log io.Writer) (bucket.Store, error) {
	client, err := conn.Client(build, address)
	if err != nil {
		return nil, err
	}
	if warning := client.Warning(); warning != "" {
		fmt.Fprintln(log, "warning:", warning)
	}

	throttle := rate.Sometimes{Interval: retryLogInterval}
	reportWait := func(err error, _ int) {
		throttle.Do(func() { fmt.Fprintf(log, "waiting for the bucket, for up to %v: %v\n", retry.DefaultWindow, err) })
	}
	return bucket.Retrying{Store: client, Loop: retry.Loop{Window: retry.DefaultWindow, BeforePause: reportWait}}, nil
}

// backUp makes a backup from the node's data directory if the node is stopped, and otherwise from
// its running cluster.
func backUp(ctx context.Context, node *client.Client, opts backup.Options,
	allowStale bool) (rep backup.Report, err error) {
	cat, isLocal, err := node.Stopped()
	if err != nil {
		return rep, err
	}

	var source *backup.Source
	if cat != nil {
		defer cat.Close() // the catalog was only read, so the error does not matter
		source, err = stoppedSource(ctx, node.DataDir, cat, allowStale)
	} else {
		var conn *client.Conn
		if conn, err = node.Dial(ctx); err != nil {
			return rep, err
		}
		defer conn.Close()

		dir := ""
		if isLocal {
			dir = node.DataDir
		}
		source, err = runningSource(ctx, conn, dir, allowStale)
	}
	if err != nil {
		return rep, err
	}

	rep, err = backup.Make(ctx, source, opts)
	isUsable := err == nil && source.Stale == "" && len(rep.Archived) == 0
	if isUsable && cat == nil {
		noteBackup(ctx, node, api.BackupNote{Cluster: rep.Manifest.Point.Cluster})
	}
	return rep, errors.Join(err, source.Close())
}
