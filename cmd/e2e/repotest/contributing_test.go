package repotest

import (
	"cmp"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// Each Go name in the pages for contributors, such as `askOwner`, `Mirror.open` or `retry.Host`, is
// declared.
func TestContributingNamesExist(t *testing.T) {
	declared := declaredNames(t)
	goName := regexp.MustCompile("`([a-z]+[A-Z]\\w*|[a-z]+\\.[A-Z]\\w*|[A-Z][a-z]\\w*\\.\\w+)`")

	for _, page := range append(pagesIn(t, "docs/contributing"), harness.Path("CONTRIBUTING.md")) {
		for _, m := range goName.FindAllStringSubmatch(harness.ReadFile(t, page), -1) {
			pkg, _, _ := strings.Cut(m[1], ".")
			isStandard := slices.Contains([]string{"context", "errors", "fmt", "http", "synctest", "testing"}, pkg)
			if !declared[m[1]] && !isStandard {
				t.Errorf("%s names %s, which does not exist", page, m[1])
			}
		}
	}
}

// declaredNames returns the top-level names and methods of the repository, each also with its
// package or receiver in front.
func declaredNames(t *testing.T) map[string]bool {
	declaration := regexp.MustCompile(`^(?:(?:func|type|var|const) (?:\(\w+ \*?(\w+).*?\) )?|\t)(\w+)`)
	names := map[string]bool{}

	err := filepath.WalkDir(harness.Path("."), func(file string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(file) != ".go" {
			return err
		}

		inGroup := false // inside "var (" or "const ("
		for line := range strings.Lines(harness.ReadFile(t, file)) {
			if line[0] == '\n' || line[0] == '\t' && !inGroup {
				continue
			}
			inGroup = line[0] == '\t' || line == "var (\n" || line == "const (\n"

			if m := declaration.FindStringSubmatch(line); m != nil {
				owner := cmp.Or(m[1], filepath.Base(filepath.Dir(file)))
				names[m[2]], names[owner+"."+m[2]] = true, true
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}
