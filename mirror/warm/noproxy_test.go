package warm

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"modmirror/mirror/auth/private"
	"modmirror/mirror/warm/modlist"
)

func TestModuleOfASecretPatternFailsWithoutAToken(t *testing.T) {
	const goSum = " v1.0.0 h1:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=\n"
	var paths []string
	mirror := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		paths = append(paths, r.URL.Path)
		http.NotFound(w, r)
	})
	c := Config{List: &modlist.List{}, Jobs: 1, Source: remoteOf(t, mirror), NoProxy: "corp.example"}
	c.Entries = func() (*private.List, error) {
		list, _ := private.New(private.Entry{Match: "corp.example/open", Served: true})
		return list, ErrNoToken
	}
	if err := c.List.Parse("input", []byte("corp.example/takeover"+goSum+"corp.example/open"+goSum)); err != nil {
		t.Fatal(err)
	}

	report, err := Run(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(paths, " "); strings.Contains(got, "takeover") || !strings.Contains(got, "corp.example/open") {
		t.Errorf("the mirror got the requests %q, want only those for the open module", paths)
	}
	if got := fmt.Sprint(report.Problems); !strings.Contains(got, "takeover") || !strings.Contains(got, "--token-file") {
		t.Errorf("the problems are %s, want one that asks for a token", got)
	}
}

func TestNoProxyModulesAreRequestedOnlyIfServed(t *testing.T) {
	const goSum = " v1.0.0 h1:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=\n"
	entries := func() (*private.List, error) {
		return private.New(
			private.Entry{Match: "corp.example/served", Served: true},
			private.Entry{Match: "corp.example/served/oss", Public: true})
	}

	for name, tt := range map[string]struct {
		input       string
		isRequested bool
	}{
		"go.sum":           {input: "corp.example/takeover" + goSum},
		"go.mod":           {input: "module app\nrequire corp.example/takeover v1.0.0\n"},
		"query":            {input: "corp.example/takeover/cmd/...@latest"},
		"public exception": {input: "corp.example/served/oss" + goSum},
		"served":           {input: "corp.example/served" + goSum, isRequested: true},
		"other module":     {input: "open.example/lib" + goSum, isRequested: true},
	} {
		t.Run(name, func(t *testing.T) {
			var paths []string
			mirror := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				paths = append(paths, r.URL.Path)
				http.NotFound(w, r)
			})
			c := Config{List: &modlist.List{}, Jobs: 1, Source: remoteOf(t, mirror), NoProxy: "corp.example", Entries: entries}
			if err := c.List.Parse("input", []byte(tt.input)); err != nil {
				t.Fatal(err)
			}

			report, runErr := Run(t.Context(), c)
			plan, planErr := Plan(t.Context(), c)
			if err := errors.Join(runErr, planErr); err != nil {
				t.Fatal(err)
			}

			if got := len(paths) > 0; got != tt.isRequested {
				t.Fatalf("the mirror got the requests %q, want any: %v", paths, tt.isRequested)
			}
			if tt.isRequested {
				return
			}
			if len(report.Problems) > 0 || !strings.Contains(report.Skipped.String(), "GOPRIVATE") {
				t.Errorf("the report is %+v, want a skipped module and no failure", report)
			}
			if len(plan.Needs) == 0 || slices.ContainsFunc(plan.Needs, func(n Need) bool { return n.Err == nil }) {
				t.Errorf("the plan is %+v, want an error for the module", plan.Needs)
			}
		})
	}
}
