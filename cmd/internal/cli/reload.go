package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server"
)

func reloadCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "reload",
		Short: "Make a running node read its configuration file again",
		Long: `Make the node on this machine read its configuration file again, and wait for the result.
systemctl reload modmirror runs this command. SIGHUP does the same, with the result in the log.
The node also reads its advisory feeds at once.

The node applies these settings without a restart:
  ` + strings.Join(config.Reloadable, ", ") + `

It names other changed settings, which need a restart, and tests that start. If the file is invalid,
or the start would fail, nothing changes, and the exit code is 2. In a cluster, reload each node.`,
		Example: "  sudo modmirror reload",
		Args:    cobra.NoArgs,
	}

	c := client.Flags(cmd)
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		r, err := api.Reload.Call(cmd.Context(), c, api.None{})
		if err != nil {
			return err
		}
		if r.Error != "" {
			return config.Errorf("%s\nthe node keeps its settings", r.Error)
		}

		if !out.asJSON {
			defer printWarnings(cmd, r.Warnings)
		}
		return printResult(out, r, printReloaded)
	}
	return cmd
}

func printReloaded(out io.Writer, r api.Reloaded) error {
	if len(r.Changed) > 0 {
		fmt.Fprintf(out, "applied: %s\n", strings.Join(r.Changed, ", "))
	}
	if len(r.Restart) > 0 {
		fmt.Fprintf(out, "restart the node to apply: %s\n", strings.Join(r.Restart, ", "))
	}
	if len(r.Changed)+len(r.Restart) == 0 {
		fmt.Fprintln(out, "no setting has changed")
	}
	return nil
}

// watchHangups turns SIGHUP into reload requests on the returned channel. If the signal was sent
// because the node's terminal closed, it cancels the returned context instead, unless the node runs
// under nohup. The caller must call stop when done.
func watchHangups(ctx context.Context) (_ context.Context, reloads <-chan struct{}, stop func()) {
	endsWithTerminal := !signal.Ignored(syscall.SIGHUP) && hasTerminal()
	ctx, cancel := context.WithCancelCause(ctx)
	signals := make(chan os.Signal, 1)
	requests := make(chan struct{}, 1)
	signal.Notify(signals, syscall.SIGHUP)

	go func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-signals:
			}
			if endsWithTerminal && !hasTerminal() {
				cancel(server.SignalError{Signal: syscall.SIGHUP})
				return
			}

			select {
			case requests <- struct{}{}:
			default:
				// A reload request is already pending, so there is no need to queue another.
			}
		}
	}()

	stop = func() {
		cancel(nil)
		signal.Stop(signals)
	}
	return ctx, requests, stop
}

// hasTerminal reports whether this process has a controlling terminal.
func hasTerminal() bool {
	f, err := os.Open("/dev/tty")
	if err == nil {
		f.Close()
	}
	return err == nil
}
