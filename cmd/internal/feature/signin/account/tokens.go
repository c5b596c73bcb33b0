package account

import (
	"net/http"
	"slices"
	"strconv"
	"time"

	"modmirror/mirror/auth"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/catalog"
	"modmirror/replicate/tokens"
)

const day = 24 * time.Hour

// accountPage is the data for the "account" template.
type accountPage struct {
	layout.Frame
	Reader           *auth.Reader
	URL              string // the mirror's URL
	Issuer           string // the OIDC provider's URL, if one is configured
	Tokens, Sessions []catalog.Token
	Days, MaxDays    int // the default and the longest lifetime of a new token
	Problem          string
	Revoked          bool
	Unconfirmed      bool   // a node has not applied the revocation
	Once             string // see [layout.NewOnce]
	Install          installation
}

// tokenPage is the data for the "token" template, which shows a newly created token.
type tokenPage struct {
	layout.Frame
	Token                  catalog.Token
	Secret, Sh, PowerShell string
	PlainHTTP              bool
}

func (p *Pages) showAccount(w http.ResponseWriter, r *http.Request) error {
	return p.sendAccount(w, r, nil)
}

// sendAccount renders the account page. If problem is not nil, the page displays its message.
func (p *Pages) sendAccount(w http.ResponseWriter, r *http.Request, problem error) error {
	reader, err := p.config.Access.Reader(r)
	if err != nil {
		return err
	}
	all, err := p.config.People.List(r.Context(), reader)
	if err != nil {
		return err
	}

	standard, longest := p.config.People.Lifetimes(reader)
	page := accountPage{
		Frame:   p.config.Site.Frame(r, "Your account"),
		Reader:  reader,
		URL:     layout.AddressOf(r).String(),
		Days:    days(standard),
		MaxDays: days(longest),
		Revoked: r.URL.Query().Has("revoked"),
		Once:    layout.NewOnce(r),

		Unconfirmed: r.URL.Query().Has("unconfirmed"),
	}
	page.Install = p.config.Programs.installation(page.URL)
	if providers := p.config.Providers(); len(providers) > 0 {
		page.Issuer = providers[0].URL()
	}

	for _, t := range slices.Backward(all) {
		switch {
		case t.Kind != catalog.Session:
			page.Tokens = append(page.Tokens, t)
		case !t.Expired(page.Now):
			page.Sessions = append(page.Sessions, t)
		}
	}

	status := http.StatusOK
	if problem != nil {
		status, page.Problem = explain(problem)
	}
	return templates.Render(w, r, status, "account", page)
}

// days returns d in days, rounded up.
func days(d time.Duration) int { return int((d + day - 1) / day) }

// changeAccount handles the forms that create or revoke a personal token.
func (p *Pages) changeAccount(w http.ResponseWriter, r *http.Request) error {
	reader, err := p.config.Access.Reader(r)
	if err != nil {
		return err
	}
	form, err := layout.ReadForm(w, r, maxForm)
	if err != nil {
		return err
	}

	if id := form.Get("revoke"); id != "" {
		// After a double click, the first request has already revoked the token.
		_, err := p.config.People.Revoke(r.Context(), reader, id)
		if err != nil && !p.config.People.WasRevoked(r.Context(), id) {
			return p.sendAccount(w, r, err)
		}

		next := "/account?revoked"
		if !p.config.People.AllApplied(r.Context()) {
			next = "/account?unconfirmed"
		}
		layout.Redirect(w, r, next)
		return nil
	}

	_, longest := p.config.People.Lifetimes(reader)
	lifetimeDays, err := strconv.Atoi(form.Get("days"))
	if err != nil || lifetimeDays < 1 || lifetimeDays > days(longest) {
		return p.sendAccount(w, r, layout.BadRequest("a token lasts from 1 to %d days", days(longest)))
	}

	random, err := layout.FormSecret(r, form)
	if err != nil {
		return p.sendAccount(w, r, err)
	}

	setup := p.config.Setup(r)
	secret, hash := catalog.PersonalSecretFrom(random)
	q := tokens.Request{Hash: hash, Label: form.Get("label"), Lifetime: time.Duration(lifetimeDays) * day}
	token, err := p.config.People.Issue(r.Context(), reader, q)
	if err != nil {
		return p.sendAccount(w, r, err)
	}

	a := layout.AddressOf(r)
	return templates.Render(w, r, http.StatusOK, "token", tokenPage{
		Frame:      p.config.Site.Frame(r, "Your new token"),
		Token:      token,
		Secret:     secret,
		Sh:         shSetup(setup, a, secret),
		PowerShell: powerShellSetup(setup, a, secret),
		PlainHTTP:  a.Scheme == "http",
	})
}
