package warm

import (
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"golang.org/x/mod/module"

	"modmirror/mirror/mirrortest"
	"modmirror/mirror/warm/modlist"
)

// command returns the part of a module's archive with a command in dir.
func command(dir string) string { return "-- " + dir + "/main.go --\npackage main\n" }

const toolWithGoMod = "x.example/tool@v1.0.0\n-- go.mod --\nmodule x.example/tool\ngo 1.21\n"

func TestOnlyDirectoriesOfCommandsAreTriedAsModules(t *testing.T) {
	up := mirrortest.New()
	defer up.Close()
	up.Add(toolWithGoMod + command("cmd/a") + command("testdata/b") + command("_c") +
		"-- lib/lib.go --\npackage lib\n-- lib/gen.go --\n//go:build ignore\n\npackage main\n")

	report := warmFrom(t, up, "x.example/tool@v1.0.0")
	got := slices.DeleteFunc(requested(up), func(p string) bool { return strings.HasPrefix(p, "/x.example/tool/@v/") })
	want := []string{"/x.example/tool/cmd/@v/v1.0.0.info", "/x.example/tool/cmd/a/@v/v1.0.0.info"}
	if !slices.Equal(got, want) || report.Versions != 1 || len(report.Problems) > 0 {
		t.Errorf("requested %v and got %+v, want %v and one version", got, report, want)
	}
}

func TestDirectoryWithoutGoFilesIsNoPackage(t *testing.T) {
	up := mirrortest.New()
	defer up.Close()
	up.Add(toolWithGoMod + command("cmd/a"))

	const advised = "x.example/tool/cmd/...@v1"
	r := warmFrom(t, up, "x.example/tool/cmd@v1")
	if len(r.Problems) != 1 || !strings.HasSuffix(r.Problems[0].Reason, "write "+advised) {
		t.Errorf("got %+v, want a failure that advises %s", r, advised)
	}
	if r := warmFrom(t, up, advised); len(r.Problems) > 0 {
		t.Errorf("%s: got %+v, want success", advised, r)
	}
}

func TestPlanNamesTheVersionOfEachQuery(t *testing.T) {
	const commit = "v1.0.1-0.20240102030405-abcdef012345"
	up := mirrortest.New()
	defer up.Close()
	up.Add(toolWithGoMod)
	up.Add(strings.Replace(toolWithGoMod, "v1.0.0", commit, 1))

	for _, c := range []struct{ query, version, want string }{
		{"main", commit, "write x.example/tool@" + commit},
		{"0123456", "v1.0.0", "write x.example/tool@v1.0.0"},
		{"abcdef0", commit, "is x.example/tool@" + commit},
		{"latest", "v1.0.0", "write x.example/tool@v1.0.0"},
		{"v1.0.0", "v1.0.0", ""},
	} {
		up.Alias("x.example/tool", c.query, c.version)
		l := &modlist.List{Roots: []module.Version{{Path: "x.example/tool", Version: c.query}}}
		r, err := Plan(t.Context(), Config{List: l, Jobs: 4, Source: remoteOf(t, up)})
		if err != nil {
			t.Fatal(err)
		}
		if got := r.Advice.String(); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got the advice %q, want %q", c.query, got, c.want)
		}
	}
}

func TestImportsOfAModuleWithoutGoMod(t *testing.T) {
	up := mirrortest.New()
	defer up.Close()
	up.Add("x.example/old@v1.0.0\n" + command("cmd/a") + "import (\"fmt\"; \"x.example/old/lib\")\n" +
		"-- lib/a.go --\npackage lib\nimport (\"x.example/tool/used\"; \"x.example/gone\")\n" +
		"-- other/a.go --\npackage other\nimport \"x.example/unused\"\n")
	up.Add(toolWithGoMod + "-- used/a.go --\npackage used\n")

	r := warmFrom(t, up, "x.example/old/cmd/a@latest")
	got := strings.Join(requested(up), " ")
	if !strings.Contains(got, "tool/@v/v1.0.0.zip") || strings.Contains(got, "unused") {
		t.Errorf("requested %s, want only what the command imports", got)
	}
	if len(r.Problems) > 0 || !strings.Contains(r.Skipped.String(), "x.example/gone") {
		t.Errorf("got %+v, want the missing import to be skipped", r)
	}

	const advised = "x.example/old/...@v1"
	if r := warmFrom(t, up, "x.example/old@v1"); r.Versions != 1 || !strings.Contains(r.Advice.String(), advised) {
		t.Errorf("the module: got %+v, want no dependency, and the advice %s", r, advised)
	}
	if r := warmFrom(t, up, advised); r.Versions != 2 || len(r.Advice) > 0 {
		t.Errorf("%s: got %+v, want the dependency too", advised, r)
	}
}

func TestImportsThatAGoModDoesNotRequire(t *testing.T) {
	up := mirrortest.New()
	defer up.Close()
	up.Add(toolWithGoMod + "require x.example/listed v1.0.0\n" + command("cmd/a") + "import \"x.example/tool/lib\"\n" +
		"-- lib/a.go --\npackage lib\nimport (\"x.example/listed/p\"; \"x.example/unlisted/p\")\n" +
		"-- lib/b.go --\n//go:build linux && ignore\n\npackage lib\nimport \"x.example/ignored\"\n")
	for _, name := range []string{"listed@v1.0.0", "listed@v1.1.0", "unlisted@v1.1.0", "ignored@v1.0.0"} {
		up.Add("x.example/" + name + "\n-- p/a.go --\npackage p\n")
	}

	r := warmFrom(t, up, "x.example/tool/cmd/a@v1.0.0")
	got := slices.DeleteFunc(requested(up), func(p string) bool { return !strings.HasSuffix(p, ".zip") })
	want := []string{"/x.example/listed/@v/v1.0.0.zip", "/x.example/tool/@v/v1.0.0.zip",
		"/x.example/unlisted/@v/v1.1.0.zip"}
	if !slices.Equal(got, want) || len(r.Problems) > 0 {
		t.Errorf("requested %v and got %+v, want %v", got, r, want)
	}
}

func TestCommentIsNoBuildConstraint(t *testing.T) {
	up := mirrortest.New()
	defer up.Close()
	up.Add(toolWithGoMod + "-- cmd/a/main.go --\n// A lists the files that go build ignores.\npackage main\n")

	if r := warmFrom(t, up, "x.example/tool/cmd/a@v1.0.0"); len(r.Problems) > 0 {
		t.Errorf("got %+v, want success", r)
	}
}

func TestToolchainModuleHasNoCommands(t *testing.T) {
	const toolchain = "golang.org/toolchain@v0.0.1-go1.26.1.linux-amd64"
	up := mirrortest.New()
	defer up.Close()
	up.Add(toolchain + "\n" + command("src/cmd/go") + "import \"golang.org/x/mod/module\"\n")

	r := warmFrom(t, up, toolchain)
	isToolchain := func(p string) bool { return strings.HasPrefix(p, "/golang.org/toolchain/@v/") }
	got := slices.DeleteFunc(requested(up), isToolchain)
	if len(got) > 0 || len(r.Advice) > 0 || len(r.Toolchains) != 1 {
		t.Errorf("requested %v and got %+v, want only the toolchain", got, r)
	}
}

func TestRefusedToolchainFailsOnlyIfItIsNamed(t *testing.T) {
	refusing := failing(http.NotFoundHandler(), "/golang.org/toolchain/", http.StatusForbidden)
	for input, isNamed := range map[string]bool{
		"module m\ngo 1.22\n":                     false,
		"module m\ngo 1.23\ntoolchain go1.22.1\n": false,
		"app go@1.22\n":                           false,
		"module m\ngo 1.22\ntoolchain go1.22.1\n": true,
		"app go@1.22\ngo@1.22.0\n":                true,
	} {
		r := warmFrom(t, refusing, input, "linux-amd64")
		if (len(r.Problems) > 0) != isNamed || strings.Contains(r.Skipped.String(), "-go1.2") == isNamed {
			t.Errorf("%q: got %+v; want a failure: %v, and otherwise a skipped toolchain", input, r, isNamed)
		}
	}
}

func TestGoQueryFetchesTheInfoThatGoGetChecks(t *testing.T) {
	up := mirrortest.New()
	defer up.Close()
	warmFrom(t, up, "go@1.26.1", "darwin-arm64")

	const want = "/golang.org/toolchain/@v/v0.0.1-go1.26.1.linux-amd64.info"
	if got := requested(up); !slices.Contains(got, want) {
		t.Errorf("requested %v, want %s too", got, want)
	}
}

func TestCheckoutAsksForNothingLocal(t *testing.T) {
	const hash = " h1:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=\n"
	dir := t.TempDir()
	files := fstest.MapFS{}
	for name, text := range map[string]string{
		"go.work":  "go 1.21\nuse ./a\nreplace corp.example/b v0.1.0 => ./b\nreplace corp.example/c => ./c\n",
		"a/go.mod": "module corp.example/a\ngo 1.21\nrequire corp.example/b v0.1.0\n",
		"a/go.sum": "corp.example/b v0.0.9" + hash,
		"b/go.mod": "module corp.example/b\ngo 1.21\nrequire corp.example/c v0.1.0\n",
		"c/go.mod": "module corp.example/c\ngo 1.21\nrequire x.example/tool v1.0.0\n",
		"d/go.mod": "module corp.example/unused\ngo 1.21\nrequire corp.example/b v0.1.0\n",

		".go/pkg/mod/cache/download/x.example/lib/@v/list": "",
		".go/pkg/mod/x.example/lib@v1.0.0/go.mod":          "module x.example/lib\nrequire x.example/test v1.0.0\n",
	} {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	var l modlist.List
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}
	if err := l.Load(dir, nil, modlist.BuildFiles); err != nil {
		t.Fatal(err)
	}

	up := mirrortest.New()
	defer up.Close()
	up.Add(toolWithGoMod)
	r := warmList(t, up, &l)

	got := requested(up)
	isOther := func(p string) bool { return !strings.HasPrefix(p, "/x.example/tool/") }
	if len(got) == 0 || slices.ContainsFunc(got, isOther) || len(r.Problems) > 0 {
		t.Errorf("requested %v and got %+v, want only x.example/tool", got, r)
	}
}
