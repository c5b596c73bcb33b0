//go:build slow

package incidents

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"text/tabwriter"
)

// verdict is the text of a cell.
type verdict string

// The verdicts, from the best to the worst. [tableHead] explains them.
const (
	holds      verdict = "holds"
	named      verdict = "named"
	unknowable verdict = "unknowable"
	lost       verdict = "lost"

	leftOut verdict = "-"
)

// row has the verdicts of one event, by the names of the actions.
type row map[string]verdict

// table has the rows by the names of their events.
type table map[string]row

const (
	tableHead = `# Is an action still in force after an event? To rewrite this file, run make incidents WRITE=1.
#
#   holds       It is, on every node that serves.
#   named       It is not, and the output of the event, the status or the response says so.
#   unknowable  It is not, and the mirror has no bucket, peer or operator that could tell it.
#   lost        It is not, and the operator is not told. This fails the test.
#   -           The event cannot affect the action.
#
# The actions:
#
`
	firstColumn = "EVENT"
)

func (t table) String() string {
	var text strings.Builder
	text.WriteString(tableHead)
	for _, a := range actions {
		fmt.Fprintf(&text, "#   %-11s %s\n", a.name, a.about)
	}

	columns := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprint(columns, "\n", firstColumn)
	for _, a := range actions {
		fmt.Fprint(columns, "\t", a.name)
	}
	for _, e := range events {
		fmt.Fprint(columns, "\n", e.name)
		for _, a := range actions {
			fmt.Fprint(columns, "\t", cmp.Or(t[e.name][a.name], leftOut))
		}
	}
	_ = columns.Flush() // a strings.Builder returns no error
	return text.String() + "\n"
}

var columnGap = regexp.MustCompile(`  +`)

func parseTable(text string) (table, error) {
	t := table{}
	var names []string
	for line := range strings.SplitSeq(text, "\n") {
		cells := columnGap.Split(line, -1)
		switch {
		case line == "" || strings.HasPrefix(line, "#"):
		case cells[0] == firstColumn:
			names = cells[1:]
		case len(cells[1:]) != len(names):
			return nil, fmt.Errorf("the row %q has %d cells, want %d", cells[0], len(cells[1:]), len(names))
		default:
			t[cells[0]] = row{}
			for i, name := range names {
				t[cells[0]][name] = verdict(cells[1+i])
			}
		}
	}
	return t, nil
}
