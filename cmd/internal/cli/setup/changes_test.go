package setup

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func wantFiles(t *testing.T, when string, done *Installed, want ...string) {
	t.Helper()
	if done.Files == nil || !slices.Equal(done.Files, want) {
		t.Errorf("%s: got the files %#v, want %q", when, done.Files, want)
	}
}

func TestInstallListsEachChangedFile(t *testing.T) {
	t.Parallel()
	dir, a := newSetup(t, answers(t, "--name goproxy.example.com --nodes a.example.com")), newMachine(t, "a")
	token, settings := a.path("cluster-token"), a.path(settingsName)

	start := a.Start
	a.Start = func(context.Context) error { return os.ErrDeadlineExceeded }
	done, err := a.Install(t.Context(), dir, Options{Node: a.host})
	if err == nil || done == nil || done.Started {
		t.Fatalf("Install = %+v, %v; want a result and an error", done, err)
	}
	wantFiles(t, "a failed start", done, token, settings, filepath.Join(dir, clusterIDName))

	a.Start = start
	wantFiles(t, "a rerun", a.install(dir))

	a.cluster.Addresses = []string{"b.example.com:3001"}
	wantFiles(t, "a new member", a.install(dir), settings, filepath.Join(dir, settingsName))

	if err := os.Chmod(token, 0o644); err != nil {
		t.Fatal(err)
	}
	wantFiles(t, "a wrong mode", a.install(dir), token)
}

func TestReplacingAFileOfARunningNode(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		advice    string
		needsStop bool
	}{
		"git-token":     {"add --replace", false},
		"tls.key":       {"add --replace", false},
		"bucket-ca":     {"add --replace", true},
		settingsName:    {"add --replace", true},
		"cluster-token": {"#change-the-cluster-token", true},
		keyName:         {"#move-to-a-second-key", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, a := newSetup(t, answers(t, production)), newMachine(t, "a")
			files := tree(t, dir)
			write(t, filepath.Join(dir, "bucket-ca"), files["tls.crt"])
			write(t, filepath.Join(dir, settingsName),
				files[settingsName]+"bucket: s3://test\nbucket-ca-file: /etc/modmirror/bucket-ca\n")
			a.install(dir)

			write(t, a.path(name), "# other\n")
			a.refuses(dir, c.advice)

			if err := os.Remove(a.path(name)); err != nil {
				t.Fatal(err)
			}
			if c.needsStop {
				a.refuses(dir, "systemctl stop")
				a.running = false
			}
			wantFiles(t, "after the file was moved away", a.install(dir), a.path(name))
		})
	}
}
