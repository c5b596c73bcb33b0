package server

import (
	"os"
	"path/filepath"

	"modmirror/cmd/internal/config"
)

// addTimers reports the backups and drills of modmirror init whose last run has failed. No operator
// watches them run.
func (l *problemList) addTimers(dataDir string) {
	if dataDir != config.SystemUnit.DataDir {
		return
	}

	for _, job := range config.TimerJobs {
		if _, err := os.Stat(filepath.Join(config.TimerState, job+".failed")); err == nil {
			l.add("backup", "the last run of %s has failed; see journalctl -u %[1]s on this node, "+
				"and then repeat it with systemctl start %[1]s", job)
		}
	}
}
