package setup

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func warnsOf(done *Installed, text string) bool {
	return slices.ContainsFunc(done.Warnings, func(warning string) bool { return strings.Contains(warning, text) })
}

func TestOutdatedDirectoryUndoesNoRotationSilently(t *testing.T) {
	t.Parallel()
	const warning = "git-token is back at an earlier version"
	byInstall := func(t *testing.T, dir string, a *fakeMachine) {
		write(t, filepath.Join(dir, "git-token"), "rotated\n")
		if done := a.install(dir); warnsOf(done, warning) {
			t.Errorf("a rotation gives the warnings %q", done.Warnings)
		}
	}
	remove := func(t *testing.T, file string) {
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
	}

	for name, rotate := range map[string]func(t *testing.T, dir string, a *fakeMachine){
		"by an installation": byInstall,
		"on the machine":     func(t *testing.T, _ string, a *fakeMachine) { write(t, a.path("git-token"), "rotated\n") },
		"the first installation left no record": func(t *testing.T, dir string, a *fakeMachine) {
			remove(t, a.path(recordName))
			byInstall(t, dir, a)
		},
		"the new file is lost": func(t *testing.T, dir string, a *fakeMachine) {
			byInstall(t, dir, a)
			remove(t, a.path("git-token"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			outdated, a := runningMachine(t)
			a.opts.Replace = true
			rotate(t, copyOf(t, outdated), a)

			if done := a.install(outdated); !warnsOf(done, warning) {
				t.Errorf("got the warnings %q, want one with %q", done.Warnings, warning)
			}
			if done := a.install(outdated); warnsOf(done, warning) {
				t.Errorf("a run that changes nothing gives the warnings %q", done.Warnings)
			}
		})
	}
}

func TestFailedInstallationNamesWhatItHasReplaced(t *testing.T) {
	t.Parallel()
	dir, a := runningMachine(t)
	write(t, filepath.Join(dir, "git-token"), "rotated\n")
	a.StartTimers = func(context.Context, []string) error { return os.ErrDeadlineExceeded }

	done, err := a.Install(t.Context(), dir, Options{Node: a.host, Replace: true})
	if err == nil || len(done.Replaced) != 1 || done.Replaced[0].File != a.path("git-token") {
		t.Errorf("Install = %+v, %v; want an error, and git-token as replaced", done, err)
	}
}
