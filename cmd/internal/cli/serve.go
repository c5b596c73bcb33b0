package cli

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/remote/feed"
)

func followCommand(build config.Build) *cobra.Command {
	c := config.Node{Build: build}
	once := false
	cmd := &cobra.Command{
		Use:   "follow URL",
		Short: "Run a mirror that follows another mirror",
		Long: `Run an independent mirror that copies all modules of the mirror at URL, and new ones as they appear.
It reads that mirror's /index and verifies every file against the checksum database. It takes the
flags of serve. URL is the default of --upstream.

It does not obey that mirror's policy, removals and tokens. For that, see modmirror edge --keep-all.

After a restart, it continues where it stopped. Versions that fail are retried later, and modmirror
status shows them.

With --once, it prints a summary and exits: with 0 if all modules are copied, with 1 if some are
missing. See docs/remote-sites.md, and modmirror export for air-gapped sites.`,
		Example: `  modmirror follow https://mirror.example.com --follow-limit 5MB`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			c.Follow.URL = args[0]
			if once {
				return followOnce(cmd, &c)
			}
			return runServe(cmd.Context(), cmd, &c)
		},
	}

	c.Flags(cmd.Flags())
	_ = cmd.Flags().MarkHidden("follow") // the URL is given as a positional argument instead
	cmd.Flags().BoolVar(&once, "once", false, "exit when all modules are copied")
	return cmd
}

// followOnce runs a node until all modules are copied, and prints a summary.
func followOnce(cmd *cobra.Command, c *config.Node) error {
	ctx, cancel := context.WithCancel(cmd.Context())
	defer cancel()

	var mu sync.Mutex
	var last feed.Status
	var failed error
	ended := false
	c.Follow.Once = func(st feed.Status, err error) {
		mu.Lock()
		defer mu.Unlock()
		last, failed, ended = st, err, true
		cancel()
	}

	if err := runServe(ctx, cmd, c); err != nil {
		return err
	}

	mu.Lock()
	defer mu.Unlock()
	if !ended || cmd.Context().Err() != nil {
		return errors.New("stopped before all modules were copied; run the command again to continue")
	}
	printFollowed(cmd.OutOrStdout(), last)
	return failed
}

func serveCommand(build config.Build) *cobra.Command {
	c := config.Node{Build: build}
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run the mirror",
		Long: `Run the mirror. Without flags, it stores modules in ./modmirror-data and listens on localhost:3000.
Clients only need GOPROXY=http://localhost:3000.

On SIGTERM, /readyz returns 503 for --drain-delay, so that load balancers stop sending requests.
Then the port closes, running requests finish, and the process exits with 0. SIGINT skips the delay.
A second signal ends the process at once. SIGHUP reads the settings again; see modmirror reload.`,
		Example: `  modmirror serve --listen :3000 --data-dir /var/lib/modmirror
  modmirror serve --config /etc/modmirror/modmirror.yaml`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runServe(cmd.Context(), cmd, &c) },
	}

	c.Flags(cmd.Flags())
	return cmd
}

// runServe validates the settings in c, which come from the flags of cmd, and runs a node.
func runServe(ctx context.Context, cmd *cobra.Command, c *config.Node) error {
	c.Origin = config.NewOrigin(cmd.Flags())
	ctx, reloads, stop := watchHangups(ctx)
	defer stop()

	if err := c.Check(); err != nil {
		return config.Locate(cmd.Flags(), err)
	}

	level, _ := config.ParseLevel(c.LogLevel) // c.Check has validated the level
	c.Origin.Level.Set(level)
	c.Origin.Signals = reloads
	log := openNodeLog(cmd.ErrOrStderr(), c)
	defer c.Origin.Log.Close()

	if fault.Enabled {
		log.Warn("this build is for tests: a file can tell it to die, to hang and to fail",
			"file", os.Getenv("MODMIRROR_FAULTS"))
	}
	for _, name := range UnknownVariables(cmd.Root(), os.Environ()) {
		if fault.Enabled && strings.HasPrefix(name, "MODMIRROR_FAULTS") {
			continue
		}
		log.Warn("an environment variable is not a setting of any command, it has no effect", "variable", name)
	}
	for _, doubt := range config.Warnings(cmd.Flags()) {
		log.Warn("a setting may not do what it is meant to", "err", doubt)
	}

	return server.Serve(ctx, *c, log)
}
