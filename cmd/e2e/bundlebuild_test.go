//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// A bundle of a tool has the go.mod of a removed private version that its build reads, and that of a
// private version with retractions.
func TestBundleOfTool(t *testing.T) {
	t.Parallel()
	const lib, svc, tool = harness.CompanyHost + "/open/lib", harness.CompanyHost + "/open/svc", "example.com/tool"
	g := newAirGap(t)
	for i, retract := range []string{"", "", "retract v1.0.0\n"} {
		g.Vault.Add(fmt.Sprintf("%s\n-- go.mod --\nmodule %s\n%s-- a.go --\npackage lib\n", tagOf(lib, i), lib, retract))
	}
	g.Vault.Add(fmt.Sprintf("%s@v1.0.0\n-- go.mod --\nmodule %[1]s\nrequire %s v1.0.0\n", svc, lib))
	g.Add(fmt.Sprintf("%s@v1.0.0\n-- go.mod --\nmodule %[1]s\nrequire %s v1.0.0\nrequire %s v1.1.0\n"+
		"-- cmd/gen/m.go --\npackage main\nimport _ %[3]q\nfunc main() {}\n", tool, svc, lib))

	removed, outer := tagOf(lib, 0), g.Start(g.PrivateFlag())
	g.WantStatus(outer, zipAt(removed), http.StatusOK)
	g.wantExit(0, "remove", removed.String(), "--reason", "a secret", "--yes", "--data-dir", g.Data)

	for _, query := range []string{"v1.0.0", "v1", "latest"} {
		g.WantContains(g.export(exitOK, query, tool+"/cmd/gen@"+query, "--with-private", "*", "--with-rules"), "versions: 5, of which 4 private and 2 without")
	}
	g.WantContains(g.export(exitFailure, "typo", tool+"/cmd/gem@v1.0.0"), "has no directory cmd/gem")

	inner, importBundle := g.startOffline("inner", g.PrivateFlag())
	g.wantExit(0, "import", g.file("latest"), g.keyFlag(), "--dry-run", "--sumdb", g.DB.Key())
	importBundle(exitOK, g.file("latest"), g.keyFlag())
	laptop := g.Laptop(inner.URL, nil, "GOSUMDB="+g.DB.Key(), "GONOSUMDB="+harness.CompanyHost)
	if err := laptop.Run("install -n "+tool+"/cmd/gen@latest", ""); err != nil {
		t.Error(err)
	}
	g.WantStatus(inner, zipAt(removed), http.StatusForbidden)

	g.wantExit(0, "remove", removed.String(), "--reason", "a mistake", "--undo", "--data-dir", g.Data)
	g.export(exitOK, "undone", removed.String(), "--with-private", "*", "--with-rules")
	importBundle(exitOK, g.file("undone"), g.keyFlag())
	g.WantStatus(inner, zipAt(removed), http.StatusOK)
	g.wantList(inner, lib, "v1.0.0", "v1.1.0", "v1.2.0") // the last one retracts the first
}
