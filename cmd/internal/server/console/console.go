// Package console implements the admin web interface. It also serves the page that explains why a
// version is refused, where developers can request a waiver.
//
// The pages never modify state directly. Each form calls the operator API (package api) with the
// user's credentials, so it gets the same checks and audit log entry as the equivalent CLI command.
// GET requests call only GET routes. The router enforces the admin role and rejects cross-site form
// submissions.
package console

import (
	"cmp"
	"embed"
	"fmt"
	"html/template"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/guard"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
)

//go:embed assets
var files embed.FS

var templates = layout.NewTemplates(files, template.FuncMap{
	"join":   func(list []string) string { return strings.Join(list, ", ") },
	"minute": func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") },
	"list":   func(items ...string) []string { return items },
})

// Config configures a [Console]. All fields are required.
type Config struct {
	Site      *layout.Site
	Stored    *stored.Modules
	Guard     *guard.Guard
	Access    *auth.Access
	Replica   *replicate.Node
	Freshness *cluster.Freshness

	// Call invokes an operator API route, such as "GET /v1/tokens?kind=all", on behalf of the user
	// who sent r. It must check that the user is authorized. It marshals body to JSON, and
	// unmarshals the response into answer.
	Call func(r *http.Request, route string, body, answer any) error
}

// Console serves the pages. It has no state.
type Console struct{ config Config }

// New returns a Console.
func New(c Config) *Console { return &Console{c} }

const (
	maxForm = 4 * artifact.MaxPolicyText // in bytes; URL encoding can triple the size of a policy
	maxRows = 500                        // maximum number of table rows shown on a page
)

// visit holds the state of one page request. It is also the data passed to the page's template.
type visit struct {
	layout.Frame
	Tab     string   // the name of the current tab
	Open    int      // number of waiver requests awaiting a decision
	Notices []notice // the messages at the top of the page
	// Form holds the query parameters or submitted fields. It is kept after an error, so that the
	// user can correct the form.
	Form   url.Values
	Secret string // the secret of a new token
	Data   any    // page-specific data; nil if loading it failed

	config   Config
	r        *http.Request
	status   int
	template string
}

type notice struct {
	State layout.State
	Text  string
}

// tab is one of the pages under /admin/.
type tab struct {
	Name, Title string
	show        func(*visit) error
	forms       map[string]func(*visit) error // POST handlers, keyed by the last URL path element
}

var tabs = []tab{
	{"waivers", "Waivers", showWaivers, map[string]func(*visit) error{"approve": approve, "decline": decline}},
	{"policy", "Policy", showPolicy, map[string]func(*visit) error{"test": testPolicy, "apply": applyPolicy}},
	{"tokens", "Tokens", showTokens, map[string]func(*visit) error{"add": addToken, "rotate": rotate, "revoke": revoke}},
	{"removals", "Removals", showRemovals, map[string]func(*visit) error{"change": changeRemoval}},
	{"ledger", "Ledger", showLedger, nil},
	{"affected", "Affected", showAffected, nil},
	{"audit", "Audit", showAudit, nil},
}

// Tabs returns the admin pages, for use in templates.
func (*visit) Tabs() []tab { return tabs }

func (c *Console) newVisit(w http.ResponseWriter, r *http.Request, title string) (v *visit, err error) {
	v = &visit{Frame: c.config.Site.Frame(r, title), Form: r.URL.Query(), config: c.config, r: r, status: http.StatusOK}
	if r.Method == http.MethodPost {
		v.Form, err = layout.ReadForm(w, r, maxForm)
	}
	return v, err
}

// Admin returns the handler of /admin/.
func (c *Console) Admin() http.Handler { return c.config.Site.Handler(c.serveAdmin) }

func (c *Console) serveAdmin(w http.ResponseWriter, r *http.Request) error {
	name, action, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, "/admin"), "/"), "/")
	for _, t := range tabs {
		submit := t.forms[action]
		needsForm := action != "" || r.Method == http.MethodPost
		if t.Name != cmp.Or(name, "waivers") || needsForm && submit == nil {
			continue
		}

		v, err := c.newVisit(w, r, t.Title+": modmirror admin")
		if err != nil {
			return err
		}
		v.Tab = t.Name

		if r.Method == http.MethodPost {
			v.fail(submit(v))
		}
		// Show the tab, unless the form's handler chose another page, such as a confirmation.
		if v.template == "" {
			v.template = t.Name
			v.fail(t.show(v))
		}

		v.Open = len(v.waivers(func(w api.Waiver) bool { return w.State == api.WaiverOpen }))
		return v.render(w)
	}
	return layout.NotFound("the administration has no such page")
}

func (v *visit) render(w http.ResponseWriter) error {
	if err := cmp.Or(v.config.Freshness.Err(), v.config.Replica.Leaderless()); err != nil {
		v.say(layout.Warn, "This node may show outdated data, and cannot make changes now: %s",
			layout.ErrorOf(err).Text)
	}
	return templates.Render(w, v.r, v.status, v.template, v)
}

func (v *visit) call(route string, body, answer any) error {
	return v.config.Call(v.r, route, body, answer)
}

func (v *visit) field(name string) string { return strings.TrimSpace(v.Form.Get(name)) }

func (v *visit) say(s layout.State, format string, args ...any) {
	if n := (notice{s, fmt.Sprintf(format, args...)}); !slices.Contains(v.Notices, n) {
		v.Notices = append(v.Notices, n)
	}
}

func (v *visit) warn(texts []string) {
	for _, text := range texts {
		v.say(layout.Warn, "%s", text)
	}
}

// fail displays err at the top of the current page rather than on an error page, so that the user's
// input is not lost. It does nothing if err is nil.
func (v *visit) fail(err error) {
	if err != nil {
		e := layout.ErrorOf(err)
		v.status = e.Status
		v.say(layout.Bad, "%s", e.Text)
	}
}

// done shows a success message, warns about nodes that have not applied the change, and clears the
// form.
func (v *visit) done(c api.Confirmation, format string, args ...any) {
	v.report(layout.OK, c, format, args...)
}

// report is like done, but lets the caller choose the severity, for requests that had no effect or
// only partly succeeded.
func (v *visit) report(s layout.State, c api.Confirmation, format string, args ...any) {
	v.Form = nil
	v.say(s, format, args...)

	for _, n := range c.Unconfirmed {
		why := "It does not answer. If it runs, it keeps its old rules until it reaches the cluster again."
		if n.Answers {
			why = "It is behind in the log."
		}
		v.say(layout.Warn, "Node %s does not have this change yet. %s", n.Name, why)
	}
}

// question is the data of the template "confirm".
type question struct{ Title, Effect, Button string }

// confirmed reports whether the user has confirmed the action. If not, it switches to a
// confirmation page that displays the given question.
func (v *visit) confirmed(q question) bool {
	if v.Form.Has("confirmed") {
		return true
	}
	v.template, v.Data = "confirm", q
	return false
}

// firstRows returns at most maxRows rows, and adds a notice to the page if there are more.
func firstRows[T any](v *visit, rows []T, command string) []T {
	if len(rows) > maxRows {
		v.say(layout.Note, "This page shows %d of %d rows. Narrow the search, or run: modmirror %s",
			maxRows, len(rows), command)
	}
	return rows[:min(len(rows), maxRows)]
}

// matches reports whether the texts contain the search term in the form field "q", ignoring case.
func (v *visit) matches(texts ...string) bool {
	return strings.Contains(strings.ToLower(strings.Join(texts, " ")), strings.ToLower(v.field("q")))
}

// query encodes the named form fields as a URL query string.
func (v *visit) query(names ...string) string {
	q := url.Values{}
	for _, name := range names {
		q.Set(name, v.field(name))
	}
	return "?" + q.Encode()
}

// actor returns the user's name as it appears in the audit log, or "" if the user is not signed in.
func (v *visit) actor() string {
	if reader, err := v.config.Access.Reader(v.r); err == nil {
		return reader.Name
	}
	return ""
}
