package cli

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server/debug"
	"modmirror/mirror/base/units"
)

func debugCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "debug [FILE]",
		Short: "Write an archive with the profiles and state of a running node",
		Long: `Write a tar.gz with the profiles, goroutines, status, metrics and settings of a running node, for a
bug report or your own analysis. It has no credentials and no names of private modules. It does
have the names and addresses of the nodes. The node keeps serving meanwhile. The profile
goroutineleak.pprof has the goroutines that are blocked and can never wake up.

The default FILE is modmirror-debug-TIME.tar.gz, and - is standard output. If a part fails, the
command names it, writes the others, and exits with 1.`,
		Example: `  modmirror debug
  modmirror debug --peer b.example.com --cluster-token-file cluster-token --seconds 30 b.tar.gz`,
		Args: cobra.MaximumNArgs(1),
	}

	node := client.Flags(cmd)
	seconds := cmd.Flags().Int("seconds", 10,
		"`number` of seconds to profile the CPU and locks; 0: leave these out")
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		dir := "modmirror-debug-" + time.Now().UTC().Format("20060102T150405Z")
		file := dir + ".tar.gz"
		if len(args) > 0 {
			file = args[0]
		}

		switch {
		case *seconds < 0 || *seconds > debug.MaxSeconds:
			return config.Errorf("--seconds: want 0 to %d", debug.MaxSeconds)
		case file == "-" && out.asJSON:
			return config.Errorf("--json and the archive cannot share standard output; name a file")
		}

		conn, err := node.Dial(cmd.Context())
		if err != nil {
			return err
		}
		defer conn.Close()

		archive, err := writeDebug(cmd, conn, *seconds, file, dir)
		if err != nil {
			return err
		}

		if file != "-" {
			result := object{"file": file, "parts": archive.Parts, "failed": archive.Failed}
			err = out.result(result, "wrote %s with %s\n", file, units.Count(len(archive.Parts), "part"))
		}
		if err == nil && len(archive.Failed) > 0 {
			err = fmt.Errorf("the archive lacks %s", units.Count(len(archive.Failed), "part"))
		}
		return err
	}
	return cmd
}

// writeDebug collects the debug archive from the node and writes it to file, with dir as the
// archive's top-level directory. It creates the file first, so that a bad file name is reported
// before the profiling starts.
func writeDebug(cmd *cobra.Command, conn *client.Conn, seconds int, file,
	dir string) (archive *debug.Archive, err error) {
	w := cmd.OutOrStdout()
	if file != "-" {
		f, createErr := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if createErr != nil {
			return nil, config.Errorf("%v; name a new file in a writable directory", createErr)
		}
		defer func() {
			if err = errors.Join(err, f.Close()); err != nil {
				_ = os.Remove(file) // best effort: report the original error
			}
		}()
		w = f
	}

	if seconds > 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "profiling the node at %s for %ds\n", conn.Node.Address, seconds)
	}
	archive = debug.Collect(cmd.Context(), seconds, conn)

	for _, part := range slices.Sorted(maps.Keys(archive.Failed)) {
		fmt.Fprintf(cmd.ErrOrStderr(), "%s is missing: %s\n", part, archive.Failed[part])
	}
	if len(archive.Parts) == 0 {
		return nil, errors.New("the node sent no data: it hangs, or runs a release without modmirror debug")
	}
	return archive, archive.Write(w, dir)
}
