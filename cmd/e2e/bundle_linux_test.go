//go:build long

package e2e

import (
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// A namespace without any route builds a module graph with its toolchain from two bundles. The
// client has no go.sum, so it verifies each module, and it keeps its tree head between the bundles.
func TestBundlesCrossAnAirGap(t *testing.T) {
	t.Parallel()
	const (
		first  = "module app\n\ngo 1.21\n\nrequire example.com/top v1.0.0\nrequire example.com/base v1.1.0\n"
		second = first + "require example.com/Later v1.0.0\n\ntoolchain go1.99.0\n"
	)
	medium := harness.BehindAirGap(t)
	if medium == "" {
		g := newAirGap(t)
		g.Add("example.com/base@v1.0.0\n-- go.mod --\nmodule example.com/base\n-- a.go --\npackage base\n")
		g.Add("example.com/base@v1.1.0\n-- go.mod --\nmodule example.com/base\n-- a.go --\npackage base\nconst N = 1\n")
		g.DB.Grow(300)
		g.Add("example.com/mid@v1.0.0\n-- go.mod --\nmodule example.com/mid\nrequire example.com/base v1.0.0\n")
		g.Add("example.com/top@v1.0.0\n-- go.mod --\nmodule example.com/top\n" +
			"require example.com/mid v1.0.0\nrequire example.com/base v1.1.0\n" +
			"-- a.go --\npackage top\nimport \"example.com/base\"\nconst N = base.N\n")
		g.Start()
		g.export(exitOK, "1.tar", g.Write("go.mod", first))
		g.DB.Grow(700)
		g.AddPublic("Later")
		g.WantContains(g.export(exitOK, "2.tar", g.Write("go.mod", second), "--platform=linux/amd64",
			"--since", g.file("1.tar")),
			"toolchains: go1.99.0.linux-amd64")
		g.Write("database.key", g.DB.Key())
		harness.CrossAirGap(t, g.Dir)
		return
	}

	s := harness.MoveSiteOf(harness.NewSite(t))
	database := harness.ReadFile(t, filepath.Join(medium, "database.key"))
	inner, err := harness.StartProcess(s.Bin, s.Dir, filepath.Join(s.Dir, "log"), s.Env(),
		[]string{"--offline", "--data-dir", s.Data, "--sumdb", database})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(inner.Kill)
	goCommand := func(toolchain string, args ...string) *exec.Cmd {
		cmd := s.Command("go", args...)
		cmd.Dir = filepath.Join(s.Dir, "app")
		cmd.Env = append(cmd.Env, "GOPROXY="+inner.URL, "GOSUMDB="+database, "GOFLAGS=-mod=mod -modcacherw", "GOTOOLCHAIN="+toolchain)
		return cmd
	}
	build := func(bundle, gomod, imports string) {
		s.WantExit(s.ImportCommand(filepath.Join(medium, bundle), "--exporter-key", filepath.Join(medium, "exporter.key")), 0, " 0 left out")
		s.Write(filepath.Join(s.Dir, "app", "go.mod"), gomod)
		s.Write(filepath.Join(s.Dir, "app", "app.go"), "package app\n"+imports+"import \"example.com/top\"\nconst N = top.N\n")
		s.WantExit(goCommand("local", "build", "."), 0)
		s.WantExit(goCommand("local", "list", "-m", "-u", "all"), 0, "example.com/base v1.1.0")
	}
	build("1.tar", first, "")
	build("2.tar", second, "import _ \"example.com/Later\"\n")
	if runtime.GOARCH == "amd64" {
		s.WantExit(goCommand("auto", "version"), 0, "go version go1.99.0 ")
	}
}
