// Package help formats the help text of commands and reports usage errors.
//
// Commands and flags are listed in groups, in the order of their declaration. A flag has a
// placeholder for its value, and its default as an operator would write it:
//
//	Cluster:
//	  --role voter|replica          a replica stores everything and never votes (default voter)
package help

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
)

func init() { cobra.EnableCommandSorting = false }

// Width is the column at which help text is wrapped.
const Width = 100

// The columns at which the descriptions of commands and of flags begin.
const (
	commandColumn = 14
	flagColumn    = 32
)

// Value returns the value of f as an operator would write it.
func Value(f *pflag.Flag) string { return formatValue(f, f.Value.String()) }

// Default returns the default of f as an operator would write it: 5m, not 5m0s.
func Default(f *pflag.Flag) string { return formatValue(f, f.DefValue) }

func formatValue(f *pflag.Flag, value string) string {
	switch f.Value.Type() {
	case "stringSlice", "stringArray":
		return strings.TrimSuffix(strings.TrimPrefix(value, "["), "]")
	case "duration":
		return strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(value)
	}
	return value
}

// Describe returns a flag's value placeholder, such as "file", and its description without the
// default. If the usage string begins with "`file`: ", that prefix only defines the placeholder and
// is removed from the description.
func Describe(f *pflag.Flag) (value, text string) {
	value, text = pflag.UnquoteUsage(f)
	if rest, ok := strings.CutPrefix(f.Usage, "`"+value+"`: "); ok {
		text = rest
	}
	return value, text
}

// Group is a titled section in the help's list of commands.
type Group struct {
	Title    string
	Commands []*cobra.Command
}

// Groups returns the visible subcommands of cmd, by group. Those without a group come last.
func Groups(cmd *cobra.Command) (all []Group) {
	rest := &cobra.Group{Title: "Commands"}
	if len(cmd.Groups()) > 0 {
		rest.Title = "Other commands"
	}

	for _, g := range append(slices.Clip(cmd.Groups()), rest) {
		commands := slices.DeleteFunc(slices.Clone(cmd.Commands()), func(sub *cobra.Command) bool {
			return sub.GroupID != g.ID || !sub.IsAvailableCommand()
		})
		if len(commands) > 0 {
			all = append(all, Group{Title: g.Title, Commands: commands})
		}
	}
	return all
}

// Text returns the help text for cmd.
func Text(cmd *cobra.Command) string {
	intro := strings.TrimSpace(cmp.Or(cmd.Long, cmd.Short+"."))
	details := ""
	if !cmd.HasParent() { // a new user looks for the commands first
		intro, details, _ = strings.Cut(intro, "\n\n")
	}

	var b strings.Builder
	fmt.Fprintf(&b, "%s\n\nUsage:\n", intro)
	if cmd.HasSubCommands() {
		fmt.Fprintf(&b, "  %s COMMAND [flags]\n", cmd.CommandPath())
	} else {
		fmt.Fprintf(&b, "  %s\n", cmd.UseLine())
	}

	for _, g := range Groups(cmd) {
		fmt.Fprintf(&b, "\n%s:\n", g.Title)
		for _, sub := range g.Commands {
			writeRow(&b, sub.Name(), commandColumn, strings.Fields(sub.Short))
		}
	}
	if cmd.Example != "" {
		fmt.Fprintf(&b, "\nExamples:\n%s\n", cmd.Example)
	}

	writeFlags(&b, cmd)

	if details != "" {
		fmt.Fprintf(&b, "\n%s\n", details)
	}
	if cmd.HasSubCommands() {
		fmt.Fprintf(&b, "\nRun \"%s COMMAND --help\" for the help of a command.\n", cmd.CommandPath())
	}
	return b.String()
}

// maxExplainedFlags is the number of flags above which --help explains only the common ones.
// "modmirror help COMMAND" always explains all.
const maxExplainedFlags = 50

func writeFlags(b *strings.Builder, cmd *cobra.Command) {
	sections := config.Sections(cmd.Flags())
	count := 0
	for _, s := range sections {
		count += len(s.Flags)
	}

	explained := len(sections)
	if count > maxExplainedFlags && cmd.Flags().Changed("help") {
		explained = 1 + slices.IndexFunc(sections, func(s config.Section) bool { return s.Title == "Common" })
	}
	for _, s := range sections[:explained] {
		fmt.Fprintf(b, "\n%s:\n", s.Title)
		for _, f := range s.Flags {
			writeFlag(b, f)
		}
	}

	if explained < len(sections) {
		fmt.Fprintf(b, "\nMore flags, which \"%s\" explains:\n", strings.Replace(cmd.CommandPath(), " ", " help ", 1))
	}
	for _, s := range sections[explained:] {
		var names []string
		for _, f := range s.Flags {
			names = append(names, "--"+f.Name)
		}
		writeRow(b, s.Title, flagColumn, names)
	}
}

func writeFlag(b *strings.Builder, f *pflag.Flag) {
	value, text := Describe(f)
	words := strings.Fields(text)
	if d := Default(f); !slices.Contains([]string{"", "0", "0s", "false"}, d) {
		words = append(words, "(default "+d+")")
	}

	name := strings.TrimSpace("--" + f.Name + " " + value)
	if f.Shorthand != "" {
		name = "-" + f.Shorthand + ", " + name
	}
	writeRow(b, name, flagColumn, words)
}

// writeRow writes one entry of a two-column list: the name, followed by its description. The
// description starts at the given column and wraps at [Width].
func writeRow(b *strings.Builder, name string, column int, words []string) {
	line := "  " + name
	for i, word := range words {
		nameIsTooLong := i == 0 && len(line)+2 > column
		lineIsFull := i > 0 && len(line)+1+len(word) > Width
		if nameIsTooLong || lineIsFull {
			b.WriteString(line + "\n")
			line = ""
		}
		line = fmt.Sprintf("%-*s %s", column-1, line, word)
	}
	b.WriteString(line + "\n")
}
