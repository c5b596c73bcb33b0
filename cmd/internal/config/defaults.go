package config

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config/runfile"
)

// The defaults that commands use to find a node when no settings are given.
const (
	DefaultDataDir = "./modmirror-data"
	DefaultPeer    = "localhost:3001"
	TokenName      = "cluster-token" // token file in the data directory, used if none is configured
)

// SystemUnit is the unit in deploy/systemd.
var SystemUnit = Unit{
	Running:   "/run/systemd/system",
	Config:    "/etc/modmirror/modmirror.yaml",
	DataDir:   runfile.SystemDataDir,
	TokenFile: runfile.SystemTokenFile,
}

// TimerJobs names the systemd services that modmirror init --backup installs. The first makes
// backups, and the second tests restoring them.
var TimerJobs = [2]string{"modmirror-backup", "modmirror-drill"}

// TimerState is the directory that records failures of the [TimerJobs]. It contains a file named
// JOB.failed if the job's last run failed.
const TimerState = "/var/lib/modmirror-timers"

// Unit holds the paths that a systemd unit passes to "modmirror serve".
type Unit struct {
	// Running is a path that exists only under systemd. The configuration file alone proves
	// nothing, because a container may have it too, but start the node with other flags.
	Running string

	Config, DataDir, TokenFile string
}

// Load is like the package-level [Load], but defaults to the systemd unit's configuration file. It
// is for commands that inspect a node's settings. If that file is used, the unit's data directory
// and cluster token override its values, as they do when systemd starts the node.
func (u Unit) Load(flags *pflag.FlagSet, all func(*pflag.FlagSet)) error {
	if err := SetFromEnv(flags); err != nil {
		return err
	}

	exists := func(file string) bool {
		_, err := os.Stat(file)
		return !errors.Is(err, fs.ErrNotExist)
	}
	assume := func(name, value string) {
		if f := flags.Lookup(name); f != nil && !f.Changed && flags.Set(name, value) == nil {
			SetSource(f, FromUnit)
		}
	}

	if !exists(u.Running) {
		return Load(flags, all)
	}

	if exists(u.Config) {
		assume("config", u.Config)
	}
	if file, _ := filepath.Abs(flags.Lookup("config").Value.String()); file == u.Config {
		if a := ServiceAccount(); a != nil {
			defer UseHomeOf(a.UID)()
		}
		assume("data-dir", u.DataDir)
		if exists(u.TokenFile) {
			assume("cluster-token-file", u.TokenFile)
		}
	}
	return Load(flags, all)
}
