//go:build long

package repotest

import (
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// makeCommand returns a call of make at the top of the repository.
func makeCommand(t *testing.T, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), "make", args...)
	cmd.Dir = harness.Path()

	// A make that runs this test passes its own flags and variables on in the environment.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return !neededByGo.MatchString(v) })
	return cmd
}

var neededByGo = regexp.MustCompile(`^(PATH|HOME|TMPDIR|XDG_\w+|GO\w+)=`)

func TestVariablesOfOuterMakeChangeNoRecipe(t *testing.T) {
	want := dryRun(t, "test", "sim")
	t.Setenv("TEST_FLAGS", "-skip=TestSlow")
	t.Setenv("SEED", "7")

	if got := dryRun(t, "test", "sim"); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

// dryRun returns the commands that make would run for some targets and variables.
func dryRun(t *testing.T, args ...string) string {
	t.Helper()
	out, err := makeCommand(t, append([]string{"--dry-run"}, args...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("make --dry-run %s: %v\n%s", args, err, out)
	}
	return string(out)
}

// A target whose program is missing fails and names the package. It calls apt-get only on request.
func TestToolsAreInstalledOnlyOnRequest(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, request, user string
		installs            bool
	}{
		{"root without a request", "", "0", false},
		{"another user with a request", "1", "1000", false},
		{"root with a request", "1", "0", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			// The recipe finds only these programs. This apt-get installs an empty file.
			bin := t.TempDir()
			for name, script := range map[string]string{
				"id":      "echo " + c.user,
				"apt-get": `: >"${0%/*}/skopeo"; /bin/chmod +x "${0%/*}/skopeo"`,
			} {
				if err := os.WriteFile(path.Join(bin, name), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
					t.Fatal(err)
				}
			}

			out, err := makeCommand(t, "--eval", "skopeo: PATH = "+bin, "skopeo", "INSTALL_TOOLS="+c.request).CombinedOutput()

			_, missing := os.Stat(path.Join(bin, "skopeo"))
			if (missing == nil) != c.installs || (err == nil) != c.installs {
				t.Errorf("installed: %v, make succeeded: %v, want %v for both\n%s", missing == nil, err == nil, c.installs, out)
			}
			if !strings.Contains(string(out), "apt-get install skopeo") {
				t.Errorf("make does not name the package:\n%s", out)
			}
		})
	}
}

func TestTargetsForLinuxRefuseBeforeTheyStart(t *testing.T) {
	t.Parallel()
	for _, target := range strings.Fields("package image release deep release-check platforms failover bench") {
		t.Run(target, func(t *testing.T) {
			// In this shell, uname responds as on a Mac, and any other program is missing.
			shell := path.Join(t.TempDir(), "shell")
			if err := os.WriteFile(shell, []byte(`uname() { echo Darwin; }; PATH=/none; eval "$1"`), 0o600); err != nil {
				t.Fatal(err)
			}

			out, err := makeCommand(t, "--eval", target+": .SHELLFLAGS = "+shell, target).CombinedOutput()

			if want := "make " + target + " needs Linux"; err == nil || !strings.HasPrefix(string(out), want) {
				t.Errorf("got %v and %q, want an error that begins with %q", err, out, want)
			}
		})
	}
}

func TestPackagesAndImagesUsePinnedToolchain(t *testing.T) {
	t.Parallel()
	pinned := submatch(regexp.MustCompile(`(?m)^toolchain (\S+)`), harness.ReadFile(t, harness.Path("go.mod")))

	image := "GO_IMAGE=golang:" + strings.TrimPrefix(pinned, "go") + "\n"
	if !strings.Contains(harness.ReadDeploy(t, "Dockerfile"), image) {
		t.Errorf("the Dockerfile lacks %q", image)
	}

	// This shell prints the setting in place of running a recipe.
	shell := path.Join(t.TempDir(), "shell")
	if err := os.WriteFile(shell, []byte(`echo "$GOTOOLCHAIN"`), 0o600); err != nil {
		t.Fatal(err)
	}

	for target, want := range map[string]string{
		"package": pinned, "image": pinned, "release": pinned, "serve": "local", "test": "local",
	} {
		cmd := makeCommand(t, "--silent", "--eval", target+": .SHELLFLAGS = "+shell, target)
		cmd.Env = append(cmd.Env, "GOTOOLCHAIN=local")
		out, err := cmd.Output()

		if got := slices.Compact(strings.Fields(string(out))); err != nil || !slices.Equal(got, []string{want}) {
			t.Errorf("make %s uses the toolchains %q (%v), want %s", target, got, err, want)
		}
	}
}

// A goCommand is a call of go test or go vet in the Makefile.
type goCommand struct {
	tags     []string
	packages []string       // directories; "dir/..." includes those below, in the same module
	run      *regexp.Regexp // matches the tests that it runs
}

var (
	changeDir = regexp.MustCompile(`\bcd (\S+) &&`)
	tagsFlag  = regexp.MustCompile(` -tags (\S+)`)
	runFlag   = regexp.MustCompile(` -run '([^'/]*)`)
)

// goCommands returns the calls of "go verb" in a script, apart from those that skip tests.
func goCommands(script, verb string) (all []goCommand) {
	for line := range strings.Lines(script) {
		before, args, found := strings.Cut(line, "go "+verb+" ")
		args, _, _ = strings.Cut(" "+args, ";")
		if !found || strings.Contains(args, " -short") || strings.Contains(args, " -skip") {
			continue
		}

		c := goCommand{
			tags: strings.Split(submatch(tagsFlag, args), ","),
			run:  regexp.MustCompile(submatch(runFlag, args)),
		}
		for arg := range strings.FieldsSeq(args) {
			if arg == "." || strings.HasPrefix(arg, "./") {
				c.packages = append(c.packages, path.Join(submatch(changeDir, before), arg))
			}
		}
		all = append(all, c)
	}
	return all
}

func submatch(re *regexp.Regexp, s string) string {
	if m := re.FindStringSubmatch(s); m != nil {
		return m[1]
	}
	return ""
}

// A testFile is a file of tests, by its name in the repository.
type testFile struct {
	name   string
	module string // the directory of its go.mod
	tests  []string
}

func testFiles(t *testing.T) (all []testFile) {
	t.Helper()
	top := os.DirFS(harness.Path())
	err := fs.WalkDir(top, ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, "_test.go") {
			return err
		}

		f := testFile{name: name, module: path.Dir(name)}
		for ; f.module != "."; f.module = path.Dir(f.module) {
			if _, err := fs.Stat(top, path.Join(f.module, "go.mod")); err == nil {
				break
			}
		}

		source, err := parser.ParseFile(token.NewFileSet(), harness.Path(name), nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, decl := range source.Decls {
			if fn, ok := decl.(*ast.FuncDecl); ok && strings.HasPrefix(fn.Name.Name, "Test") && fn.Name.Name != "TestMain" {
				f.tests = append(f.tests, fn.Name.Name)
			}
		}

		all = append(all, f)
		return nil
	})
	if err != nil || len(all) == 0 {
		t.Fatalf("found %d files of tests: %v", len(all), err)
	}
	return all
}

// compilesWith reports whether the file is part of its package on Linux, with these build tags.
func (f testFile) compilesWith(tags ...string) bool {
	linux := build.Default
	linux.GOOS, linux.BuildTags = "linux", tags
	match, err := linux.MatchFile(harness.Path(path.Dir(f.name)), path.Base(f.name))
	return match && err == nil
}

// compiles reports whether the command builds the file.
func (c goCommand) compiles(f testFile) bool {
	namesPackage := slices.Contains(c.packages, path.Dir(f.name)) || slices.Contains(c.packages, path.Join(f.module, "..."))
	return namesPackage && f.compilesWith(c.tags...)
}

// No build tag and no -run hides a test. CI or make release-check runs each one, unless its tag is
// that of a target for use by hand.
func TestEveryTestIsRun(t *testing.T) {
	t.Parallel()
	regular := goCommands(dryRun(t, "test", "deep", "release-check"), "test")
	byHand := goCommands(dryRun(t, "real", "soak", "bench", "bench-backup", "bench-refill", "bench-wan", "bench-failover"), "test")

	for _, f := range testFiles(t) {
		commands := regular
		if f.compilesWith("real", "soak", "bench", "wan", "clouds") && !f.compilesWith("wan", "clouds") {
			commands = byHand
		}
		commands = slices.DeleteFunc(slices.Clone(commands), func(c goCommand) bool { return !c.compiles(f) })
		if len(commands) == 0 {
			t.Errorf("no target of the Makefile runs %s: check its build tags", f.name)
			continue
		}

		for _, test := range f.tests {
			if !slices.ContainsFunc(commands, func(c goCommand) bool { return c.run.MatchString(test) }) {
				t.Errorf("no target of the Makefile runs %s of %s", test, f.name)
			}
		}
	}
}

// make check has the build tags of all tests in this module.
func TestEveryTestIsChecked(t *testing.T) {
	t.Parallel()
	commands := goCommands(dryRun(t, "check"), "vet")

	for _, f := range testFiles(t) {
		isNamedAsFile := path.Dir(f.name) == "cmd/e2e/faults" && f.compilesWith("faults") // see FAULT_TESTS
		isSeen := slices.ContainsFunc(commands, func(c goCommand) bool { return c.compiles(f) })
		if f.module == "." && !isSeen && !isNamedAsFile {
			t.Errorf("make check does not see %s: add its build tag to TAGS", f.name)
		}
	}
}
