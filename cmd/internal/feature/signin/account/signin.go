package account

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/oidc"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/tokens"
)

// signInPage holds the data for the "signin" template.
type signInPage struct {
	layout.Frame
	Providers []providerLink
	Next      string
	Problem   string
	SignedOut bool
	Dropped   bool // true if a form has arrived without a session
	Outage    bool // true if signing in is temporarily unavailable
	Pasted    bool // true if the user tried to sign in by pasting a token
}

type providerLink struct{ Issuer, Host string }

// redirectTarget returns the page to open after a sign-in.
func redirectTarget(next string) string {
	if next == "" || len(next) > maxNext || strings.HasPrefix(next, "/sign") {
		return "/account"
	}
	return layout.LocalPath(next)
}

// sendSignIn renders the sign-in page. If err is not nil, the page displays its message.
func (p *Pages) sendSignIn(w http.ResponseWriter, r *http.Request, page signInPage, err error) error {
	page.Frame = p.config.Site.Frame(r, "Sign in")
	for _, provider := range p.config.Providers() {
		u, _ := url.Parse(provider.URL()) // cannot fail: the URL was validated with the configuration
		page.Providers = append(page.Providers, providerLink{provider.URL(), u.Host})
	}

	status := http.StatusOK
	if err != nil {
		status, page.Problem = explain(err)
	}
	page.Outage = status == http.StatusServiceUnavailable
	return templates.Render(w, r, status, "signin", page)
}

// explain converts an error to an HTTP status and a message to display above a form.
func explain(err error) (status int, text string) {
	e := layout.ErrorOf(err)
	if e.Status == http.StatusUnauthorized {
		// Use 403, because a 401 would redirect to an empty sign-in form and lose the message.
		return http.StatusForbidden, artifact.WithoutClass(e.Text, artifact.ErrLogin)
	}
	return e.Status, artifact.WithoutClass(e.Text, artifact.ErrPolicy)
}

func (p *Pages) provider(issuer string) *oidc.Provider {
	all := p.config.Providers()
	if i := slices.IndexFunc(all, func(c *oidc.Provider) bool { return c.URL() == issuer }); i >= 0 {
		return all[i]
	}
	return nil
}

// showSignIn shows the sign-in options, or redirects to a provider. The page offers each provider
// as a link rather than a form, because the Content Security Policy restricts all redirects that
// follow a form submission, including the provider's.
func (p *Pages) showSignIn(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	page := signInPage{Next: redirectTarget(q.Get("next")), SignedOut: q.Has("out"), Dropped: q.Has(droppedParam)}
	provider := p.provider(q.Get("with"))
	if provider == nil {
		reader, err := p.config.Access.Reader(r)
		switch {
		case page.Dropped:
			// Show the notice even if another tab has signed in meanwhile.
		case err == nil && (reader.Session || q.Has("basic")):
			layout.Redirect(w, r, page.Next)
			return nil
		case q.Has("basic"):
			// Return the 401 so that the browser prompts for a token. Basic authentication needs no
			// session, so the health page stays usable without a quorum.
			return err
		}
		return p.sendSignIn(w, r, page, nil)
	}

	callback := layout.AddressOf(r).String() + "/signin/callback"
	a := attempt{Attempt: oidc.NewAttempt(callback), Issuer: provider.URL(), Next: page.Next}
	a.Began = p.config.People.Now()
	a.MAC = p.macOf(a.seal())
	to, err := provider.Begin(r.Context(), a.Attempt)
	if err != nil {
		return p.sendSignIn(w, r, page, err)
	}

	a.save(w, r)
	w.Header().Set("Location", to)
	w.WriteHeader(http.StatusSeeOther)
	return nil
}

var errNoAttempt = layout.BadRequest("this sign-in has expired, was already used, or began in another browser; " +
	"allow cookies, and sign in again")

// finishSignIn handles the browser's return from the provider.
func (p *Pages) finishSignIn(w http.ResponseWriter, r *http.Request) error {
	a, ok := p.takeAttempt(w, r)
	page := signInPage{Next: redirectTarget(a.Next)}
	provider := p.provider(a.Issuer)
	if !ok || provider == nil {
		return p.sendSignIn(w, r, page, errNoAttempt)
	}

	release, err := p.callbacks.Take(r)
	if err != nil {
		return p.sendSignIn(w, r, page, err)
	}
	defer release()

	secret, expires, err := p.redeem(r, provider, a)
	if err != nil {
		return p.sendSignIn(w, r, page, p.originalError(r.Context(), a, err))
	}

	setSession(w, r, secret, expires.Sub(p.config.People.Now()))
	markFresh(w, r, page.Next)
	layout.Redirect(w, r, page.Next)
	return nil
}

// redeem exchanges the callback's authorization code for a session.
func (p *Pages) redeem(r *http.Request, provider *oidc.Provider,
	a attempt) (secret string, expires time.Time, _ error) {
	ctx := r.Context()
	person, err := provider.Finish(ctx, a.Attempt, r.URL.Query())
	if person.Person != "" && p.isReplay(ctx, a) {
		return "", expires, errNoAttempt
	}
	if err != nil {
		// Finish returns a name together with an error if the person authenticated, but has no
		// rights on this mirror.
		if person.Person != "" {
			// Revoke their tokens. If this fails for lack of a quorum, the tokens stay valid until
			// they expire.
			_ = p.config.People.Deny(ctx, person.Person)
		}
		return "", expires, err
	}

	if err := p.endSessions(r); err != nil {
		return "", expires, err
	}

	identity := tokens.Identity{
		Name:    person.Person,
		Read:    person.Read,
		Publish: person.Publish,
		Admin:   person.Admin,
		Claims:  person.Claims,
		Began:   p.startTimeOf(ctx, a),
	}
	secret, token, err := p.config.People.SignIn(ctx, identity, p.browserLabel(r))
	return secret, token.Expires, err
}

func (p *Pages) signInWithToken(w http.ResponseWriter, r *http.Request) error {
	form, err := layout.ReadForm(w, r, maxForm)
	if err != nil {
		return err
	}
	page := signInPage{Next: redirectTarget(form.Get("next")), Pasted: true}
	pasted := strings.TrimSpace(form.Get("token"))
	if pasted == "" {
		return p.sendSignIn(w, r, page, layout.BadRequest("paste a token"))
	}

	reader, err := p.config.Access.Verify(r.Context(), pasted)
	if err != nil {
		return p.sendSignIn(w, r, page, err)
	}
	if err := p.endSessions(r); err != nil {
		return p.sendSignIn(w, r, page, err)
	}

	secret, token, err := p.config.People.Session(r.Context(), reader, p.browserLabel(r))
	if err != nil {
		return p.sendSignIn(w, r, page, err)
	}

	setSession(w, r, secret, token.Expires.Sub(p.config.People.Now()))
	layout.Redirect(w, r, page.Next)
	return nil
}

// endSessions revokes the sessions in the browser's cookies. A sign-in calls it before it replaces
// them, so a sign-out leaves none.
func (p *Pages) endSessions(r *http.Request) error {
	current := SessionSecret(r)
	if err := p.config.People.EndSession(r.Context(), current); err != nil {
		return err
	}

	backups := cookieNames(r, backupPrefix)
	for _, name := range backups[:min(len(backups), maxBackups)] {
		if secret := cookieValue(r, name); secret != current {
			if err := p.config.People.EndSession(r.Context(), secret); err != nil {
				return err
			}
		}
	}
	return nil
}

// signOut revokes the session. It deletes the cookies even if the revocation fails.
func (p *Pages) signOut(w http.ResponseWriter, r *http.Request) error {
	deleteCookie(w, r, sessionCookie)
	deleteBackups(w, r)
	if err := p.endSessions(r); err != nil {
		return layout.Errorf(http.StatusServiceUnavailable, "This browser is signed out, but the mirror cannot revoke "+
			"the session now. It ends when it expires, or when you revoke it on your account page.")
	}

	layout.Redirect(w, r, "/signin?out")
	return nil
}

// browserLabel returns a label by which users can recognize their session, such as "Firefox at
// 192.0.2.7".
func (p *Pages) browserLabel(r *http.Request) string {
	return browserName(r.UserAgent()) + " at " + p.config.Proxies.Addr(r).String()
}

// browserName returns the name of the browser with the given User-Agent header. The order of the
// cases matters: Edge also claims to be Chrome, and Chrome claims to be Safari.
func browserName(userAgent string) string {
	switch {
	case strings.Contains(userAgent, "Edg/"):
		return "Edge"
	case strings.Contains(userAgent, "Firefox/"):
		return "Firefox"
	case strings.Contains(userAgent, "Chrome/"):
		return "Chrome"
	case strings.Contains(userAgent, "Safari/"):
		return "Safari"
	}
	return "Browser"
}
