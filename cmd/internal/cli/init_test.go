package cli

import (
	"path/filepath"
	"testing"
)

func TestInit(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new mirror")
	wantOutput(t, []string{"init", dir, "--name", "goproxy.example.com"}, 2, "--nodes: a value is needed")
	line := []string{"init", dir, "--name", "goproxy.example.com", "--nodes", "a,b,c"}
	wantOutput(t, line, 0, `^On a, as root:\n  modmirror install '/.*/new mirror'$`,
		`to b, c, and run on each:\n  modmirror install 'new mirror'$`)
	wantOutput(t, line, 1, "init overwrites nothing")
	line[1] = filepath.Join(t.TempDir(), "-x")
	wantOutput(t, line, 0, `^  modmirror install \./-x$`)
}

func TestInitSaysThatTheDrillAcceptsALoss(t *testing.T) {
	line := []string{"init", filepath.Join(t.TempDir(), "setup"), "--name", "192.0.2.10", "--nodes", "192.0.2.10",
		"--backup", "/backup", "--own-sumdb", "sum.example.com"}
	wantOutput(t, line, 0, "must change GOSUMDB after a restore. The weekly drill accepts that")
}
