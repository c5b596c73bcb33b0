//go:build kubernetes

package kubernetes

import (
	"fmt"
	"os"
	"strings"
	"sync"

	"modmirror/cmd/e2e/harness"
)

// usedBlocks has the text of each code block that a test has taken from the manual.
var usedBlocks sync.Map

// page is the page of the manual that has the commands for Kubernetes.
const page = "kubernetes.md"

// block returns the first code block below a heading of [page] that contains text. The
// replacements are pairs of an example and the test's own value.
func (s *site) block(heading, text string, replacements ...string) string {
	s.t.Helper()
	_, section, _ := strings.Cut(harness.ReadDoc(s.t, page), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")

	for _, match := range harness.CodeFence.FindAllStringSubmatch(section, -1) {
		if strings.Contains(match[1], text) {
			usedBlocks.Store(match[1], true)
			return strings.NewReplacer(replacements...).Replace(match[1])
		}
	}
	s.t.Fatalf("%s has no block with %q below %q", page, text, heading)
	return ""
}

// follow runs a [site.block], and returns its output.
func (s *site) follow(heading, text string, replacements ...string) string {
	s.t.Helper()
	return s.mustRun(s.block(heading, text, replacements...))
}

// confirming returns a script that types the answer to the question of commands.
func confirming(answer, commands string) string {
	return "{\n" + commands + "} <<<" + answer
}

func checkAllBlocksRan() error {
	text, err := os.ReadFile(harness.Path("docs", page))
	if err != nil {
		return err
	}

	for _, match := range harness.CodeFence.FindAllStringSubmatch(string(text), -1) {
		hasCommands := strings.Contains(match[1], "kubectl ") || strings.Contains(match[1], "helm ")
		if _, ok := usedBlocks.Load(match[1]); hasCommands && !ok {
			return fmt.Errorf("no test runs this block of %s:\n%s", page, match[1])
		}
	}
	return nil
}
