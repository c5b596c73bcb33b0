package web

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/web/layout"
)

const whoRows = 500 // ledger rows per page

const maxReason = 420 // maximum length in bytes of an error message on a page

// whoPage is the data for the "who" template.
type whoPage struct {
	layout.Frame
	ledger.Answer
	Match  string // the module pattern that the user searched for
	Client string // the client that the user searched for
	Since  string // the period that the rows cover, such as "24h"; empty for all rows
	Total  int    // number of matching rows, including those that do not fit on the page
}

func (p *Page) serveWho(w http.ResponseWriter, r *http.Request) error {
	match := strings.TrimSpace(r.FormValue("q"))
	if match == "" {
		r = withRecentQuery(r)
	}

	answer, err := p.config.Who(r)
	switch {
	case errors.Is(err, artifact.ErrLogin):
		return layout.Errorf(http.StatusUnauthorized, "the ledger names clients, so it needs a login: "+
			"enter any user name, and a token from modmirror token add as the password")
	case errors.Is(err, artifact.ErrBadRequest):
		return layout.BadRequest("%s", printable.Truncate(err.Error(), maxReason))
	case errors.Is(err, artifact.ErrUnavailable):
		return layout.Errorf(http.StatusServiceUnavailable, "%s", artifact.PublicText(err, maxReason))
	case err != nil:
		return err
	}

	data := whoPage{
		Frame:  p.frame(r, "Downloads: modmirror"),
		Answer: answer,
		Match:  match,
		Client: r.FormValue("client"),
		Since:  r.FormValue("since"),
		Total:  len(answer.Rows),
	}
	if match == "" {
		slices.SortStableFunc(answer.Rows, func(a, b ledger.Row) int { return b.Last.Compare(a.Last) })
	}
	data.Rows = answer.Rows[:min(len(answer.Rows), whoRows)]
	return templates.Render(w, r, http.StatusOK, "who", data)
}

// withRecentQuery returns a copy of r that asks for all modules, by default in the last day. The
// history of one client is short enough to be shown whole.
func withRecentQuery(r *http.Request) *http.Request {
	query := r.URL.Query()
	query.Set("q", "*")
	if query.Get("client") == "" {
		query.Set("since", cmp.Or(query.Get("since"), "24h"))
	}

	r = r.Clone(r.Context())
	r.URL.RawQuery, r.Form = query.Encode(), query
	return r
}
