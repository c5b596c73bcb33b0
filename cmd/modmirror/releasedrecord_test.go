package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/cli"
	"modmirror/cmd/internal/config"
)

// nameInItem finds, for a file in testdata/release, the name by which the manual shows an item. The
// manual shows routes, JSON documents and the variables of other programs as a whole, so all their
// items count.
var nameInItem = map[string]*regexp.Regexp{
	"commands.txt":    regexp.MustCompile(` (\S+)$`),
	"flags.txt":       regexp.MustCompile(` (--[^=]+)=`),
	"environment.txt": regexp.MustCompile(` MODMIRROR_(\w+)$`),
	"keys.txt":        regexp.MustCompile(`.*[{ ]([\w-]+): `),
	"metrics.txt":     regexp.MustCompile(`^(\w+?)(?:_bucket|_count|_sum)?(?: |$)`),
}

// recordItems replaces a file in testdata/release with the items that the manual shows.
func recordItems(t *testing.T, name string, have []string) {
	t.Helper()
	if t.Failed() {
		return
	}

	manual := comparableText(currentManual(t))
	items := slices.Compact(slices.Sorted(slices.Values(have)))
	if pattern := nameInItem[name]; pattern != nil {
		items = slices.DeleteFunc(items, func(item string) bool {
			match := pattern.FindStringSubmatch(item)
			return match != nil && !strings.Contains(manual, comparableText(match[1]))
		})
	}

	file := filepath.Join("testdata", "release", name)
	comment, _, _ := strings.Cut(harness.ReadFile(t, file), "\n")
	if err := os.WriteFile(file, []byte(comment+"\n"+strings.Join(items, "\n")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
}

// comparableText gives a variable the spelling of its flag, which is all that the manual shows of it.
func comparableText(text string) string { return strings.ReplaceAll(strings.ToLower(text), "_", "-") }

// currentManual returns the pages for users, without those about earlier releases, and the flags
// that the help of the commands shows.
func currentManual(t *testing.T) string {
	t.Helper()
	files, err := filepath.Glob(harness.Path("docs", "*.md"))
	if err != nil {
		t.Fatal(err)
	}

	var text strings.Builder
	for _, file := range files {
		if name := filepath.Base(file); name != "changelog.md" && !strings.HasPrefix(name, "upgrade") {
			text.WriteString(harness.ReadFile(t, file))
		}
	}

	root := cli.Root(config.Build{Version: "devel"})
	root.InitDefaultCompletionCmd()
	for _, cmd := range userCommands(root) {
		text.WriteString(cmd.Flags().FlagUsages())
	}
	return text.String()
}
