package e2e

import (
	"path/filepath"
	"strings"

	"modmirror/cmd/e2e/harness"
)

// The exit codes that a test expects of an export or import.
const (
	exitOK      = 0
	exitFailure = 1
	exitUsage   = 2
)

// airGap is a company whose single mirror exports. Its nodes, if any, are an offline cluster.
type airGap struct{ *harness.Company }

func (g airGap) file(name string) string { return filepath.Join(g.Dir, name) }

// wantExit runs a modmirror command that must exit with code, and returns its output.
func (g airGap) wantExit(code int, args ...string) string {
	g.T.Helper()
	out, got := g.Site.RunWithExitCode(args...)
	if got != code {
		g.T.Fatalf("modmirror %s: exit code %d, want %d\n%s", strings.Join(args, " "), got, code, out)
	}
	return out
}

// export writes a bundle, and the file exporter.key.
func (g airGap) export(code int, name string, args ...string) string {
	g.T.Helper()
	out := g.wantExit(code, append([]string{"export", g.file(name), "--data-dir", g.Data}, args...)...)
	if _, key, ok := strings.Cut(out, "--exporter-key "); ok {
		g.Write("exporter.key", key)
	}
	return out
}

func (g airGap) keyFlag() string { return "--exporter-key=" + g.file("exporter.key") }

// startOffline starts an offline mirror, and returns the function that imports into it.
func (g airGap) startOffline(name string, flags ...string) (*harness.Process, func(code int, args ...string) string) {
	g.T.Helper()
	flags = append(flags, "--offline", "--data-dir", g.file(name), "--sumdb", g.DB.Key())
	p, err := harness.StartProcess(g.Bin, g.Dir, g.file(name+".log"), g.Env(), flags)
	if err != nil {
		g.T.Fatal(err)
	}
	g.T.Cleanup(p.Kill)
	return p, func(code int, args ...string) string {
		g.T.Helper()
		return g.wantExit(code, append([]string{"import", "--data-dir", g.file(name)}, args...)...)
	}
}
