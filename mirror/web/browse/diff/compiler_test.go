package diff

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"math/rand/v2"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/txtar"
)

var choicePattern = regexp.MustCompile(`«[^»]*»`)

// choice is a place in testdata/edits.txtar that has several variants.
type choice struct {
	variants []string
	harmless bool
}

func readEdits(t *testing.T) (archive string, choices []choice) {
	a, err := txtar.ParseFile("testdata/edits.txtar")
	if err != nil {
		t.Fatal(err)
	}

	a.Comment = nil
	archive = string(txtar.Format(a))
	for _, text := range choicePattern.FindAllString(archive, -1) {
		text = strings.Trim(text, "«»")
		harmless := strings.HasPrefix(text, "=") && !strings.HasPrefix(text, "= ")
		if harmless {
			text = text[1:]
		}
		choices = append(choices, choice{strings.Split(text, "¦"), harmless})
	}
	return archive, choices
}

// applyEdits returns the files of the archive with the picked variant of each choice.
func applyEdits(archive string, choices []choice, picked []int) texts {
	i := -1
	archive = choicePattern.ReplaceAllStringFunc(archive, func(string) string {
		i++
		return choices[i].variants[picked[i]]
	})

	files := texts{}
	for _, f := range txtar.Parse([]byte(archive)).Files {
		files[f.Name] = string(f.Data)
	}
	return files
}

func moduleIn(files texts) texts {
	own := texts{}
	for name, text := range files {
		if name, ok := strings.CutPrefix(name, "a.org/m/"); ok {
			own[name] = text
		}
	}
	return own
}

// compiler type-checks packages for one platform.
type compiler struct {
	t        *testing.T
	files    texts
	platform build.Context
	fset     *token.FileSet
	packages map[string]*types.Package
	failed   map[string]bool // the platforms and lines of the client's errors
}

func (c *compiler) Import(importPath string) (*types.Package, error) {
	if p := c.packages[importPath]; p != nil {
		return p, nil
	}

	var syntax []*ast.File
	for _, name := range slices.Sorted(maps.Keys(c.files)) {
		if path.Dir(name) != importPath {
			continue
		}
		if isBuilt, _ := c.platform.MatchFile(importPath, path.Base(name)); !isBuilt {
			continue
		}

		f, err := parser.ParseFile(c.fset, name, c.files[name], parser.SkipObjectResolution)
		if err != nil {
			c.t.Fatal(err)
		}
		syntax = append(syntax, f)
	}

	config := types.Config{Importer: c, Error: func(err error) {
		if importPath != "client" {
			c.t.Fatalf("the module does not compile: %v", err)
		}
		c.failed[fmt.Sprint(c.platform.GOOS, ":", c.fset.Position(err.(types.Error).Pos).Line)] = true
	}}
	c.packages[importPath], _ = config.Check(importPath, c.fset, syntax, nil) // Error gets all errors
	return c.packages[importPath], nil
}

// failingLines returns the lines of the client that do not compile, on each platform.
func failingLines(t *testing.T, files texts) map[string]bool {
	failed := map[string]bool{}
	for goos, goarch := range map[string]string{"linux": "arm64", "windows": "amd64"} {
		c := &compiler{t: t, files: files, fset: token.NewFileSet(), failed: failed}
		c.packages = map[string]*types.Package{}
		c.platform = build.Context{GOOS: goos, GOARCH: goarch, JoinPath: path.Join}
		c.platform.OpenFile = func(name string) (io.ReadCloser, error) {
			return io.NopCloser(strings.NewReader(files[name])), nil
		}
		_, _ = c.Import("client") // never fails
	}
	return failed
}

// The first round makes each edit to the original module. The later ones make each edit to a module
// with random other edits.
func TestNoAllClearIfAClientBreaks(t *testing.T) {
	t.Parallel()
	const rounds = 3
	archive, choices := readEdits(t)
	random := rand.New(rand.NewPCG(1, 2))

	picked := make([]int, len(choices))
	for round := range rounds {
		before := applyEdits(archive, choices, picked)
		failedBefore := failingLines(t, before)

		for i, c := range choices {
			for j, variant := range c.variants {
				if j == picked[i] {
					continue
				}

				edit := fmt.Sprintf("round %d, from %q to %q", round, c.variants[picked[i]], variant)
				after := applyEdits(archive, choices, slices.Replace(slices.Clone(picked), i, i+1, j))
				broken := failingLines(t, after)
				maps.DeleteFunc(broken, func(line string, _ bool) bool { return failedBefore[line] })

				r := reportOf(t, moduleIn(before), moduleIn(after))
				switch {
				case r.APIIncomplete:
					t.Errorf("%s: incomplete: %q", edit, r.Limits)
				case len(broken) > 0 && len(r.API) == 0:
					t.Errorf("%s: no changes found, but the client fails at %v", edit, slices.Sorted(maps.Keys(broken)))
				case c.harmless && len(r.API) > 0:
					t.Errorf("%s: got %+v, want no changes", edit, r.API)
				case !c.harmless && round == 0 && len(broken) == 0 && j == len(c.variants)-1:
					t.Errorf("%s: the client still compiles, so the edit tests nothing", edit)
				}
			}
		}

		for i, c := range choices {
			picked[i] = random.IntN(len(c.variants))
		}
	}
}
