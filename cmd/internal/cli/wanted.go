package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/mirror"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/warm/modlist"
)

func wantedCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "wanted [PATTERN]",
		Short: "List the modules that were requested from an offline mirror but are missing",
		Long: `Wanted lists the modules and toolchains that clients requested from a mirror with --offline, and
that it still lacks. It queries all nodes for the last 30 days. The list is a file for modmirror
export and modmirror warm. Read it before you use it: any client can add a line.

If the list may be incomplete, such as when a node is down, wanted says why and exits with 1.`,
		Example: `  modmirror wanted > wanted.txt
  modmirror wanted --client ci --since 7d`,
		Args: cobra.MaximumNArgs(1),
	}

	q := &ledgerQuery{cmd: cmd, admin: client.TargetFlags(cmd)}
	cmd.Flags().StringVar(&q.client, "client", "", "only the client with this token `name` or address")
	cmd.Flags().Var(&q.since, "since", "only requests in this period, such as 7d or 12h")
	q.out = outputFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a, err := queryLedger(q, api.Who, args, api.LedgerQuery{Kind: string(ledger.Wanted)})
		if err != nil {
			return err
		}
		err = printResult(q.out, wantedReport{Wanted: wantedLines(a.Rows), Warnings: a.Warnings}, printWanted)
		return errors.Join(err, incompleteError(a.Warnings))
	}
	return cmd
}

type wantedReport struct {
	Wanted   []wantedLine `json:"wanted"`
	Warnings []string     `json:"warnings,omitempty"`
}

// wantedLine describes a module version that clients requested but the offline mirror lacks.
type wantedLine struct {
	Line    string    `json:"line"` // the module and version, in the syntax of package modlist
	Last    time.Time `json:"last"`
	Clients []string  `json:"clients"`
}

// wantedLines converts ledger rows to the output lines of "modmirror wanted". When the go command
// looks for the package a.com/b/c, it also requests the modules a.com/b and a.com. Only the longest
// of these paths is listed.
func wantedLines(rows []ledger.Row) []wantedLine {
	// A request for a go.mod or zip always names a module. Other requests (NeedAnswer) may name a
	// package, or just a prefix of a package's path.
	isModule := map[module.Version]bool{}
	isPrefix := map[module.Version]bool{}
	for _, r := range rows {
		if mirror.Need(r.Refused) != mirror.NeedAnswer {
			isModule[module.Version{Path: r.Module, Version: r.Version}] = true
			continue
		}
		for p := r.Module; strings.Contains(p, "/") && p != "/"; {
			p = path.Dir(p)
			isPrefix[module.Version{Path: p, Version: r.Version}] = true
		}
	}

	byLine := map[string]wantedLine{}
	for _, r := range rows {
		m := module.Version{Path: r.Module, Version: r.Version}
		var line string
		switch {
		case m.Path == "golang.org/toolchain" && modlist.Check(m) == nil:
			line = m.Path + " " + m.Version
		case isModule[m]:
			line = m.String()
		case isPrefix[m]:
			continue
		default:
			line = m.Path + modlist.Package + "@" + m.Version
		}

		// The line may be invalid, because clients can request any name and the ledger truncates
		// long names. Skip such a line, or "export" and "warm" would reject the whole list.
		if len(strings.Fields(m.String())) > 1 || new(modlist.List).Parse("", []byte(line)) != nil {
			continue
		}

		w := byLine[line]
		w.Line = line
		if r.Last.After(w.Last) {
			w.Last = r.Last
		}
		if !slices.Contains(w.Clients, r.Client) {
			w.Clients = append(w.Clients, r.Client)
		}
		byLine[line] = w
	}

	all := slices.AppendSeq([]wantedLine{}, maps.Values(byLine))
	slices.SortFunc(all, func(a, b wantedLine) int { return cmp.Compare(a.Line, b.Line) })
	return all
}

func printWanted(out io.Writer, report wantedReport) error {
	if len(report.Wanted) == 0 && len(report.Warnings) == 0 {
		_, err := fmt.Fprintln(out, "# the mirror lacks nothing that its clients requested")
		return err
	}

	w := newTable(out)
	for _, want := range report.Wanted {
		by := want.Clients[0]
		if more := len(want.Clients) - 1; more > 0 {
			by += fmt.Sprintf(" and %d more", more)
		}
		fmt.Fprintf(w, "%s\t# %s, %s\n",
			printable.Text(want.Line), want.Last.Format(time.DateOnly), printable.Text(by))
	}
	return w.Flush()
}
