package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"strings"

	"modmirror/cmd/internal/config"
)

// This file sets up systemd timers for the nightly backup and the weekly test restore (the
// "drill"). Every machine runs both, so they continue if a machine is lost or replaced.

// job holds the template values for a systemd service and its timer.
type job struct {
	Name        string
	Description string
	Calendar    string // when the job runs, in the syntax of systemd's OnCalendar
	Needs       string // a unit that must run before this job, if any
	Place       string // parent directory of the backup; available to Arguments as ${PLACE}
	Arguments   string // command-line arguments for modmirror
}

// keptNights is the minimum number of nights for which backups are kept.
const keptNights = 14

func (a *Answers) jobs() []job {
	if a.Backup == "" {
		return nil
	}

	place := backupParent(a.Backup)
	backup, drill := config.TimerJobs[0], config.TimerJobs[1]
	// Several machines may share the backup disk, and each adds one backup per night. So multiply
	// the number of backups to keep by the number of machines. Assume at least three machines,
	// since a single one may later grow into a cluster.
	keep := keptNights * max(3, len(a.Nodes))

	check := "restore --check ${PLACE}/modmirror --temp-dir ${PLACE}"
	if a.DrillAcceptsLoss() {
		check += " --force-older-head --reason no-bucket"
	}

	return []job{
		{
			Name:        backup,
			Description: "Nightly backup of modmirror",
			Calendar:    "01:00",
			Place:       place,
			Arguments:   fmt.Sprintf("backup ${PLACE}/modmirror --keep %d --limit 100MB", keep),
		},
		{
			Name:        drill,
			Description: "Weekly restore drill of modmirror",
			Calendar:    "Sun 04:00",
			Needs:       backup + ".service",
			Place:       place,
			Arguments:   check,
		},
	}
}

// DrillAcceptsLoss reports whether the weekly drill accepts that a restore loses the name of the
// private checksum database. Without a bucket, every drill would otherwise fail.
func (a *Answers) DrillAcceptsLoss() bool {
	return a.Backup != "" && a.OwnSumDB != "" && a.Bucket.URL == ""
}

// BackupDir returns the directory of the nightly backup. It is meaningful only if a.Backup is set.
func (a *Answers) BackupDir() string { return backupParent(a.Backup) + "/modmirror" }

// backupParent returns the parent directory of the backup, given the path that the operator
// entered. That directory holds the backup itself, in the subdirectory "modmirror", as well as a
// lock file and the temporary files of the weekly test restore.
func backupParent(answer string) string {
	// The manual uses /backup/modmirror for the backup itself. If the operator enters that path,
	// use its parent to avoid /backup/modmirror/modmirror.
	if place := path.Clean(answer); place != "/backup/modmirror" {
		return place
	}
	return "/backup"
}

// plainPath matches an absolute path that needs no quoting in a systemd unit.
var plainPath = config.LazyRegexp(`^/[\pL\pN_./+-]+$`)

func checkBackup(s string) error {
	switch {
	case config.IsBucket(s):
		return errors.New("want a directory; --bucket sets up a continuous backup to a bucket")
	case !plainPath().MatchString(s) || path.Clean(s) == "/" || path.Ext(s) == ".tar":
		return errors.New("want the full path of a directory on the machines, without spaces, such as /backup")
	}

	for _, dir := range []string{"/tmp", "/var/tmp", "/run", "/dev", config.SystemUnit.DataDir} {
		if strings.HasPrefix(path.Clean(s)+"/", dir+"/") {
			return fmt.Errorf("a backup is not durable in %s: name the directory where another machine's disk is mounted",
				dir)
		}
	}
	return nil
}

func isUnit(name string) bool { return path.Ext(name) == ".service" || path.Ext(name) == ".timer" }

// readTimers loads the systemd .timer and .service files from the setup directory. It skips jobs
// that have no .timer file.
func (d *directory) readTimers() error {
	for _, job := range config.TimerJobs {
		if _, err := os.Lstat(d.file(job + ".timer")); errors.Is(err, fs.ErrNotExist) {
			continue
		}

		for _, name := range []string{job + ".timer", job + ".service"} {
			text, err := readText(d.file(name))
			if err != nil {
				return config.Errorf("%v; a timer needs both of its files", err)
			}
			d.files[name] = text
		}
		d.timers = append(d.timers, job+".timer")
	}
	return nil
}

var placeInUnit = config.LazyRegexp(`(?m)^Environment=PLACE=(\S+)$`)

// backupWarnings returns a warning if the backup directory does not exist, or is on the same file
// system as the node's data.
func (d *directory) backupWarnings(ctx context.Context, dataDir string) []string {
	m := placeInUnit().FindStringSubmatch(d.files[config.TimerJobs[0]+".service"])
	if m == nil {
		return nil
	}

	place := m[1]
	if info, err := os.Stat(place); err != nil || !info.IsDir() {
		return []string{"the nightly backup fails until " + place + " exists: create it, on a disk of another machine"}
	}

	// df prints a header, and then the mount point of each path. If df fails, only this warning is
	// lost: the systemd unit checks for itself that a backup will not fill the node's disk.
	out, _ := exec.CommandContext(ctx, "df", "--output=target", place, dataDir).Output()
	if rows := strings.Split(string(out), "\n"); len(rows) > 2 && rows[1] == rows[2] {
		return []string{place + " is on the disk of the node's data, and would be lost with it: mount another disk there"}
	}
	return nil
}
