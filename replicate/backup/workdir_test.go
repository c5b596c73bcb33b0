//go:build linux || darwin

package backup

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"modmirror/replicate/catalog"
)

// stalledOutput tells the parent process that the backup is writing, and blocks until it is killed.
type stalledOutput struct{}

func (stalledOutput) Write([]byte) (int, error) {
	os.Stdout.WriteString("!")
	_, _ = io.Copy(io.Discard, os.Stdin) // ends if the parent exits first
	return 0, io.ErrClosedPipe
}

// backupToStream writes a backup to w, and returns its warnings.
func (s stopped) backupToStream(w io.Writer) string {
	s.t.Helper()
	c, err := OpenCatalog(s.dir)
	must(s.t, err)
	defer c.Close()

	from, err := FromStopped(s.t.Context(), s.dir, c)
	must(s.t, err)
	defer from.Close()

	var log bytes.Buffer
	_, err = Make(s.t.Context(), from, Options{To: "-", Out: w, Log: &log})
	must(s.t, err)
	return log.String()
}

func TestBackupRemovesFilesOfKilledBackup(t *testing.T) {
	if dir := os.Getenv("TEST_STALLED_BACKUP"); dir != "" {
		stopped{t: t, dir: dir}.backupToStream(stalledOutput{})
		return
	}

	first, second := newStopped(t, 1, "package m\n", "package m\n"), newStopped(t, 1, "package m\n", "package m\n")
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)

	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), "TEST_STALLED_BACKUP="+first.dir)
	_, err := child.StdinPipe()
	must(t, err)
	out, err := child.StdoutPipe()
	must(t, err)
	must(t, child.Start())

	if got, _ := io.ReadAll(io.LimitReader(out, 1)); !bytes.Equal(got, []byte("!")) {
		rest, _ := io.ReadAll(out)
		t.Fatalf("the first backup did not start: %s%s", got, rest)
	}

	second.backupToStream(io.Discard)
	if got, _ := filepath.Glob(filepath.Join(temp, "*", catalog.Name)); len(got) != 1 {
		t.Errorf("catalogs in TMPDIR = %q, want that of the running backup", got)
	}

	must(t, child.Process.Kill())
	_ = child.Wait() // reports the signal

	second.backupToStream(io.Discard)
	if got, _ := filepath.Glob(filepath.Join(temp, "*")); len(got) != 0 {
		t.Errorf("files in TMPDIR = %q, want none", got)
	}
}

func TestBackupKeepsDirectoriesThatMayBeInUse(t *testing.T) {
	s := newStopped(t, 1, "package m\n", "package m\n")
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)

	withCatalog := func(name string) string {
		dir := filepath.Join(temp, name)
		must(t, os.Mkdir(dir, 0o700))
		must(t, os.WriteFile(filepath.Join(dir, catalog.Name), nil, 0o600))
		return dir
	}
	starting, link := workPath(temp), workPath(temp)
	must(t, os.Mkdir(starting, 0o700))
	must(t, os.Symlink(s.dir, link))

	kept := map[string]string{
		"a backup before its lock": starting,
		"a symbolic link":          link,
		"a release without locks":  withCatalog(workDirPrefix + "ABC"),
		"another host":             withCatalog(workDirPrefix + "ABC" + workDirSuffix() + "2"),
		"a data directory":         withCatalog("data" + workDirSuffix()),
	}
	s.backupToStream(io.Discard)

	for name, path := range kept {
		t.Run(name, func(t *testing.T) {
			if _, err := os.Lstat(path); err != nil {
				t.Errorf("got %v, want it to be kept", err)
			}
		})
	}
}
