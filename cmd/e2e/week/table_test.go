//go:build slow

package week

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// table is the content of week.txt.
type table []section

// section has the rows of one situation.
type section struct {
	name string
	rows []row
}

type row struct{ phase, place, command, result string }

const tableHead = "# The results of situations.txt. To rewrite this file, run make week WRITE=1.\n"

func (t table) String() string {
	var b strings.Builder
	b.WriteString(tableHead)
	for _, s := range t {
		fmt.Fprintf(&b, "\n== %s\n", s.name)

		phase := ""
		for _, r := range s.rows {
			if r.phase != phase {
				phase = r.phase
				fmt.Fprintf(&b, "-- %s\n", phase)
			}
			fmt.Fprintf(&b, "%-9s %-54s => %s\n", r.place, r.command, r.result)
		}
	}
	return b.String()
}

func parseTable(text string) (t table) {
	var phase string
	for line := range strings.SplitSeq(text, "\n") {
		word, rest, _ := strings.Cut(line, " ")
		switch word {
		case "", "#":
		case "==":
			t, phase = append(t, section{name: rest}), ""
		case "--":
			phase = rest
		default:
			command, result, _ := strings.Cut(rest, " => ")
			last := &t[len(t)-1]
			last.rows = append(last.rows, row{phase, word, strings.TrimSpace(command), result})
		}
	}
	return t
}

// section returns the section with that name, which has no rows if the table lacks it.
func (t table) section(name string) section {
	if i := slices.IndexFunc(t, func(s section) bool { return s.name == name }); i >= 0 {
		return t[i]
	}
	return section{name: name}
}

// rowKey identifies a row of a table.
type rowKey struct {
	situation, phase, place, command string
	repeat                           int // the number of earlier rows with the same other fields
}

// results returns the keys of all rows in their order, and their results.
func (t table) results() (keys []rowKey, results map[rowKey]string) {
	results = map[rowKey]string{}
	for _, s := range t {
		for _, r := range s.rows {
			key := rowKey{situation: s.name, phase: r.phase, place: r.place, command: r.command}
			for results[key] != "" {
				key.repeat++
			}
			keys, results[key] = append(keys, key), r.result
		}
	}
	return keys, results
}

// differences returns a Markdown table of the rows that differ, or "" if there are none.
func differences(nameA string, a table, nameB string, b table) string {
	keys, resultsA := a.results()
	keysB, resultsB := b.results()
	keys = append(keys, slices.DeleteFunc(keysB, func(k rowKey) bool { return resultsA[k] != "" })...)

	const missing = "no such row"
	var rows string
	for _, k := range keys {
		if resultsA[k] != resultsB[k] {
			rows += fmt.Sprintf("| %s | %s | %s | `%s` | %s | %s |\n", k.situation, k.phase, k.place,
				strings.ReplaceAll(k.command, "|", `\|`), cmp.Or(resultsA[k], missing), cmp.Or(resultsB[k], missing))
		}
	}
	if rows == "" {
		return ""
	}
	return fmt.Sprintf("| Situation | When | Place | Command | %s | %s |\n|---|---|---|---|---|---|\n%s", nameA, nameB, rows)
}

func TestDifferencesNameChangedAndMissingRows(t *testing.T) {
	build := func(result string) row { return row{"later", edge, "app: go build", result} }
	a := table{{"outage", []row{build("exit 0"), build("exit 0")}}}
	b := table{{"outage", []row{build("exit 0"), build("exit 1, 503")}}, {"restart", []row{build("exit 0")}}}

	if got := differences("a", b, "b", parseTable(b.String())); got != "" {
		t.Errorf("a table differs from its own text:\n%s", got)
	}

	want := "| outage | later | edge | `app: go build` | exit 0 | exit 1, 503 |\n" +
		"| restart | later | edge | `app: go build` | no such row | exit 0 |\n"
	if got := differences("a", a, "b", b); !strings.HasSuffix(got, "---|\n"+want) {
		t.Errorf("got\n%swant the rows\n%s", got, want)
	}
}
