package repotest

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/config"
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

// The page about settings has a row for each flag of serve, with its default, and for nothing else.
func TestConfigurePage(t *testing.T) {
	rows := map[string]string{} // default values by flag
	for _, m := range settingRow.FindAllStringSubmatch(harness.ReadDoc(t, "configure.md"), -1) {
		if _, twice := rows[m[1]]; twice {
			t.Errorf("--%s has two rows", m[1])
		}
		rows[m[1]] = m[2]
	}
	cmd := &cobra.Command{Use: "serve"}
	new(config.Node).Flags(cmd.Flags())
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Hidden { // the old name of a setting
			return
		}
		def, ok := rows[f.Name]
		delete(rows, f.Name)
		if !ok {
			t.Errorf("docs/configure.md has no row for --%s; it is: | `--%[1]s` | `%s` | what it means |", f.Name, f.DefValue)
			return
		}
		if !saysDefault(def, f) {
			t.Errorf("--%s: the page says that its default is %q, and it is %q", f.Name, def, f.DefValue)
		}
	})
	for name := range rows {
		t.Errorf("docs/configure.md has a row for --%s, which is no flag of serve", name)
	}
}

var settingRow = regexp.MustCompile("(?m)^\\| `--([a-z-]+)` \\| (.*?) ?\\| .* \\|$")

// saysDefault reports whether a table cell states the default of f. A flag without a default may
// have an explanation instead.
func saysDefault(text string, f *pflag.Flag) bool {
	if f.DefValue == "" || f.DefValue == "[]" {
		return !strings.HasPrefix(text, "`") || strings.Contains(f.Usage, "(default "+strings.Trim(strings.Split(text, ",")[0], "`"))
	}
	same := pflag.NewFlagSet("", pflag.ContinueOnError)
	new(config.Node).Flags(same)
	return same.Set(f.Name, strings.Trim(text, "`")) == nil && same.Lookup(f.Name).Value.String() == f.DefValue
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

// Each page that a message, a help text or a comment of the product names exists.
func TestPagesNamedInSource(t *testing.T) {
	for _, page := range regexp.MustCompile(`\bdocs/[a-z-]+\.md`).FindAllString(harness.ProductSource(t), -1) {
		if _, err := os.Stat(filepath.Join("../../..", page)); err != nil {
			t.Error(err)
		}
	}
}

// The README is the manual's only table of contents.
func TestReadmeListsPages(t *testing.T) {
	_, table, _ := strings.Cut(harness.ReadDoc(t, "../README.md"), "\n## Manual\n")
	for _, page := range pagesIn(t, "docs") {
		if name := filepath.Base(page); !strings.Contains(table, "](docs/"+name+")") {
			t.Errorf("the table in README.md has no link to docs/%s", name)
		}
	}
}

// Each link between the pages leads to a file, and to a section of it.
func TestLinksOfPages(t *testing.T) {
	for _, page := range pagesIn(t, ".", "docs", "replicate", "cmd/internal/server/testdata") {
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
