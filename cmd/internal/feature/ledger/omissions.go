package ledger

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	"modmirror/mirror/auth"
	"modmirror/mirror/guard/ledger"
)

// searchFor returns the result of a search for downloads, with notes about the rows that no such search finds.
func (s *Queries) searchFor(ctx context.Context, reader *auth.Reader, q ledger.Query) (ledger.Answer, error) {
	a, err := s.rowsAndAddresses(ctx, reader, q)
	if err != nil {
		return a, err
	}

	var notes []string
	isEmpty := len(a.Rows)+len(a.Addresses) == 0
	if isEmpty && reader.Admin && mayBePartOfName(q.Client) {
		notes = append(notes, "a client matches only by its full name, such as ada@example.com")
	}

	// A client with rows is no edge.
	maySelectEdge := q.Kind != ledger.Refused && (q.Client == "" || len(a.Rows) == 0)
	if maySelectEdge && s.Edges != nil && s.Edges.MayHaveHadEdges(ctx) {
		notes = append(notes, "downloads with an edge's own token are omitted, because an edge reports its clients instead; "+
			"if such a token has leaked, assume that all modules in its permissions were read")
	}

	a.Notes = slices.Concat(notes, a.Notes)
	return a, nil
}

// mayBePartOfName is false for an IP address, an email address, and the subject of a CI job.
func mayBePartOfName(client string) bool {
	_, err := netip.ParseAddr(client)
	return client != "" && err != nil && !strings.ContainsAny(client, "@:")
}
