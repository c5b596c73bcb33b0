package repotest

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// Each message that the manual quotes exists in the source. Dots in a quote stand for any text.
func TestQuotedMessages(t *testing.T) {
	source := harness.ProductSource(t)
	quoted := 0
	for line := range strings.Lines(harness.ReadDoc(t, "troubleshooting.md")) {
		message, ok := strings.CutPrefix(line, "> ")
		if !ok {
			continue
		}
		quoted++
		for part := range strings.SplitSeq(strings.TrimSpace(message), "…") {
			if part = strings.Trim(part, " (),:"); part != "" && !strings.Contains(source, part) {
				t.Errorf("nothing prints %q of\n%s", part, message)
			}
		}
	}
	if quoted < 20 {
		t.Errorf("only %d messages are quoted", quoted)
	}
}

// pagesIn returns the Markdown files in directories of the repository.
func pagesIn(t *testing.T, dirs ...string) (all []string) {
	t.Helper()
	for _, dir := range dirs {
		pages, err := filepath.Glob(filepath.Join("../../..", dir, "*.md"))
		if err != nil || len(pages) == 0 {
			t.Fatalf("pages in %s: %q, %v", dir, pages, err)
		}
		all = append(all, pages...)
	}
	return all
}

// The README is the manual's only table of contents.
func TestReadmeListsPages(t *testing.T) {
	_, table, _ := strings.Cut(harness.ReadDoc(t, "../README.md"), "\n## Manual\n")
	for _, page := range pagesIn(t, "docs") {
		name := filepath.Base(page)
		if !strings.Contains(table, "](docs/"+name+")") {
			t.Errorf("the table in README.md has no link to docs/%s", name)
		}
	}
}

// Each link between the pages leads to a file, and to a section of it.
func TestLinksOfPages(t *testing.T) {
	for _, page := range pagesIn(t, ".", "docs", "docs/contributing", "replicate", "cmd/internal/server/testdata") {
		b, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range pageLink.FindAllStringSubmatch(string(b), -1) {
			file, section, _ := strings.Cut(m[1], "#")
			target := page
			if file != "" {
				target = filepath.Join(filepath.Dir(page), file)
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s links to %s, which is not there", page, m[1])
			} else if section != "" && !slices.Contains(anchors(t, strings.TrimPrefix(target, "../../../")), section) {
				t.Errorf("%s links to %s: there is no such section", page, m[1])
			}
		}
	}
}

var pageLink = regexp.MustCompile(`\]\(([^):\s]+)\)`)
