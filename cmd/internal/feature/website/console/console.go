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
	"context"
	"embed"
	"html/template"
	"net/http"
	"strings"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/guard"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
	"modmirror/mirror/web/usage"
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
	Raft      *cluster.RaftLog
	Freshness *cluster.Freshness
	Proxies   fairshare.Proxies
	Observer  *cluster.Observer
	Usage     func(*http.Request, usage.Period) usage.Figures
	// Confirm waits briefly, and names the members that lack a change which this node has applied.
	// SilentEdges does the same for edges.
	Confirm     func(context.Context) []cluster.Unconfirmed
	SilentEdges func(context.Context) []api.Edge

	// Bindings returns the operator API. It is a function because the route table contains these
	// pages.
	Bindings func() []api.Binding
}

// Console serves the pages. It has no state.
type Console struct{ config Config }

// New returns a Console.
func New(c Config) *Console { return &Console{c} }

// MaxForm is the maximum size of a form, in bytes. URL encoding can triple the size of a policy, and
// the form that applies one has it twice.
const MaxForm = 7 * artifact.MaxPolicyText

const maxRows = 500 // maximum number of table rows shown on a page

// tab is one of the pages under /admin/.
type tab struct {
	Name, Title string
	show        func(*pageState) error
	forms       map[string]func(*pageState) error // POST handlers, keyed by the last URL path element
}

var tabs = []tab{
	{"overview", "Overview", showOverview, nil},
	{"waivers", "Waivers", showWaivers, map[string]func(*pageState) error{"approve": approve, "decline": decline}},
	{"policy", "Policy", showPolicy, map[string]func(*pageState) error{"test": testPolicy, "apply": applyPolicy}},
	{"tokens", "Tokens", showTokens, map[string]func(*pageState) error{
		"add":    addToken,
		"rotate": rotate,
		"revoke": revokeOnce,
	}},
	{"removals", "Removals", showRemovals, map[string]func(*pageState) error{"change": changeRemoval}},
	{"ledger", "Downloads", showLedger, nil},
	{"affected", "Affected", showAffected, nil},
	{"requests", "Requests", showRequests, nil},
	{"audit", "Audit", showAudit, nil},
}

// HasDraft reports whether r is an admin's form with input that should outlast the end of the session.
func HasDraft(r *http.Request) bool {
	return strings.HasPrefix(r.URL.Path, "/admin/policy/") || r.URL.Path == "/admin/tokens/add"
}

// Admin returns the handler of /admin/.
func (c *Console) Admin() http.Handler { return c.config.Site.Handler(c.serveAdmin) }

func (c *Console) serveAdmin(w http.ResponseWriter, r *http.Request) error {
	name, action, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(r.URL.Path, "/admin"), "/"), "/")
	for _, t := range tabs {
		submit := t.forms[action]
		needsForm := action != "" || r.Method == http.MethodPost
		if t.Name != cmp.Or(name, "overview") || needsForm && submit == nil {
			continue
		}

		v, err := c.newPageState(w, r, t.Title+": modmirror admin")
		if err != nil {
			return err
		}
		v.Tab = t.Name

		if r.Method == http.MethodPost {
			v.showError(submit(v))
		}
		// Show the tab, unless the form's handler chose another page, such as a confirmation.
		if v.template == "" {
			v.template = t.Name
			v.showError(t.show(v))
		}

		v.Open = len(v.waivers(func(w api.Waiver) bool { return w.State == api.WaiverOpen }))
		v.Ending = v.endingWaivers()
		return v.render(w)
	}
	return layout.NotFound("there is no such admin page")
}
