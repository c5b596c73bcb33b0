package repotest

import (
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/cli"
	"modmirror/cmd/internal/config"
)

// Each command that a page shows exists, and has the flags shown. Each flag that a page names
// without a command exists too.
func TestCommandsInDocs(t *testing.T) {
	root := cli.Root(config.Build{Version: "devel"})
	root.InitDefaultCompletionCmd()
	root.InitDefaultHelpCmd()
	for _, format := range []string{"tiles", "encrypted", "cache", "log", "continuous"} {
		root.AddCommand(&cobra.Command{Use: format}) // "modmirror tiles 1" is how a file begins
	}
	flags := flagsOf(root)
	shown := 0
	for _, page := range pagesIn(t, ".", "docs", "docs/contributing", "replicate") {
		b, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, line := range codeIn(string(b)) {
			if strings.HasPrefix(line, "--") && !strings.Contains(line, " -- ") {
				for _, name := range harness.ShownFlag.FindAllStringSubmatch(line, -1) {
					if !flags[name[1]] && !namesRemovals(page) {
						t.Errorf("%s names the flag --%s, which no command has", page, name[1])
					}
				}
				continue
			}
			for _, m := range harness.ShownCommand.FindAllStringSubmatch(line, -1) {
				shown++
				if err := checkCommand(root, m[1]); err != "" {
					t.Errorf("%s shows %q: %s", page, m[0], err)
				}
			}
		}
	}
	if shown < 50 {
		t.Errorf("only %d commands are shown", shown)
	}
}

// namesRemovals reports whether a page may name flags and metrics that no longer exist.
func namesRemovals(page string) bool { return strings.HasSuffix(page, "/changelog.md") }

// codeIn returns the lines of code on a page: those of its blocks, and its spans.
func codeIn(page string) (lines []string) {
	rest := harness.CodeFence.ReplaceAllStringFunc(page, func(block string) string {
		text := harness.CodeFence.FindStringSubmatch(block)[1]
		lines = append(lines, strings.Split(strings.ReplaceAll(text, "\\\n", " "), "\n")...)
		return ""
	})
	for _, m := range harness.CodeSpan.FindAllStringSubmatch(rest, -1) {
		lines = append(lines, strings.ReplaceAll(m[1], "\n", " "))
	}
	return lines
}

// checkCommand returns the mistake in a command line, or "". The line lacks the program's name.
func checkCommand(root *cobra.Command, line string) string {
	args := strings.Fields(line)
	cmd := root
	for len(args) > 0 && cmd.HasSubCommands() {
		var next *cobra.Command
		for _, c := range cmd.Commands() {
			if c.Name() == args[0] {
				next = c
			}
		}
		if next == nil {
			if cmd == root || cmd.Runnable() == false && !strings.HasPrefix(args[0], "-") && args[0] == strings.ToLower(args[0]) {
				return "there is no command " + args[0]
			}
			break
		}
		cmd, args = next, args[1:]
	}
	for _, a := range args {
		if a == "--" {
			break
		}
		if m := harness.ShownFlag.FindStringSubmatch(a); m != nil && m[1] != "help" && cmd.Flags().Lookup(m[1]) == nil && cmd.InheritedFlags().Lookup(m[1]) == nil {
			return cmd.CommandPath() + " has no flag --" + m[1]
		}
	}
	return ""
}

// flagsOf returns the flags of a command and of all below it.
func flagsOf(cmd *cobra.Command) map[string]bool {
	all := map[string]bool{"help": true}
	cmd.Flags().VisitAll(func(f *pflag.Flag) { all[f.Name] = true })
	for _, c := range cmd.Commands() {
		for name := range flagsOf(c) {
			all[name] = true
		}
	}
	return all
}
