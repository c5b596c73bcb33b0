//go:build long

package e2e

import (
	"path/filepath"
	"testing"

	"modmirror/mirror/artifact"
)

func TestImportStopsAtFullDisk(t *testing.T) {
	t.Parallel()
	d, s := newSmallDisk(t, 256), newMoveSite(t)
	s.Data = filepath.Join(d.dir, "data")
	first := stockOld(s, "example.com/a@v1.0.0")
	p := s.Start()
	s.WantExit(s.ImportCommand("store"), 0)
	second := stockOld(s, "example.com/b@v1.0.0")
	d.fill(0)
	s.WantExit(s.ImportCommand("store"), 1, "disk of the mirror is full", "run the same command again")
	wantStored(s, p, first)
	s.WantStatus(p, storedPath(second, artifact.Mod), 404)
	d.drain()
	s.Add("example.com/probe@v1.0.0\n-- go.mod --\nmodule example.com/probe\n")
	s.WaitStatus(p, "/example.com/probe/@v/v1.0.0.zip", 200)
	s.WantExit(s.ImportCommand("store"), 0, "1 imported", "1 already stored")
	wantStored(s, p, second)
}
