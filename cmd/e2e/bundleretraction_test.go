//go:build long

package e2e

import (
	"net/http"
	"strings"
	"testing"
)

func TestExportWarnsOfARetractionThatItCannotShow(t *testing.T) {
	t.Parallel()
	g := newAirGap(t)
	release := func(name, version, retract string) {
		g.Add("example.com/" + name + "@" + version + "\n-- go.mod --\nmodule example.com/" + name + "\n" + retract)
	}
	release("lib", "v1.0.0", "")
	release("lib", "v1.1.0", "retract v1.0.0\n")
	release("self", "v1.0.0", "")
	release("self", "v1.0.1", "retract [v1.0.0, v1.0.1]\n")
	g.Start()
	inner, importBundle := g.startOffline("inner")

	carry := func(name string, args ...string) string {
		out := g.export(exitOK, name, append(args, "example.com/lib@v1.0.0", "example.com/self@v1.0.0", "--platform=none")...)
		importBundle(exitOK, g.file(name), g.keyFlag())
		return out
	}

	out := carry("first")
	g.WantContains(out, "warning: example.com/lib@v1.0.0 is retracted by v1.1.0")
	g.WantContains(out, "add the argument example.com/lib@v1.1.0")
	if n := strings.Count(out, "warning:"); n != 1 {
		t.Errorf("got %d warnings, want 1:\n%s", n, out)
	}
	g.WantResponse(inner, "/example.com/self/@v/list", http.StatusOK, "v1.0.1")

	if out := carry("second", "example.com/lib@v1.1.0"); strings.Contains(out, "warning:") {
		t.Errorf("the export still warns after its advice was followed:\n%s", out)
	}
	g.WantResponse(inner, "/example.com/lib/@v/list", http.StatusOK, "v1.1.0")
}
