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

// dryRun returns the commands that make would run for some targets and variables.
func dryRun(t *testing.T, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "make", append([]string{"--dry-run"}, args...)...)
	cmd.Dir = harness.Path()

	// A make that runs this test passes its own flags and variables on in the environment.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "MAKE") || strings.HasPrefix(v, "STAGE_TIMES=")
	})

	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("make --dry-run %s: %v\n%s", args, err, out)
	}
	return string(out)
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
	byHand := goCommands(dryRun(t, "real", "soak", "bench", "bench-cluster", "bench-backup", "bench-refill",
		"bench-wan", "bench-scrub"), "test")

	for _, f := range testFiles(t) {
		commands := regular
		if f.compilesWith("real", "soak", "bench", "wan") && !f.compilesWith("wan") {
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
