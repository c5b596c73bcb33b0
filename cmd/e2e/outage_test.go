//go:build long

package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

// A tool that was installed through one node can be installed through every other node while the
// upstream and the checksum database are down, also after a restart. install_in_outage.txtar tests
// a single node.
func TestInstallInOutage(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	for _, version := range []string{"v1.0.0", "v1.1.0"} {
		s.Add("example.com/tool@" + version + `
-- go.mod --
module example.com/tool
-- cmd/x/x.go --
package main

func main() {}
-- pkg/pkg.go --
package pkg
`)
	}
	s.StartNodes()
	s.WaitVoters(3)
	commands := [][]string{
		{"go", "install", "example.com/tool/cmd/x@v1.0.0"},
		{"go", "install", "example.com/tool/cmd/x@latest"},
		{"go", "get", "example.com/tool/pkg"},
		{"go", "mod", "tidy"},
		{"go", "list", "-m", "-u", "all"},
	}
	cache := goCache(t)
	client := func(n *harness.Node) {
		t.Helper()
		dir := t.TempDir()
		for name, text := range map[string]string{"go.mod": "module app\n\ngo 1.21\n", "app.go": "package app\n\nimport _ \"example.com/tool/pkg\"\n"} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		for _, args := range commands {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			cmd := exec.CommandContext(ctx, args[0], args[1:]...)
			cmd.Dir = dir
			cmd.Env = append(s.Env(), "GOPATH="+filepath.Join(dir, "gopath"), "GOFLAGS=-modcacherw -trimpath", "CGO_ENABLED=0", "GOENV=off", "GOTOOLCHAIN=local",
				"GOCACHE="+cache, "GOSUMDB="+s.DB.Key(), "GOPROXY="+n.URL)
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("%v through %s: %v\n%s", args, n.Name, err, out)
			}
		}
	}
	client(s.Nodes[0])
	s.WaitInSync()
	s.Upstream.Down(true)
	client(s.Nodes[1])
	s.Nodes[2].Kill()
	s.StartNodes(s.Nodes[2])
	client(s.Nodes[2])
}
