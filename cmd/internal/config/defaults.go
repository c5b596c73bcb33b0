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

// SystemUnit describes the systemd unit that ships with modmirror; see deploy/systemd.
var SystemUnit = Unit{
	Running:   "/run/systemd/system",
	Config:    "/etc/modmirror/modmirror.yaml",
	Units:     "/etc/systemd/system",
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
	// Running is a path that exists only if the machine runs systemd. The existence of the Config
	// file does not prove that the unit is in use: a container may have the same file, but start
	// the node without the unit's flags.
	Running string

	Config, DataDir, TokenFile string

	Units string // the directory into which modmirror install puts the [TimerJobs]
}

// Load is like the package-level [Load], but defaults to the systemd unit's configuration file. It
// is for commands that inspect a node's settings. If the unit's file is used, u.DataDir and
// u.TokenFile override the values in the file, as they do when systemd starts the node.
func (u Unit) Load(flags *pflag.FlagSet, declareAll func(*pflag.FlagSet)) error {
	if err := SetFromEnv(flags); err != nil {
		return err
	}

	exists := func(file string) bool {
		_, err := os.Stat(file)
		return !errors.Is(err, fs.ErrNotExist)
	}
	setIfUnset := func(name, value string) {
		if f := flags.Lookup(name); f != nil && !f.Changed && flags.Set(name, value) == nil {
			SetSource(f, FromUnit)
		}
	}

	if !exists(u.Running) {
		return Load(flags, declareAll)
	}

	if exists(u.Config) {
		setIfUnset("config", u.Config)
	}
	if file, _ := filepath.Abs(flags.Lookup("config").Value.String()); file == u.Config {
		if a := ServiceAccount(); a != nil {
			restoreHome := UseHomeOf(a.UID)
			defer restoreHome()
		}
		setIfUnset("data-dir", u.DataDir)
		if exists(u.TokenFile) {
			setIfUnset("cluster-token-file", u.TokenFile)
		}
	}
	return Load(flags, declareAll)
}
