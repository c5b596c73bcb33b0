package repotest

import (
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// namedPage matches a page of the manual, as a file or as a link of the program, and its anchor.
var namedPage = regexp.MustCompile(`(?:\bdocs/([a-z-]+)\.md|["}]/manual/([a-z-]+))(?:#([\w-]+))?`)

// Each page and section exists that a message, a comment, a template, an alert or a deploy file names.
func TestPagesNamedInSource(t *testing.T) {
	t.Parallel()
	named := 0
	for _, top := range []string{"cmd", "deploy", "mirror", "replicate", "sumdb"} {
		err := fs.WalkDir(os.DirFS(harness.Path()), top, func(name string, d fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case d.Name() == "testdata" || name == "deploy/secret": // make image writes the secrets
				return fs.SkipDir
			case d.Type().IsRegular() && !strings.HasSuffix(name, "_test.go"):
				named += checkPageNames(t, name)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	if named < 100 {
		t.Errorf("only %d places name a page", named)
	}
}

// checkPageNames checks the names of pages in a file, and returns their number.
func checkPageNames(t *testing.T, file string) (named int) {
	for line := range strings.Lines(harness.ReadFile(t, harness.Path(file))) {
		if !strings.Contains(line, "docs/") && !strings.Contains(line, "/manual/") { // faster than namedPage
			continue
		}

		for _, m := range namedPage.FindAllStringSubmatch(line, -1) {
			named++
			page, anchor := "docs/"+m[1]+m[2]+".md", m[3]
			if _, err := os.Stat(harness.Path(page)); err != nil {
				t.Errorf("%s names %s, which does not exist", file, page)
			} else if anchor != "" && !slices.Contains(anchors(t, page), anchor) {
				t.Errorf("%s names %s#%s, but there is no such section", file, page, anchor)
			}
		}
	}
	return named
}
