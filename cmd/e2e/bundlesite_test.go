package e2e

import (
	"path/filepath"
	"strings"

	"modmirror/cmd/e2e/harness"
)

// airGap is a company whose single mirror exports. Its nodes, if any, are an offline cluster.
type airGap struct{ *harness.Company }

func (g airGap) file(name string) string { return filepath.Join(g.Dir, name) }

func (g airGap) run(code int, args ...string) string {
	g.T.Helper()
	out, got := g.Site.Command(args...)
	if got != code {
		g.T.Fatalf("modmirror %s: exit code %d, want %d\n%s", strings.Join(args, " "), got, code, out)
	}
	return out
}

// export writes a bundle, and the file exporter.key.
func (g airGap) export(code int, name string, args ...string) string {
	g.T.Helper()
	out := g.run(code, append([]string{"export", g.file(name), "--data-dir", g.Data}, args...)...)
	if _, key, ok := strings.Cut(out, "--exporter-key "); ok {
		g.Write("exporter.key", key)
	}
	return out
}

func (g airGap) keyFlag() string { return "--exporter-key=" + g.file("exporter.key") }

// inner starts an offline mirror, and returns the function that imports into it.
func (g airGap) inner(name string, flags ...string) (*harness.Process, func(code int, args ...string) string) {
	g.T.Helper()
	flags = append(flags, "--offline", "--data-dir", g.file(name), "--sumdb", g.DB.Key())
	p, err := harness.StartProcess(g.Bin, g.Dir, g.file(name+".log"), g.Env(), flags)
	if err != nil {
		g.T.Fatal(err)
	}
	g.T.Cleanup(p.Kill)
	return p, func(code int, args ...string) string {
		g.T.Helper()
		return g.run(code, append([]string{"import", "--data-dir", g.file(name)}, args...)...)
	}
}
