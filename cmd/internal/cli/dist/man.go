package dist

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/spf13/cobra"

	"modmirror/cmd/internal/cli/help"
	"modmirror/cmd/internal/config"
)

func pageName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// manPage renders the help text of cmd in man(7) format. We avoid package cobra/doc because it
// would drop the flag groups and link a second Markdown parser into the binary.
func manPage(cmd *cobra.Command) string {
	var p page
	fmt.Fprintf(&p,
		".TH %s 1 \"\" \"modmirror %s\"\n.nh\n.ad l\n", strings.ToUpper(pageName(cmd)), escape(cmd.Root().Version))
	fmt.Fprintf(&p, ".SH NAME\n%s \\- %s\n", pageName(cmd), escape(cmd.Short))

	usage := cmd.UseLine()
	if cmd.HasSubCommands() {
		usage = cmd.CommandPath() + " COMMAND [flags]"
	}
	p.section("SYNOPSIS", usage)
	p.section("DESCRIPTION", cmp.Or(cmd.Long, cmd.Short+"."))

	if cmd.HasSubCommands() {
		p.section("COMMANDS", "")
		for _, g := range help.Groups(cmd) {
			if len(cmd.Groups()) > 0 {
				fmt.Fprintf(&p, ".SS %s\n", escape(g.Title))
			}
			for _, first := range g.Commands {
				for _, sub := range commands(first) {
					p.item(pageName(sub), "(1)", sub.Short)
				}
			}
		}
	}

	p.options(config.Sections(cmd.Flags()))
	if cmd.Example != "" {
		p.section("EXAMPLES", cmd.Example)
	}

	if cmd.HasParent() {
		p.section("SEE ALSO", pageName(cmd.Parent())+"(1)")
		return p.String()
	}

	p.section("FILES", "")
	p.item("/etc/modmirror/modmirror.yaml", "", "Settings of the systemd service")
	p.item("/etc/modmirror/environment", "", "Its environment variables, such as HTTPS_PROXY")
	p.item("/etc/modmirror/cluster-token", "", "The token that the nodes of a cluster share")
	p.item("/var/lib/modmirror", "", "The data directory")
	p.section("SEE ALSO", "The manual, in share/doc/modmirror below /usr, /usr/local or ~/.local.")
	return p.String()
}

// page builds the roff source of a man page. Its methods take plain text.
type page struct{ strings.Builder }

// section writes a heading and paragraphs. Indented lines keep their layout.
func (p *page) section(title, text string) {
	fmt.Fprintf(p, ".SH %s\n", title)
	for line := range strings.Lines(text) {
		line = strings.TrimRight(line, " \n")
		switch {
		case line == "":
			p.WriteString(".PP\n")
		case line[0] == ' ' || line[0] == '\t':
			fmt.Fprintf(p, ".nf\n%s\n.fi\n", escape(line))
		default:
			fmt.Fprintln(p, escape(line))
		}
	}
}

func (p *page) item(name, suffix, text string) {
	fmt.Fprintf(p, ".TP\n\\fB%s\\fR%s\n%s\n", escape(name), escape(suffix), escape(text))
}

func (p *page) options(sections []config.Section) {
	if len(sections) > 0 {
		p.section("OPTIONS", "")
	}

	for _, s := range sections {
		if len(sections) > 1 {
			fmt.Fprintf(p, ".SS %s\n", escape(s.Title))
		}
		for _, f := range s.Flags {
			value, text := help.Describe(f)
			if d := help.Default(f); !slices.Contains([]string{"", "0", "0s", "false"}, d) {
				text += " (default " + d + ")"
			}
			name := "--" + f.Name
			if f.Shorthand != "" {
				name = "-" + f.Shorthand + ", " + name
			}
			p.item(name, strings.TrimRight(" "+value, " "), text)
		}
	}
}

// glyphs maps special characters to their roff escapes. Without the escapes, roff would interpret
// them, or print typographic variants that cannot be pasted into a shell.
var glyphs = map[rune]string{'\\': `\e`, '-': `\-`, '\'': `\(aq`, '"': `\(dq`, '`': `\(ga`,
	'~': `\(ti`, '^': `\(ha`, '\n': " "}

// escape returns one line of roff that prints text literally.
func escape(text string) string {
	var b strings.Builder
	if strings.HasPrefix(text, ".") {
		b.WriteString(`\&`)
	}

	for _, r := range text {
		switch {
		case glyphs[r] != "":
			b.WriteString(glyphs[r])
		case r > unicode.MaxASCII:
			fmt.Fprintf(&b, `\[u%04X]`, r)
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}
