//go:build mutants

package repotest

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// TestMutants checks that the tests catch deliberate bugs. Each mutant (see mutantseed_test.go) is
// built with an overlay, so the tree is never changed, and one of its tests must fail. First, all
// these tests must pass without any mutant. Run it with `make mutants`. -run '^TestMutants$/name'
// selects mutants by name.
func TestMutants(t *testing.T) {
	all, err := loadMutants(mutantDir)
	if err != nil {
		t.Fatal(err)
	}
	root, err := filepath.Abs(sourceDir)
	if err != nil {
		t.Fatal(err)
	}
	h := &mutantRunner{root: root, dir: t.TempDir(), limit: time.Minute}
	if pattern := mutantPattern(); pattern != "" {
		all = slices.DeleteFunc(all, func(m mutant) bool { return !regexp.MustCompile(pattern).MatchString(m.name) })
	} else if len(all) < 12 {
		t.Errorf("%d mutants, want at least the 12 of the design", len(all))
	}
	h.report(t, all)
}

// mutantPattern returns the part of -run after the slash.
func mutantPattern() string {
	for i, arg := range os.Args {
		value, ok := strings.CutPrefix(arg, "-test.run=")
		if arg == "-test.run" && i+1 < len(os.Args) {
			value, ok = os.Args[i+1], true
		}
		if _, name, cut := strings.Cut(value, "/"); ok && cut {
			return name
		}
	}
	return ""
}

// report tries all mutants, two at a time, and fails t for each one with an unexpected result.
func (h *mutantRunner) report(t *testing.T, all []mutant) {
	begin := time.Now()
	var mu sync.Mutex // guards the variables below, and orders the output of t
	broken := map[string]error{}
	packages := map[string][]string{}
	for _, m := range all {
		packages[m.pkg] = append(packages[m.pkg], m.tests...)
	}
	each(slices.Sorted(maps.Keys(packages)), func(pkg string) {
		err := h.green(t.Context(), pkg, packages[pkg])
		mu.Lock()
		defer mu.Unlock()
		broken[pkg] = err
		if err != nil {
			t.Errorf("without any mutant: %v", err)
		}
	})
	t.Logf("%d packages green without any mutant, after %v", len(packages), time.Since(begin).Round(time.Second))
	each(all, func(m mutant) {
		if broken[m.pkg] != nil {
			return
		}
		start := time.Now()
		red, err := h.try(t.Context(), m)
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			t.Errorf("%-28s %v", m.name, err)
			return
		}
		t.Logf("%-28s %-14s caught by %s (%.1f s)", m.name, strings.Join(m.promises, " "), red, time.Since(start).Seconds())
	})
	t.Logf("%d mutants after %v", len(all), time.Since(begin).Round(time.Second))
}

// each calls f for every item, as many at a time as there are processors.
func each[T any](items []T, f func(T)) {
	var wg sync.WaitGroup
	next := make(chan T)
	for range runtime.GOMAXPROCS(0) {
		wg.Go(func() {
			for item := range next {
				f(item)
			}
		})
	}
	for _, item := range items {
		next <- item
	}
	close(next)
	wg.Wait()
}

// mutantRunner builds and tests mutants of the module in root.
type mutantRunner struct {
	root  string
	dir   string        // for overlays
	limit time.Duration // timeout for the tests of one mutant
}

// green runs tests without a mutant. Each must exist, run and pass.
func (h *mutantRunner) green(ctx context.Context, pkg string, tests []string) error {
	together := *h
	together.limit *= 5 // this run has the tests of all mutants in the package

	out, err := together.test(ctx, mutant{pkg: pkg, tests: tests})
	if err != nil {
		return err
	}
	for _, test := range tests {
		if out.ended[test] != "pass" {
			return fmt.Errorf("%s of %s: %q, want pass\n%s", test, pkg, out.ended[test], out.tail())
		}
	}
	return nil
}

// try returns the test that fails for m. It returns an error if the mutant is invalid or survives.
func (h *mutantRunner) try(ctx context.Context, m mutant) (red string, err error) {
	out, err := h.test(ctx, m, "-failfast")
	switch {
	case err != nil:
		return "", err
	case out.unbuilt:
		return "", fmt.Errorf("does not build\n%s", out.tail())
	case out.red == "":
		return "", fmt.Errorf("SURVIVES: %s stay green; a test is missing", strings.Join(m.tests, ", "))
	case slices.Contains(m.promises, "I13") && !strings.Contains(out.output.String(), "auditor: FORK"):
		return "", fmt.Errorf("%s fails, but the auditor has seen no fork\n%s", out.red, out.tail())
	case out.ends != m.ends:
		return "", fmt.Errorf("%s ends by %q, want %q (\"\" is an assertion)\n%s", out.red, out.ends, m.ends, out.tail())
	}
	return out.red, nil
}

// overlay writes the files that m changes, and returns the file for the go command's flag -overlay.
func (h *mutantRunner) overlay(m mutant) (string, error) {
	files, err := m.apply(h.root)
	if err != nil {
		return "", err
	}
	for pkg := range strings.FieldsSeq(m.pkg) {
		if err := h.dropOtherTests(m, pkg, files); err != nil {
			return "", err
		}
	}
	dir, err := os.MkdirTemp(h.dir, "")
	if err != nil {
		return "", err
	}
	replace := map[string]string{}
	for name, src := range files {
		to := filepath.Join(dir, strings.ReplaceAll(name, "/", "-"))
		if err := os.WriteFile(to, src, 0o600); err != nil {
			return "", err
		}
		replace[filepath.Join(h.root, filepath.FromSlash(name))] = to
	}
	b, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	file := filepath.Join(dir, "overlay.json")
	return file, os.WriteFile(file, b, 0o600)
}

var (
	testFunction = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Benchmark)\w+)\(\w+ \*testing\.[TFB]\)`)
	testName     = regexp.MustCompile(`(?:Test|Fuzz|Benchmark)\w+`)
	lineComment  = regexp.MustCompile(`(?m)^\s*//.*$`)
)

// dropOtherTests adds the test files of a package to files, with each test that m does not need
// renamed to _. The compiler generates no code for such a function. A test that other code names
// stays, because it may be called or run as a child process.
func (h *mutantRunner) dropOtherTests(m mutant, pkg string, files map[string][]byte) error {
	tree := os.DirFS(h.root)
	names, err := fs.Glob(tree, path.Join(pkg, "*_test.go"))
	if err != nil {
		return err
	}
	mentions := map[string]int{}
	for _, name := range names {
		if files[name] == nil {
			if files[name], err = fs.ReadFile(tree, name); err != nil {
				return err
			}
		}
		for _, test := range testName.FindAll(lineComment.ReplaceAll(files[name], nil), -1) {
			mentions[string(test)]++
		}
	}
	for _, name := range names {
		files[name] = testFunction.ReplaceAllFunc(files[name], func(head []byte) []byte {
			test := testName.Find(head)
			if mentions[string(test)] > 1 || slices.Contains(m.tests, string(test)) {
				return head
			}
			return bytes.Replace(head, test, []byte("_"), 1)
		})
	}
	return nil
}

// outcome is the result of a test run.
type outcome struct {
	ended   map[string]string // pass, fail or skip, by test
	red     string            // the first test that failed, with its subtest
	unbuilt bool
	ends    string // "" unless that test panicked or timed out
	output  bytes.Buffer
}

func (o *outcome) tail() string { b := o.output.String(); return b[max(0, len(b)-3000):] }

// quickBuild turns optimization off: most of a mutant's time is that of compiling the packages above it.
const quickBuild = "-gcflags=modmirror/...=-N -l -dwarf=false"

// test builds m and runs its tests.
func (h *mutantRunner) test(ctx context.Context, m mutant, flags ...string) (*outcome, error) {
	overlay, err := h.overlay(m)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, h.limit+2*time.Minute) // plus time for the build
	defer cancel()
	args := slices.Concat([]string{"test", "-json", "-count=1", "-vet=off", "-tags=long", quickBuild, "-overlay", overlay,
		"-timeout", h.limit.String(), "-run", "^(" + strings.Join(m.tests, "|") + ")$"}, flags, strings.Fields(m.pkg))
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = h.root
	cmd.Env = append(os.Environ(), "RAPID_SHRINKTIME=0s", "RAPID_NOFAILFILE=true") // any failing case will do
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, runErr := cmd.Output() // it fails if a test does
	if ctx.Err() != nil {
		return nil, fmt.Errorf("go %s: %w", strings.Join(args, " "), ctx.Err())
	}
	out, err := parseOutcome(stdout)
	if err == nil && len(out.ended) == 0 && out.red == "" && !out.unbuilt {
		err = fmt.Errorf("go %s ran no test: %v", strings.Join(args, " "), runErr)
	}
	if err != nil {
		return nil, fmt.Errorf("%w\n%s\n%s", err, stdout, stderr.Bytes())
	}
	return out, nil
}

var (
	panicLine   = regexp.MustCompile(`^(panic: |fatal error: |unexpected fault address)`)
	timeoutLine = regexp.MustCompile(`^panic: test timed out after`)
)

func parseOutcome(stdout []byte) (*outcome, error) {
	out := &outcome{ended: map[string]string{}}
	lines := bufio.NewScanner(bytes.NewReader(stdout))
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var e struct{ Action, Test, Output string }
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			return nil, fmt.Errorf("the go command says %.200q: %w", lines.Bytes(), err)
		}
		out.output.WriteString(e.Output)
		switch e.Action {
		case "build-fail":
			out.unbuilt = true
		case "pass", "fail", "skip":
			if e.Test != "" {
				out.ended[e.Test] = e.Action
			}
			if e.Action == "fail" && out.red == "" {
				out.red = e.Test
			}
		case "output":
			if timeoutLine.MatchString(e.Output) {
				out.ends = endsTimeout
			} else if out.ends == "" && panicLine.MatchString(e.Output) {
				out.ends = endsPanic
			} else {
				continue
			}
			if out.red == "" { // go test reports no failure event for a test that timed out
				out.red = e.Test
			}
		}
	}
	return out, lines.Err()
}

// The runner distinguishes a caught mutant from one that survives, does not build, does not match
// the source, hangs or panics. It also detects a test that fails without a mutant.
func TestMutantsAreJudged(t *testing.T) {
	root := t.TempDir()
	for name, src := range map[string]string{
		"go.mod": "module m\n\ngo 1.26\n",
		"a.go":   "package m\n\nfunc one() int { return 1 }\n\nfunc two() int { return 2 }\n",
		"a_test.go": `package m

import "testing"

func TestOne(t *testing.T) {
	t.Run("of one", func(t *testing.T) {
		if one() != 1 {
			t.Error("one")
		}
	})
}

func TestRed(t *testing.T)  { t.Error("always") }
func TestSkip(t *testing.T) { t.Skip() }
`,
	} {
		if err := os.WriteFile(filepath.Join(root, name), []byte(src), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	h := &mutantRunner{root: root, dir: t.TempDir(), limit: 2 * time.Second}
	for _, tt := range []struct{ name, old, new, ends, want string }{
		{"caught", "one() int { return 1 }", "one() int { return 3 }", "", ""},
		{"survivor", "two() int { return 2 }", "two() int { return 3 }", "", "SURVIVES"},
		{"unbuilt", "one() int { return 1 }", "one() int { return x }", "", "does not build"},
		{"nowhere", "three() int { return 3 }", "three() int { return 4 }", "", "0 times"},
		{"panics", "one() int { return 1 }", `one() int { panic("no") }`, "", `ends by "panic"`},
		{"may panic", "one() int { return 1 }", `one() int { panic("no") }`, endsPanic, ""},
		{"hangs", "one() int { return 1 }", "one() int { select {} }", "", "ends by"},
		{"ends in time", "one() int { return 1 }", "one() int { for {} }", endsTimeout, ""},
		{"should panic", "one() int { return 1 }", "one() int { return 3 }", endsPanic, `ends by ""`},
	} {
		m := mutant{name: tt.name, pkg: ".", tests: []string{"TestOne"}, ends: tt.ends, edits: []edit{{"a.go", "func " + tt.old + "\n", "func " + tt.new + "\n"}}}
		red, err := h.try(t.Context(), m)
		if tt.want == "" && (err != nil || red != "TestOne/of_one" && tt.ends == "") {
			t.Errorf("%s: %q, %v", tt.name, red, err)
		}
		if tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%s: %q, %v, want %q", tt.name, red, err, tt.want)
		}
	}
	for _, tests := range [][]string{{"TestOne", "TestRed"}, {"TestOne", "TestSkip"}, {"TestOne", "TestNone"}, {"TestNone"}} {
		if err := h.green(t.Context(), ".", tests); err == nil {
			t.Errorf("%v are called green", tests)
		}
	}
	if err := h.green(t.Context(), ".", []string{"TestOne"}); err != nil {
		t.Error(err)
	}
}
