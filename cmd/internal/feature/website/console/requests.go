package console

import (
	"net/http"
	"slices"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/web/layout"
)

// requestsPage holds the data for the "requests" template.
type requestsPage struct {
	api.RequestList // newest first
	Summary         string
}

// OwnRequests returns the handler of /requests, which lists the requests of its visitor.
func (c *Console) OwnRequests() http.Handler { return c.config.Site.Handler(c.serveOwnRequests) }

func (c *Console) serveOwnRequests(w http.ResponseWriter, r *http.Request) error {
	v, err := c.newPageState(w, r, "Your requests: modmirror")
	if err != nil {
		return err
	}

	q := api.ListRequests.QueryFrom(v.field)
	q.Client = v.actor()
	v.template = "ownRequests"
	v.showError(listRequests(v, q))
	return v.render(w)
}

func showRequests(v *pageState) error { return listRequests(v, api.ListRequests.QueryFrom(v.field)) }

func listRequests(v *pageState, q api.RequestQuery) error {
	list, err := call(v, api.ListRequests, q)
	if err != nil {
		return err
	}

	v.warn(list.Warnings)
	page := requestsPage{RequestList: list, Summary: layout.ReadableName(list.Summary(q))}
	slices.Reverse(page.Requests)
	page.Requests = firstRows(v, page.Requests, "requests")
	v.Data = page
	return nil
}

// barPart is a step's place in a bar, in percent of the bar's width.
type barPart struct {
	api.RequestStep
	X, Width float64
}

// Bar lays out steps that took the given number of seconds in all.
func (requestsPage) Bar(steps []api.RequestStep, seconds float64) (parts []barPart) {
	var x float64
	for _, s := range steps {
		width := 100 * s.Seconds / max(seconds, s.Seconds)
		if width >= 0.2 { // a narrower part would be invisible
			parts = append(parts, barPart{s, x, width})
		}
		x += width
	}
	return parts
}
