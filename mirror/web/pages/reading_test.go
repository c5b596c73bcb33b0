package pages

import (
	"os"
	"testing"

	"modmirror/mirror/artifact"
)

func TestURLsOfPkgGoDev(t *testing.T) {
	s := newCodeSite(t)
	const pseudo = "v1.9.1-0.20240102030405-0123456789ab"
	files := map[string]string{"sub/a.go": "package sub"}
	for _, version := range []string{"v1.8.0", "v1.8.1", "v1.80.0"} {
		s.Add("a.org/M@"+version, files)
	}
	s.Add("a.org/M@v1.8.2", files).Refusal = &artifact.PolicyError{}
	s.Add("a.org/M@"+pseudo, files).Branch = "main"
	s.Add("a.org/old@v3.0.0+incompatible", files)
	s.Add("a.org/Renamed@v1.0.0", nil).Zip = nil

	for url, want := range map[string]string{
		"/pkg/a.org/M/sub@v1.8?GOOS=js":     "/pkg/a.org/M/sub@v1.8.1?GOOS=js",
		"/pkg/a.org/old/sub@v3.0.0":         "/pkg/a.org/old/sub@v3.0.0+incompatible",
		"/pkg/a.org/M@v1/sub":               "/pkg/a.org/M@v1.80.0/sub",
		"/pkg/a.org/M/sub@main":             "/pkg/a.org/M/sub@" + pseudo,
		"/src/a.org/M@0123456/sub/a.go":     "/src/a.org/M@" + pseudo + "/sub/a.go",
		"/pkg/a.org/m/SUB@v1.8?tab=imports": "/pkg/a.org/M/sub@v1.8?tab=imports",
		"/pkg/a.org/M/sub.Name":             "/pkg/a.org/M/sub#Name",
		"/pkg/a.org/M@v1.8.2?tab=versions":  "/modules/a.org/M@v1.8.2?tab=versions",
		"/pkg/a.org/M/sub?tab=licenses":     "/modules/a.org/M@v1.80.0#licences",
		"/pkg/a.org/M/sub?tab=importedby":   "/dependents/a.org/M",
		"/pkg/a.org/M/sub?tab=imports":      "/pkg/a.org/M/sub@v1.80.0#section-imports",
	} {
		if got := s.want("", url, 303).Header().Get("Location"); got != want {
			t.Errorf("%s leads to %s, want %s", url, got, want)
		}
	}

	s.want("", "/pkg/a.org/M/sub?tab=doc&utm_source=godoc", 200)
	s.want("", "/pkg/a.org/M/sub@v1.2.3", 404, `value="v1.2.3"`, "See the stored versions")
	s.want("", "/pkg/b.org/new/sub@main", 404, `action="/modules/b.org/new/sub"`, `value="main"`)
	s.want("", "/pkg/a.org/renamed", 404, `action="/modules/a.org/renamed"`)
	s.want("", "/pkg/net/http@go1.22.0", 404, `href="https://pkg.go.dev/net/http@go1.22.0"`)
	s.want("", "/pkg/go/corp.example.com/secret", 400, "!https://pkg.go.dev")
}

func TestFetchFindsTheModuleOfAPackage(t *testing.T) {
	s := newOverviewSite(t)
	s.Add("a.org/m@v1.0.0", map[string]string{"sub/outer/a.go": "package a"}).Upstream = true
	s.Add("a.org/m/sub@v0.1.0", map[string]string{"inner/a.go": "package a"}).Upstream = true

	for _, dir := range [][2]string{{"inner", "v0.1.0"}, {"outer", "v1.0.0"}} {
		path := "a.org/m/sub/" + dir[0]
		if got := s.ask("POST", path, "").Header().Get("Location"); got != "/go/pkg/"+path+"@"+dir[1] {
			t.Errorf("the fetch of %s leads to %q", path, got)
		}
	}
	if w := s.ask("POST", "a.org/m/typo?format=json", ""); w.Code != 404 {
		t.Errorf("the fetch of a package that no module has: %d", w.Code)
	}
}

func TestDocumentsAreFormatted(t *testing.T) {
	s := newCodeSite(t)
	const at = "a.org/m@v1.0.0"
	s.Add(at, map[string]string{"README.md": "# Top", "doc/a.png": "", "tool/a.go": "package main",
		"tool/README.md": "# Tool\n[a](../doc/guide.md#First-Step) [b](/doc/guide.md#L2) [c](..#user-content-top)",
		"doc/guide.md":   "\ufeff# First step\r\n\r\n<p id=Old><img src=a.png width=50% height=20px></p><script>x()</script>"})

	s.want("", "/pkg/a.org/m", 200, `id="section-readme"`, `id="readme-top"`)
	s.want("", "/pkg/a.org/m/tool", 200, `id="readme-tool"`, `/doc/guide.md?view=formatted#readme-first-step"`,
		`/doc/guide.md#L2"`, at+`/#readme-top"`)
	s.want("", "/src/"+at+"/", 200, `id="readme-top"`)
	s.want("", "/src/"+at+"/doc/guide.md?view=formatted", 200, `id="readme-first-step"`, `id="readme-old"`,
		`width="50%" height="20"`, "!x()")
	s.want("", "/src/"+at+"/doc/guide.md", 200, `id="L2"`, "x()")
}

func TestFacts(t *testing.T) {
	s := newCodeSite(t)
	apache, err := os.ReadFile("../../../LICENSE")
	if err != nil {
		t.Fatal(err)
	}

	const m = "github.com/a/m"
	s.Add(m+"@v1.0.0", map[string]string{"LICENSE": string(apache), "NOTICE": "Thanks."})
	s.Add(m+"/v10@v10.0.0", map[string]string{"COPYING": "All rights reserved."})
	for _, other := range []string{m + "/v9@v9.0.0", m + "/vet@v1.0.0", "gopkg.in/y.v1@v1.0.0", "gopkg.in/y.v2@v2.0.0",
		"corp.example.com@v1.0.0", corp + "secret@v1.0.0", corp + "v2@v2.0.0"} {
		s.Add(other, nil)
	}
	s.Add(m+"/v11@v11.0.0", nil).Refusal = &artifact.RemovedError{}

	s.want("", "/pkg/"+m, 200, ">Apache-2.0<", "Released 2026-11-26", `href="https://`+m+`"`, m+"/v10", m+"/vet", "!/v9", "!/v11")
	s.want("", "/pkg/"+m+"/v10", 200, ">unknown<", "!newer major")
	s.want("", "/pkg/gopkg.in/y.v1", 200, "gopkg.in/y.v2")
	s.want("reader", "/pkg/corp.example.com", 200, "secret", "newer major")
	s.want("stranger", "/pkg/corp.example.com", 200, "!secret", "!Nested", "!newer major")
}

func TestCountsLeaveOutRemovedVersions(t *testing.T) {
	s := newOverviewSite(t)
	s.Add("a.org/m@v1.0.0", nil)
	s.Add("a.org/m@v1.1.0", nil).Refusal = &artifact.RemovedError{}

	s.wants("a.org/m", 200, "1 version stored")
	s.wants("a.org/m?tab=versions", 200, "1 version stored; 1 removed")
}

func TestLinksInCommentsOfFields(t *testing.T) {
	s := newCodeSite(t)
	s.Add("a.org/m@v1.0.0", map[string]string{"a.go": `package m
type T struct {
	// T: see [T], [io.Reader], [None] and https://a.org/x?a=1&b#c.
	A int // <b> javascript://x/y a[T]
}`})

	s.want("", "/pkg/a.org/m", 200, `// T: see [<a href="#T">T</a>], [<a href="https://pkg.go.dev/io#Reader">io.Reader</a>], [None]`,
		`href="https://a.org/x?a=1&amp;b#c">`, "// &lt;b&gt; javascript://x/y a[T]")
}
