package console

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/catalog"
)

// pageState holds the state of one page request. It is also the data passed to the page's template.
type pageState struct {
	layout.Frame
	Tab     string         // the name of the current tab
	Open    int            // number of waiver requests awaiting a decision
	Ending  []endingWaiver // the waivers that end soon
	Notices []notice       // the messages at the top of the page
	// Form holds the query parameters or submitted fields. It is kept after an error, so that the
	// user can correct the form.
	Form   url.Values
	Secret string // the secret of a new token
	Data   any    // page-specific data; nil if loading it failed

	config   Config
	r        *http.Request
	status   int
	template string
	// lacksTarget means that the confirmed form has nothing to change, and not through an earlier click.
	lacksTarget bool
}

type notice struct {
	State layout.State
	Text  string
}

func (c *Console) newPageState(w http.ResponseWriter, r *http.Request, title string) (v *pageState, err error) {
	v = &pageState{
		Frame:  c.config.Site.Frame(r, title),
		Form:   r.URL.Query(),
		config: c.config,
		r:      r,
		status: http.StatusOK,
	}
	if r.Method == http.MethodPost {
		v.Form, err = layout.ReadForm(w, r, MaxForm)
	}
	return v, err
}

// Tabs returns the admin pages, for use in templates.
func (*pageState) Tabs() []tab { return tabs }

// Once returns the value for the field [layout.OnceField] of a form that creates a secret.
func (v *pageState) Once() string { return layout.NewOnce(v.r) }

func (v *pageState) render(w http.ResponseWriter) error {
	if err := cmp.Or(v.config.Freshness.Err(), v.config.Replica.Leaderless()); err != nil {
		v.addNotice(layout.Warn, "This node may show outdated data, and cannot make changes now: %s",
			layout.ErrorOf(err).Text)
	}
	return templates.Render(w, v.r, v.status, v.template, v)
}

// call calls an endpoint of the operator API for the visitor.
func call[Q, R any](v *pageState, e api.Endpoint[Q, R], request Q) (response R, _ error) {
	// Only a submitted form may change state, because only forms are checked for cross-site request
	// forgery.
	changesState := e.Method != http.MethodGet
	if changesState && v.r.Method != http.MethodPost {
		return response, fmt.Errorf("a page calls %s in response to %s", e.Pattern(), v.r.Method)
	}
	if changesState && !api.IsConfidential(v.r, v.config.Proxies) {
		return response, api.ErrPlainHTTP
	}

	caller, err := v.config.Access.Reader(v.r)
	if err != nil {
		return response, err
	}

	response, err = e.Invoke(v.config.Bindings(), api.Request{Request: v.r, Caller: caller}, request)
	if caller.Admin && errors.Is(err, artifact.ErrBadRequest) {
		// The message quotes the admin's input. The text for clients would hide a URL in it.
		err = layout.BadRequest("%s", artifact.WithoutClass(err.Error(), artifact.ErrBadRequest))
	}
	return response, err
}

func (v *pageState) field(name string) string {
	return strings.ToValidUTF8(strings.TrimSpace(v.Form.Get(name)), "\uFFFD")
}

func (v *pageState) addNotice(s layout.State, format string, args ...any) {
	if n := (notice{s, fmt.Sprintf(format, args...)}); !slices.Contains(v.Notices, n) {
		v.Notices = append(v.Notices, n)
	}
}

func (v *pageState) warn(texts []string) {
	for _, text := range texts {
		v.addNotice(layout.Warn, "%s", text)
	}
}

// showError displays err at the top of the current page rather than on an error page, so that the
// user's input is not lost. It does nothing if err is nil.
func (v *pageState) showError(err error) {
	if err != nil {
		e := layout.ErrorOf(err)
		v.status = e.Status
		v.addNotice(layout.Bad, "%s", artifact.WithoutClass(e.Text, artifact.ErrPolicy))
	}
}

// showSuccess shows a success message, warns about nodes and edges that lack the change, and
// clears the form.
func (v *pageState) showSuccess(c api.Confirmation, format string, args ...any) {
	v.showOutcome(layout.OK, c, format, args...)
}

// showOutcome is like showSuccess, but lets the caller choose the severity, for requests that had
// no effect or only partly succeeded.
func (v *pageState) showOutcome(s layout.State, c api.Confirmation, format string, args ...any) {
	v.Form = nil
	if len(c.Unconfirmed)+len(c.SilentEdges) > 0 && s == layout.OK {
		s = layout.Warn
	}
	v.addNotice(s, format, args...)

	for _, n := range c.Unconfirmed {
		why := "It does not respond. If it is running, it keeps its old rules until it reaches the cluster again."
		if n.Answers {
			why = "It is behind in the Raft log."
		}
		v.addNotice(layout.Warn, "Node %s does not have this change yet, although it is committed. %s", n.Name, why)
	}
	for _, e := range c.SilentEdges {
		v.addNotice(layout.Warn, "Edge %s does not have this change yet: %s", e.Name, e.SilenceAdvice())
	}
}

// firstRows returns at most maxRows rows, and adds a notice to the page if there are more.
func firstRows[T any](v *pageState, rows []T, command string) []T {
	if len(rows) > maxRows {
		v.addNotice(layout.Note, "This page shows %d of %d rows. Narrow the search, or run: modmirror %s",
			maxRows, len(rows), command)
	}
	return rows[:min(len(rows), maxRows)]
}

// matches reports whether the texts contain the search term in the form field "q", ignoring case.
func (v *pageState) matches(texts ...string) bool {
	return catalog.Mentions(strings.Join(texts, " "), v.field("q"))
}

// actor returns the user's name as it appears in the audit log, or "" if the user is not signed in.
func (v *pageState) actor() string {
	if reader, err := v.config.Access.Reader(v.r); err == nil {
		return reader.Name
	}
	return ""
}
