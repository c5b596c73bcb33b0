//go:build unix

package doctor

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

func TestFilesOfTheServiceUser(t *testing.T) {
	key := must(filepath.EvalSymlinks(file(t, nil)))
	dir := filepath.Dir(key)
	for _, tt := range []struct {
		mode     os.FileMode
		uid, gid int
		want     string
	}{
		{0o600, os.Getuid(), os.Getgid(), ""},
		{0o600, -1, os.Getgid(), key},
		{0o640, -1, -1, key},
		{0o640, -1, os.Getgid(), dir},
		{0o644, -1, -1, dir},
	} {
		if err := errors.Join(os.Chmod(dir, 0o700), os.Chmod(key, tt.mode)); err != nil {
			t.Fatal(err)
		}
		if got := closedTo(strconv.Itoa(tt.uid), []string{strconv.Itoa(tt.gid)}, key); got != tt.want {
			t.Errorf("%+v: closedTo = %q", tt, got)
		}
	}
	e := exam{Config: healthy(t)}
	e.User, e.Files = "daemon", []string{key}
	e.node(t.Context())
	if e.report.Count(Warn) != 1 || !strings.Contains(e.report[0].Advice, "chgrp daemon "+dir) {
		t.Errorf("report = %v, want a warning about %s", e.report, dir)
	}
}
