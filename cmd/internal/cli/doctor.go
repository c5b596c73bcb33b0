package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/mod/module"

	"modmirror/cmd/internal/cli/doctor"
	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/store/bucket/s3"
	"modmirror/mirror/upstream"
	"modmirror/sumdb/witness"
)

func doctorCommand(build config.Build) *cobra.Command {
	var d doctor.Config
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

	c := addNodeFlags(cmd, build)
	cmd.Flags().StringVar(&d.Module, "module", "golang.org/x/mod",
		"`path` of the public module that upstreams are asked for")
	cmd.Flags().DurationVar(&d.Timeout, "timeout", 10*time.Second, "timeout for each request")
	out := outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if err := module.CheckPath(d.Module); err != nil {
			return config.Errorf("--module: %v", err)
		}
		if d.Timeout <= 0 {
			return config.Errorf("--timeout: want a positive duration such as 10s")
		}

		if err := describeToDoctor(&d, c, cmd.Flags()); err != nil {
			return err
		}
		files := append(c.Files(), valueIfSet(cmd.Flags(), "config"))
		d.Unreadable = nodeAccount(cmd.Flags()).Unreadable(cmd.Context(), files...)

		fmt.Fprintln(cmd.ErrOrStderr())
		report := doctor.Run(cmd.Context(), d)
		if err := context.Cause(cmd.Context()); err != nil {
			return err
		}

		if err := out.report(report); err != nil || report.Count(doctor.Fail) == 0 {
			return err
		}
		return client.ErrReported
	}
	return cmd
}

// describeToDoctor copies the node's settings into the doctor's configuration. If the node is
// running, it also sets d.Running.
func describeToDoctor(d *doctor.Config, c *config.Node, fs *pflag.FlagSet) (err error) {
	if !c.Offline && !c.Cluster.NoUpstream {
		d.Upstream, d.Direct = config.CutDirect(c.Upstream)
		// A node honours "direct" only if --upstream was set explicitly.
		d.Direct = d.Direct && fs.Changed("upstream")
	}
	d.Follow = c.Follow.URL
	d.Private = c.Private
	d.Centre, _ = c.Centre()
	d.CentreTokenFile = c.Edge.TokenFile

	d.DataDir, d.LowDisk = c.DataDir, c.LowDisk
	d.Listen, d.ListenCert, d.ListenKey = c.Listen, c.ListenCert, c.ListenKey
	d.PeerListen, d.Join = c.Cluster.PeerListen, c.Cluster.Join
	d.TokenFile, d.TLS = c.Cluster.TokenFile, c.Cluster.TLS
	d.Network = upstream.Config{UserAgent: c.Build.UserAgent(), Git: config.Git("")}

	if valueIfSet(fs, "config") == config.SystemUnit.Config {
		d.User = config.Service
	}
	if b := c.Bucket; b.URL != "" {
		d.Bucket = func() (*s3.Store, error) { return b.S3.Client(c.Build, b.URL) }
		d.OwnSumDBBucket = b.OwnSumDB
	}

	dir := ""
	if fs.Changed("data-dir") {
		dir = c.DataDir
	}
	listens := func(r runfile.Node) bool { return runfile.SamePort(r.Server, runfile.FromHere(c.Listen)) }
	r, err := runfile.Find(dir, config.DefaultDataDir, listens)
	if err != nil {
		return config.Errorf("%v", err)
	}
	acceptsAnyPort := dir != "" || !fs.Changed("listen")
	if r != nil && (acceptsAnyPort || listens(*r)) {
		d.Running, d.DataDir = r, r.DataDir
	}

	d.Issuers = c.Access.OIDC
	d.KeyFiles = c.OwnSumDB.KeyFiles
	if d.Witnesses, err = witness.ParseSpecs(c.OwnSumDB.Witnesses); err != nil {
		return err
	}
	d.Databases, err = config.ParseDatabases(c.SumDB)
	return err
}
