//go:build long

package repotest

import (
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"text/template"

	"go.yaml.in/yaml/v3"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/cli"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server"
)

// The reference pages of the manual are generated. Their templates in testdata/reference have the
// prose, and call the functions of referenceFuncs for the facts that the code has.

const referenceDir = "cmd/e2e/repotest/testdata/reference"

func TestReferenceIsCurrent(t *testing.T) {
	t.Parallel()
	templates, err := template.New("").Funcs(referenceFuncs(t)).ParseGlob(harness.Path(referenceDir, "*.md"))
	if err != nil {
		t.Fatal(err)
	}

	for _, page := range templates.Templates() {
		wantGenerated(t, "docs/"+page.Name(), page, referenceDir)
	}
}

// referenceNotes is notes.yaml: the facts that the texts in the code leave out.
type referenceNotes struct {
	Defaults, Guides, Settings, Metrics map[string]string
	Zero, Histograms                    []string
}

func referenceFuncs(t *testing.T) template.FuncMap {
	var notes referenceNotes
	d := yaml.NewDecoder(strings.NewReader(harness.ReadFile(t, harness.Path(referenceDir, "notes.yaml"))))
	d.KnownFields(true)
	if err := d.Decode(&notes); err != nil {
		t.Fatal(err)
	}

	source := loadSource(t)
	node := harness.OpenWithAllMetrics(t, func(c config.Node) (*server.Node, error) {
		return server.Open(t.Context(), c, slog.New(slog.DiscardHandler))
	})

	return template.FuncMap{
		"commands":   func() string { return commandTables(cli.Root(config.Build{})) },
		"settings":   func() string { return settingTables(t, notes) },
		"reloadable": func() string { return codeList(config.Reloadable) },
		"route":      routeCells(t, node),
		"endpoints":  func() string { return endpointTables(t, node) },
		"metrics":    metricTable(t, node, notes),
		"alerts":     func() string { return alertTables(t) },
		"problem":    problemCell(t),
		"size":       source.formatted(sizeText),
		"count":      source.formatted(countText),
		"time":       source.formatted(timeText),
	}
}

// checklist has the items of the code that a template must describe, each exactly once.
type checklist[V any] struct {
	t    *testing.T
	what string
	left map[string]V
}

// newChecklist returns a checklist that fails the test at its end, unless all items are taken.
func newChecklist[V any](t *testing.T, what string, items map[string]V) checklist[V] {
	c := checklist[V]{t, what, maps.Clone(items)}
	t.Cleanup(func() {
		if len(c.left) > 0 {
			t.Errorf("%s: add a row for each %s of %q", referenceDir, what, slices.Sorted(maps.Keys(c.left)))
		}
	})
	return c
}

func (c checklist[V]) take(name string) V {
	item, ok := c.left[name]
	if !ok {
		c.t.Errorf("%s: the code has no %s %q, or it has two rows", referenceDir, c.what, name)
	}
	delete(c.left, name)
	return item
}

func tableHead(titles ...string) string {
	return tableRow(titles...) + strings.Repeat("|---", len(titles)) + "|\n"
}

func tableRow(cells ...string) string {
	row := "|"
	for _, cell := range cells {
		row += " " + strings.ReplaceAll(strings.TrimSpace(cell), "|", `\|`) + " |"
	}
	return row + "\n"
}

// codeWord matches a command, a flag, a path, a variable, a URL, or a word with "@" or "=".
var codeWord = sync.OnceValue(func() *regexp.Regexp {
	var commands []string
	for _, cmd := range cli.Root(config.Build{}).Commands() {
		for _, c := range append(cmd.Commands(), cmd) {
			commands = append(commands, c.CommandPath())
		}
	}
	return regexp.MustCompile("(" + strings.Join(commands, "|") + `)\b( --[\w-]+)?` +
		`|\B(--|/|\$)\w[\w/-]*|[\w+]+://[\w/]*|[^\s(]*[@=]\S*\w`)
})

// markCode puts the code in a plain text between backquotes.
func markCode(text string) string { return codeWord().ReplaceAllString(text, "`$0`") }

// sentence turns a text of the program, which is for a terminal, into a sentence in Markdown.
func sentence(text string) string {
	if text == "" {
		return ""
	}
	text = strings.ToUpper(text[:1]) + strings.TrimSuffix(text[1:], ".") + "."
	return markCode(text)
}
