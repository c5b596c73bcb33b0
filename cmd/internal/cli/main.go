package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"modmirror/cmd/internal/cli/help"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/cmd/internal/server"
	"modmirror/mirror/base/report/logqueue"
	"modmirror/replicate/backup"
)

// Main runs the command given in os.Args and exits the process. The version and the default
// upstream are set at link time.
func Main(version, defaultUpstream string) {
	build := config.Build{Version: version, DefaultUpstream: defaultUpstream, CloudMetadata: true, OwnsProcess: true}
	os.Exit(Run(build, os.Args[1:], os.Stdout, os.Stderr))
}

// Run executes one command line and returns the exit code, as documented in the help text of
// [Root]. The first SIGINT or SIGTERM stops the command gracefully, and a second one stops it
// immediately.
func Run(build config.Build, args []string, stdout, stderr io.Writer) int {
	ctx, stop := signalContext()
	defer stop()

	root := Root(build)
	root.SetArgs(args)
	root.SetOut(stdout)
	root.SetErr(stderr)

	err := help.Execute(ctx, root)
	if err == nil {
		return 0
	}

	cmd, _, _ := root.Find(args) // Execute has already returned an error for an unknown command
	if runsNode(cmd) {
		// systemd keeps the node's listening socket open across restarts, and clients wait on it.
		// This node may fail again after each restart, so have systemd close the socket.
		runfile.RemoveSocket()

		queue := logqueue.New(stderr, nil) // the process must exit even if standard error blocks
		defer queue.Close()
		stderr = queue
	}
	if !errors.Is(err, client.ErrReported) {
		fmt.Fprintf(stderr, "modmirror: %s\n", config.HideCredentials(err.Error()))
	}
	// The Helm chart sets this in its check, because Helm shows the operator only that pod's log.
	if advice := os.Getenv("ADVICE_ON_FAILURE"); advice != "" {
		fmt.Fprintln(stderr, advice)
	}

	if errors.Is(err, config.ErrUsage) || errors.Is(err, backup.ErrUsage) || isMissingInputFile(cmd, err) {
		return 2
	}
	return 1
}

// runsNode reports whether cmd is one of the commands that run a node.
func runsNode(cmd *cobra.Command) bool {
	return cmd != nil && cmd.Parent() == cmd.Root() && slices.Contains([]string{"serve", "follow", "edge"}, cmd.Name())
}

// isMissingInputFile reports whether err was caused by a nonexistent file given in an argument or a
// setting, which counts as a usage error. It returns false for commands that run a node: systemd
// does not restart a node after a usage error, but a missing certificate or disk may appear later.
func isMissingInputFile(cmd *cobra.Command, err error) bool {
	pathErr, ok := errors.AsType[*fs.PathError](err)
	if !ok || !errors.Is(pathErr, fs.ErrNotExist) {
		return false
	}
	if runsNode(cmd) {
		return false
	}

	names := slices.Clone(cmd.Flags().Args())
	cmd.Flags().Visit(func(f *pflag.Flag) { names = append(names, strings.Split(help.Value(f), ",")...) })
	return slices.ContainsFunc(names, func(name string) bool {
		return filepath.Clean(name) == filepath.Clean(pathErr.Path)
	})
}

// signalContext returns a context that the first SIGINT or SIGTERM cancels. After that, signals
// have their default effect again.
func signalContext() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(context.Background())
	ch := make(chan os.Signal, 1)
	signal.Notify(ch, syscall.SIGINT, syscall.SIGTERM)

	go func() {
		select {
		case s := <-ch:
			signal.Stop(ch)
			cancel(server.SignalError{Signal: s})
		case <-ctx.Done():
			signal.Stop(ch)
		}
	}()

	return ctx, func() { cancel(nil) }
}
