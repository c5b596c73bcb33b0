package cli

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/mod/module"

	"modmirror/cmd/internal/cli/doctor"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/store/bucket/rest"
	"modmirror/mirror/upstream"
	"modmirror/sumdb/witness"
)

func doctorCommand(build config.Build) *cobra.Command {
	var cfg doctor.Config
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check the network, disk, clock and peers of a node",
		Long: `Check DNS, TLS, upstreams, checksum databases, git, credentials, bucket, disk, clock, ports and
peers, and print what to do about each problem. The node may be running or stopped. Nothing is
changed, except that a small object is written to the bucket and deleted again.
The exit code is 1 if a check fails. Warnings do not affect it.

Run it as root or as the node's user. If the node is stopped, set its HTTPS_PROXY and SSL_CERT_FILE.`,
		Example: "  sudo modmirror doctor",
	}

	node := addNodeFlags(cmd, build)
	cmd.Flags().StringVar(&cfg.Module, "module", "golang.org/x/mod",
		"`path` of the public module to request from the upstreams")
	cmd.Flags().DurationVar(&cfg.Timeout, "timeout", 10*time.Second, "timeout for each request")
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if err := module.CheckPath(cfg.Module); err != nil {
			return config.Errorf("--module: %v", err)
		}
		if cfg.Timeout <= 0 {
			return config.Errorf("--timeout: want a positive duration such as 10s")
		}

		if cmd.Flags().Changed("module") { // the default is public, even with GOPRIVATE=*
			cfg.NoProxy = noProxyPatterns()
		}

		if err := fillDoctorConfig(&cfg, node, cmd.Flags()); err != nil {
			return err
		}
		files := append(node.Files(), valueIfSet(cmd.Flags(), "config"))
		cfg.Unreadable = nodeAccount(cmd.Flags()).Unreadable(cmd.Context(), files...)

		fmt.Fprintln(cmd.ErrOrStderr())
		report := doctor.Run(cmd.Context(), cfg)
		if err := context.Cause(cmd.Context()); err != nil {
			return err
		}

		return cmp.Or(out.report(report), failIf(report.Count(doctor.Fail) > 0))
	}
	return cmd
}

// fillDoctorConfig copies the node's settings into cfg. If the node is running, it also sets
// cfg.Running.
func fillDoctorConfig(cfg *doctor.Config, node *config.Node, fs *pflag.FlagSet) (err error) {
	cfg.Node = *node
	if !node.Offline && !node.Cluster.NoUpstream {
		cfg.Upstream, cfg.Direct = config.CutDirect(node.Upstream)
		// A node honours "direct" only if --upstream was set explicitly.
		cfg.Direct = cfg.Direct && fs.Changed("upstream")
	}
	cfg.Network = upstream.Config{UserAgent: node.Build.UserAgent(), Git: config.Git("")}

	if valueIfSet(fs, "config") == config.SystemUnit.Config {
		cfg.User = config.Service
	}
	if b := node.Bucket; b.URL != "" {
		cfg.Bucket = func() (*rest.Store, error) { return b.Access.Client(node.Build, b.URL) }
	}

	dir := ""
	if fs.Changed("data-dir") {
		dir = node.DataDir
	}
	usesListenPort := func(running runfile.Node) bool {
		return runfile.SamePort(running.Server, runfile.DialAddress(node.Listen))
	}
	running, err := runfile.Find(dir, config.DefaultDataDir, usesListenPort)
	if err != nil {
		return config.Errorf("%v", err)
	}
	acceptsAnyPort := dir != "" || !fs.Changed("listen")
	if running != nil && (acceptsAnyPort || usesListenPort(*running)) {
		cfg.Running = running
		cfg.Node.DataDir = running.DataDir
	}

	if cfg.Witnesses, err = witness.ParseSpecs(node.OwnSumDB.Witnesses); err != nil {
		return err
	}
	cfg.Databases, err = config.ParseDatabases(node.SumDB)
	return err
}
