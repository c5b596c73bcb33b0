package cli

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server"
	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/backup"
	"modmirror/replicate/catalog"
)

func restoreCommand(build config.Build) *cobra.Command {
	o := backup.RestoreOptions{Audit: func(action, reason string) catalog.Audit {
		return client.AuditNow(action, artifact.PlainText(reason))
	}}
	var check, list, force bool
	var sumdbs, identities []string
	var temp, at string
	var conn config.S3
	cmd := &cobra.Command{
		Use:   "restore SOURCE",
		Short: "Create a new cluster from a backup",
		Long: `Restore a backup into --data-dir, as the first node of a new cluster. SOURCE is a directory,
s3://NAME/PREFIX, a .tar file, or - for a tar on standard input. Then start the node with modmirror
serve. Other nodes join with empty data directories.

From the continuous backup of serve --bucket, restore takes the last moment, or the one of --at. It
copies no zips: start the node with the same --bucket. Restore never writes to a bucket.

Restore verifies the catalog, the hashes of every file, the signed tree heads and all proofs. The
checksum databases of the backup must match --sumdb, or else that of the node on this machine.

With --replace, existing data moves into a subdirectory. Restore refuses if that data has a newer
tree head than the backup. To override this, set --force-older-head and --reason.

With --check, the command only tests the backup. It restores into a temporary directory, starts an
offline mirror there, verifies its responses, and removes the directory. It also checks that the own
checksum database can continue, and that the backup is that of the cluster on this machine.`,
		Example: `  modmirror restore /backups/modmirror --check
  modmirror restore /backups/modmirror --data-dir /var/lib/modmirror
  modmirror restore s3://acme-modmirror/prod --at '2h ago' --data-dir /var/lib/modmirror`,
		Args: cobra.ExactArgs(1),
	}

	fs := cmd.Flags()
	fs.StringVar(&o.Dir, "data-dir", config.DefaultDataDir,
		"restore into this `directory`, which must be empty or absent")
	fs.StringVar(&o.Generation, "generation", "",
		"`name` of the generation in a backup directory (default: the newest)")
	fs.StringVar(&at, "at", "", "`time` to restore from a continuous backup, such as '2026-03-01 14:30 UTC' or '2h ago' (default: the last moment)")
	fs.BoolVar(&list, "list", false, "only list the generations, or the time that a continuous backup covers")
	fs.StringSliceVar(&sumdbs, "sumdb", []string{"sum.golang.org"},
		"trusted checksum `databases`, as for modmirror serve")
	fs.StringSliceVar(&identities, "identity", nil, "decrypt with the age or SSH private key in this `file`")
	fs.BoolVar(&o.Replace, "replace", false, "move existing data in --data-dir aside")
	fs.BoolVar(&force, "force-older-head", false, "restore even if the replaced data has a newer tree head")
	fs.StringVar(&o.Reason, "reason", "", "`text` for the audit log; required with --force-older-head")
	fs.BoolVar(&check, "check", false, "test the backup in a temporary directory")
	fs.StringVar(&temp, "temp-dir", "", "parent `directory` for the temporary files of --check")
	out := outputFlag(cmd)
	conn.Flags(fs)

	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		// --check conflicts with --data-dir only if that is given on the command line. A value from
		// the environment or the configuration file is ignored.
		dirTyped := config.Source(fs.Lookup("data-dir")) == config.FromFlag
		replacesData := o.Replace || force
		choosesState := fs.Changed("at") || o.Generation != ""
		switch {
		case force != (o.Reason != ""):
			return config.Errorf("--force-older-head and --reason must be set together")
		case check && (dirTyped || replacesData):
			return config.Errorf("--check restores into a temporary directory, which is removed: leave --data-dir, --replace and --force-older-head out")
		case fs.Changed("temp-dir") && !check:
			return config.Errorf("--temp-dir is for --check")
		case list && (check || replacesData || choosesState):
			return config.Errorf("--list restores nothing: leave --check, --replace, --at and --generation out")
		}

		if fs.Changed("at") {
			if o.At, err = parseMoment(at, time.Now()); err != nil {
				return err
			}
		}
		if o.Bucket, err = openBackupBucket(build, &conn, args[0], cmd.ErrOrStderr()); err != nil {
			return err
		}
		if o.Reason != "" {
			if err := client.AuditNow("restore", o.Reason).Check(); err != nil {
				return config.Errorf("--reason: %v", err)
			}
		}

		if err := loadNodeDatabases(cmd); err != nil {
			return err
		}
		if o.Databases, err = config.ParseDatabases(sumdbs); err != nil {
			return err
		}
		if o.Identities, err = backup.ParseIdentities(identities); err != nil {
			return err
		}

		setPrivateUmask()
		o.From, o.In, o.Log = args[0], cmd.InOrStdin(), cmd.ErrOrStderr()
		if list {
			rep, err := backup.List(cmd.Context(), o)
			if err != nil {
				return err
			}
			return out.report(rep)
		}

		if check {
			start := func(ctx context.Context, dir string) (string, func() error, error) {
				return server.StartOffline(ctx, build, dir, sumdbs)
			}
			o.Running = func(ctx context.Context) []backup.Running { return runningClusters(ctx, o.Dir) }
			o.OpenBucket = func(address string) (bucket.Store, error) {
				return openBucketWithRetries(build, &conn, address, o.Log)
			}
			rep, err := backup.Drill(cmd.Context(), o, temp, start)
			if err != nil {
				return err
			}
			return out.report(rep)
		}

		rep, err := backup.Restore(cmd.Context(), o)
		if err != nil {
			return err
		}
		return out.report(rep)
	}
	return cmd
}
