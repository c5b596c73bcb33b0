package web

import (
	"errors"
	"net/http"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/web/layout"
)

const whoRows = 500 // ledger rows per page

// who is the data for the "who" template.
type who struct {
	layout.Frame
	ledger.Answer
	Match string
	Total int
}

func (p *Page) serveWho(w http.ResponseWriter, r *http.Request) error {
	a, err := p.config.Who(r)
	switch {
	case errors.Is(err, artifact.ErrLogin):
		return layout.Errorf(http.StatusUnauthorized, "the ledger names clients, so it needs a login: "+
			"enter any user name, and a token from modmirror token add as the password")
	case errors.Is(err, artifact.ErrBadRequest):
		return layout.BadRequest("%s", artifact.Truncate(err.Error(), maxReason))
	case errors.Is(err, artifact.ErrUnavailable):
		return layout.Errorf(http.StatusServiceUnavailable, "%s", artifact.PublicText(err, maxReason))
	case err != nil:
		return err
	}

	data := who{Frame: p.frame(r, "Who fetched it: modmirror"), Answer: a, Match: r.FormValue("q"), Total: len(a.Rows)}
	data.Rows = a.Rows[:min(len(a.Rows), whoRows)]
	return templates.Render(w, r, http.StatusOK, "who", data)
}
