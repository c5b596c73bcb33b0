package export

import (
	"net/http"
	"strings"
	"testing"

	"golang.org/x/mod/module"
)

func TestRefusalIsPrintedOnOneLine(t *testing.T) {
	var r run
	r.accept(t.Context(), request{explicit: true}, answer{Status: http.StatusForbidden, Reason: "denied\n\task \x1bsecurity\n"})

	var out strings.Builder
	if err := r.report.Print(&out); err != nil {
		t.Fatal(err)
	}
	if line := "403 Forbidden: denied ask ?security\n"; !strings.Contains(out.String(), line) {
		t.Errorf("the report lacks %q:\n%s", line, &out)
	}
}

func TestOnlyMissingToolchainSuggestsPlatformNone(t *testing.T) {
	for path, want := range map[string]bool{toolchain: true, "example.com/m": false} {
		var r run
		r.addProblem(module.Version{Path: path, Version: "v0.0.1"}, "404 Not Found")

		var out strings.Builder
		if err := r.report.Print(&out); err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(out.String(), "--platform none"); got != want {
			t.Errorf("without %s, the report has the advice: %t, want %t:\n%s", path, got, want, &out)
		}
	}
}
