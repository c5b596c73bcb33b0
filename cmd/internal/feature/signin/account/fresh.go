package account

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/web/layout"
	"modmirror/replicate/catalog"
)

// freshCookie marks a browser that has just returned from the identity provider. It grants no
// rights. It only keeps [Pages.askProviderAgain] from redirecting in a loop. Checking the session's
// age instead would require the nodes' clocks to agree.
const freshCookie = "modmirror-fresh"

// markFresh sets freshCookie if the next page is the login approval page, so that the user is not
// immediately sent back to the identity provider.
func markFresh(w http.ResponseWriter, r *http.Request, next string) {
	if strings.HasPrefix(next, "/device") {
		setCookie(w, r, freshCookie, "yes", time.Minute)
	}
}

// askProviderAgain redirects the browser to the identity provider to renew its session, so that an
// approved login gets the user's current rights. It reports whether it has written a response.
func (p *Pages) askProviderAgain(w http.ResponseWriter, r *http.Request) (answered bool, _ error) {
	if cookieValue(r, freshCookie) == "yes" {
		setCookie(w, r, freshCookie, "no", time.Minute)
		return false, nil
	}

	providers := p.config.Providers()
	reader, err := p.config.Access.Reader(r)
	if err != nil || !reader.Session || len(providers) == 0 {
		return false, err
	}

	all, err := p.config.People.List(r.Context(), reader)
	isPasted := slices.ContainsFunc(all, func(t catalog.Token) bool { return t.ID() == reader.Token && t.Parent != "" })
	if err != nil || isPasted {
		// A session that began with a pasted token is not redirected, because its user may have no
		// account at the provider.
		return false, err
	}

	layout.Redirect(w, r, "/signin?"+url.Values{"with": {providers[0].URL()}, "next": {r.URL.RequestURI()}}.Encode())
	return true, nil
}
