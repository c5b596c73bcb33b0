package names

import (
	"strings"
	"testing"

	"golang.org/x/mod/module"
)

func TestCanonical(t *testing.T) {
	for in, want := range map[string]string{
		"a.io/Acme/App":           "a.io/acme/app",
		"a.io/!acme/app.!git":     "a.io/acme/app",
		"a.io/acme.git/app.GIT/x": "a.io/acme/app/x",
		"a.io/app.git.git/v2":     "a.io/app/v2",
		"a.git/app.github":        "a.git/app.github",
		"a.io/.git":               "a.io/.git",
	} {
		if got := Canonical(in); got != want || Canonical(got) != got {
			t.Errorf("Canonical(%q) = %q, want %q", in, got, want)
		}
	}
}

func compile(t *testing.T, text string) Pattern {
	t.Helper()
	p, err := Compile(text)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestMatch(t *testing.T) {
	for _, tt := range []struct{ pattern, matches, others string }{
		{"a.io/acme/app", "a.io/acme/app.git a.io/Acme.git/APP/v2", "a.io/acme a.io/acme/apps a.io/acme/app.gi"},
		{"a.io/Acme/app.git", "a.io/acme/app a.io/acme/app.git/sub", "a.io/acme/app2"},
		{"a.io/hr/**", "a.io/hr a.io/hr/x/y", "a.io/hrx"},
		{"a.io/*-secret", "a.io/x-secret.git", "a.io/secret"},
		{"a.io/*it", "a.io/kit", "a.io/payroll.git"},
		{"a.io/*.git", "a.io/x.git a.io/x.Git/y", "a.io/x"},
	} {
		p := compile(t, tt.pattern)
		for want, paths := range map[bool]string{true: tt.matches, false: tt.others} {
			for path := range strings.FieldsSeq(paths) {
				if p.Match(path) != want {
					t.Errorf("%s matches %s: %v, want %v", p, path, !want, want)
				}
			}
		}
	}
}

func TestMatchDoesNotAllocate(t *testing.T) {
	p := compile(t, "a.io/*/app-*")
	if n := testing.AllocsPerRun(10, func() { _, _ = p.Match("a.io/acme/app-x/v2"), Canonical("a.io/acme/app") }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestNarrower(t *testing.T) {
	for _, chain := range []string{
		"a.io/hr/pay a.io/hr/p* a.io/hr/* a.io/hr a.io/h[qr] a.io/h? a.io/h* a.io/*/* a.io/* a.io *.io/*/*/* *",
		"a.io/hr/docs a.io/*/docs a.io/*/d*s a.io/*/d*",
	} {
		all := strings.Fields(chain)
		for i, a := range all {
			for j, b := range all {
				if got := compile(t, a).Narrower(compile(t, b)); got != (i < j) {
					t.Errorf("%s is narrower than %s: %v", a, b, got)
				}
			}
		}
	}
	if a, b := compile(t, "a.io/hr"), compile(t, "a.io/*/docs"); a.Narrower(b) || b.Narrower(a) {
		t.Errorf("%s and %s only overlap", a, b)
	}
}

func TestParseVersion(t *testing.T) {
	for in, want := range map[string]string{
		"a.io/!lib@1.2.3":            "a.io/Lib@v1.2.3",
		"https://a.io/%21lib@v2.0.0": "a.io/Lib@v2.0.0+incompatible",
		"a.io/lib@v1.0.0-!r!c1":      "a.io/lib@v1.0.0-RC1",
		"a.io/lib/v2@v3.0.0":         "", "a.io/lib@v1.2": "", "a.io/lib": "", "a.io/*@v1.0.0": "", "lib@v1.0.0": "",
	} {
		if got, err := ParseVersion(in); got.String() != want || (err != nil) != (want == "") {
			t.Errorf("ParseVersion(%q) = %q, %v, want %q", in, got, err, want)
		}
	}
}

func TestSelector(t *testing.T) {
	lib := module.Version{Path: "a.io/Owner/lib.git", Version: "v2.0.0+incompatible"}
	goZip := module.Version{Path: toolchain, Version: "v0.0.1-go1.26.3.linux-amd64"}
	for text, mv := range map[string]module.Version{
		"": lib, "a.io/owner/**": lib, "b.io, https://a.io/!owner/...@2.0.0": lib, "a.io/*/lib/@>=v2": lib,
		toolchain + "@v1.26.3": goZip, goZip.String(): goZip,
	} {
		s, err := ParseSelector(text)
		if other := (module.Version{Path: "c.io/x", Version: "v0.1.0"}); err != nil || !s.Contains(mv) || s.Contains(other) != (text == "") {
			t.Errorf("ParseSelector(%q) = %v, %v, want %s only", text, s, err, mv)
		}
	}
	for _, text := range []string{"owner/lib", "a.io/**/x", "a.io,", "a.io@new"} {
		if _, err := ParseSelector(text); err == nil {
			t.Errorf("ParseSelector(%q) gives no error", text)
		}
	}
}
