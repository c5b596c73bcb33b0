package ledger

import (
	"strings"

	"modmirror/mirror/auth"
	"modmirror/mirror/base/units"
	"modmirror/mirror/guard/ledger"
)

// tokenPrefix begins the name of a client that used a CI token.
const tokenPrefix = "token "

// maySeeName reports whether a reader without the admin role may see the name of a client. It may not
// see other people, IP addresses, or the subjects of JWTs, which often name a private repository.
func maySeeName(reader *auth.Reader, client string) bool {
	return client == reader.Name || client == ledger.UnknownClient || strings.HasPrefix(client, tokenPrefix)
}

// countOthers replaces the rows of the clients that reader may not see with one row for each version
// and result. That row names no edge, because a small site could identify a person.
func countOthers(rows []ledger.Row, reader *auth.Reader) (result []ledger.Row) {
	type group struct{ module, version, refused string }
	type member struct {
		group
		client string
	}
	sums, counted := map[group]ledger.Row{}, map[member]bool{}

	for _, row := range rows {
		if maySeeName(reader, row.Client) {
			result = append(result, row)
			continue
		}

		g := group{row.Module, row.Version, row.Refused}
		sum, ok := sums[g]
		if !ok {
			sum = ledger.Row{Module: row.Module, Version: row.Version, Refused: row.Refused, First: row.First}
		}

		sum.Count += row.Count
		if row.First.Before(sum.First) {
			sum.First = row.First
		}
		if row.Last.After(sum.Last) {
			sum.Last = row.Last
		}
		if m := (member{g, row.Client}); !counted[m] { // a client has a row for each edge
			counted[m] = true
			sum.Others++
		}
		sums[g] = sum
	}

	for _, sum := range sums {
		sum.Client = "(" + units.Count(sum.Others, "other client") + ")"
		result = append(result, sum)
	}
	return result
}
