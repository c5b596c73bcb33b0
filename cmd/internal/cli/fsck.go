package cli

import (
	"cmp"
	"errors"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/replicate"
	"modmirror/replicate/backup"
)

func fsckCommand() *cobra.Command {
	var dataDir string
	var out *output
	cmd := &cobra.Command{
		Use:   "fsck",
		Short: "Verify the data of a stopped mirror",
		Long: `Verify the data directory of a stopped node: the catalog, the proof of every version, the hashes of
every file, and the checksum database tiles. The command changes nothing. It prints one line per
problem and exits with 1 if there are any.

For a running node, use modmirror scrub.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir, err := client.StoppedDir(dataDir, useScrub)
			if err != nil {
				return err
			}

			rep, err := backup.Fsck(cmd.Context(), dir, cmd.ErrOrStderr())
			if errors.Is(err, replicate.ErrLocked) {
				return client.RunningError(dir, useScrub)
			}
			if err != nil {
				return client.WithSudoHint(err)
			}

			return cmp.Or(out.report(rep), failIf(len(rep.Problems) > 0))
		},
	}

	cmd.Flags().StringVar(&dataDir, "data-dir", "",
		"data `directory` of the stopped node (default "+config.DefaultDataDir+")")
	out = outputFlag(cmd)
	return cmd
}

// Advice for commands that need a stopped mirror but find a running one.
const (
	useScrub  = "modmirror scrub checks it while it runs; fsck is for a stopped one"
	stopFirst = "stop it first"
)
