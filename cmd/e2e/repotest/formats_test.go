package repotest

import (
	"log/slog"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server"
)

// replicate/FORMATS.md names every route of the internal port: those of the route table, and those
// that the packages peer and cluster add.
func TestFormatsPageHasTheRoutes(t *testing.T) {
	var patterns []string
	for _, route := range routesOf(t, server.InternalPort) {
		patterns = append(patterns, route.Pattern)
	}
	inTable := len(patterns)
	literal := regexp.MustCompile(`"((?:GET|POST|PUT|DELETE) /(?:v1|sumdb)/[^" ]*)"`)
	for _, pkg := range []string{"peer", "cluster"} {
		files, _ := filepath.Glob(harness.Path("replicate", pkg, "*.go"))
		for _, file := range files {
			if !strings.HasSuffix(file, "_test.go") {
				for _, m := range literal.FindAllStringSubmatch(harness.ReadFile(t, file), -1) {
					patterns = append(patterns, m[1])
				}
			}
		}
	}
	if inTable < 25 || len(patterns)-inTable < 15 {
		t.Errorf("found only %d routes in the table, and %d in the source", inTable, len(patterns)-inTable)
	}
	page := harness.ReadFile(t, harness.Path("replicate", "FORMATS.md"))
	for _, pattern := range patterns {
		fixed, _, _ := strings.Cut(pattern, "{")
		if !regexp.MustCompile("`" + regexp.QuoteMeta(fixed) + "[`?<]").MatchString(page) {
			t.Errorf("replicate/FORMATS.md does not name %s", pattern)
		}
	}
}

// routesOf returns the rows of the route table for a port.
func routesOf(t *testing.T, port server.Ports) []server.Route {
	t.Helper()
	var c config.Node
	c.Flags(pflag.NewFlagSet("serve", pflag.ContinueOnError))
	c.DataDir, c.Offline, c.Cluster.PeerListen = t.TempDir(), true, "localhost:0"
	n, err := server.Open(t.Context(), c, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	return slices.DeleteFunc(slices.Clone(n.Routes()), func(r server.Route) bool { return r.Ports&port == 0 })
}
