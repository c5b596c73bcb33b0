package account

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/auth/oidc"
	"modmirror/mirror/auth/oidc/oidctest"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/catalog"
	"modmirror/replicate/tokens"
)

// fakeCatalog has the tokens of a site. It lacks the methods that a sign-in does not call.
type fakeCatalog struct {
	tokens.Catalog
	tokens map[string]catalog.Token
	err    error // of a commit

	revoked time.Time // sign-ins that began until then fail
}

func (c *fakeCatalog) TokenByID(_ context.Context, id string) (catalog.Token, error) {
	if t, ok := c.tokens[id]; ok {
		return t, nil
	}
	return catalog.Token{}, fs.ErrNotExist
}

func (c *fakeCatalog) TokenOf(ctx context.Context, secret string) (catalog.Token, error) {
	return c.TokenByID(ctx, catalog.HashID(sha256.Sum256([]byte(secret))))
}

func (*fakeCatalog) Now() time.Time { return time.Now().UTC() }

func (c *fakeCatalog) OwnedTokens(context.Context, string) (all []catalog.Token, _ error) {
	for _, t := range c.tokens {
		all = append(all, t)
	}
	return all, nil
}

func (*fakeCatalog) LastAudit(context.Context, catalog.AuditFilter) (catalog.Audit, error) {
	return catalog.Audit{}, nil
}

func (c *fakeCatalog) Issue(_ context.Context, cmd catalog.IssueCommand) error {
	if !cmd.Began.After(c.revoked) {
		return fmt.Errorf("revoked during this sign-in: %w", artifact.ErrPolicy)
	}
	if c.err == nil {
		c.tokens[cmd.Token.ID()] = cmd.Token
	}
	return c.err
}

func (c *fakeCatalog) RevokeOwned(context.Context, string, string, string) error {
	clear(c.tokens)
	return nil
}

// site is two nodes below a path prefix, and a browser whose requests reach them in turn.
type site struct {
	t        *testing.T
	provider *oidctest.Provider
	catalog  *fakeCatalog
	nodes    [2]*Pages
	turn     int
	cookies  map[string]string
}

func account(email string, groups ...string) oidctest.Behavior {
	return oidctest.Behavior{Claims: map[string]any{"email": email, "email_verified": true, "groups": groups}}
}

func newSite(t *testing.T) *site {
	s := &site{t: t, provider: oidctest.New(t, account("dev@example.com", "shop")),
		catalog: &fakeCatalog{tokens: map[string]catalog.Token{}}, cookies: map[string]string{}}
	issuer := oidc.Issuer{URL: s.provider.URL, Client: oidc.Client{ID: oidctest.ClientID},
		Rules: []oidc.Rule{{Claims: map[string][]string{"groups": {"shop"}}, Read: []string{"h.test/shop"}}}}
	for i := range s.nodes {
		v, err := oidc.New(oidc.Config{Issuers: []oidc.Issuer{issuer}, Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(v.Close)
		s.nodes[i] = New(Config{Site: layout.New(layout.Config{SignIn: true}), Access: auth.New(auth.Config{}),
			People: tokens.New(tokens.Config{Catalog: s.catalog, Sync: func(context.Context) error { return nil }}), Providers: v.Providers,
			Ask: func(ctx context.Context, m PeerMessage) (json.RawMessage, error) {
				if answer, _ := s.nodes[1-i].AnswerPeer(ctx, m); answer != nil {
					return json.Marshal(answer)
				}
				return nil, nil
			}})
	}
	return s
}

const root = "https://go.example.com/go"

func (s *site) get(link string) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(s.t.Context(), http.MethodGet, strings.Replace(link, "/go/", "/", 1), nil)
	r.RemoteAddr = "127.0.0.1:1" // a loopback connection counts as confidential
	r.Header.Set("X-Forwarded-Prefix", "/go")
	r.Header.Set("Accept", "text/html")
	for name, value := range s.cookies {
		r.AddCookie(&http.Cookie{Name: name, Value: value})
	}
	w := httptest.NewRecorder()
	s.turn++
	s.nodes[s.turn%2].ServeHTTP(w, r)
	for _, c := range w.Result().Cookies() {
		if !c.Secure || !c.HttpOnly || c.SameSite != http.SameSiteLaxMode || !strings.HasPrefix(c.Name, "__Host-") {
			s.t.Errorf("the cookie is not protected: %v", c)
		}
		if s.cookies[c.Name] = c.Value; c.MaxAge < 0 {
			delete(s.cookies, c.Name)
		}
	}
	return w
}

// begin begins a sign-in, and returns the URL to which the provider sends the browser.
func (s *site) begin(next string) string {
	w := s.get(root + "/signin?" + url.Values{"with": {s.provider.URL}, "next": {next}}.Encode())
	return s.provider.Authorize(w.Header().Get("Location")).String()
}

// refuses checks that a link ends in a page with a text, and makes no session.
func (s *site) refuses(link string, status int, text string) {
	s.t.Helper()
	before := len(s.catalog.tokens)
	if w := s.get(link); w.Code != status || !strings.Contains(w.Body.String(), text) || len(s.catalog.tokens) > before {
		s.t.Errorf("got %d and %d sessions, want %d with %q:\n%s", w.Code, len(s.catalog.tokens), status, text, w.Body)
	}
}

func TestSignInStaysOnThisSite(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	for next, want := range map[string]string{"/device?link=a": "/go/device?link=a", "": "/go/account", "/signin": "/go/account",
		"//x.test": "/go/", `/\x.test`: "/go/", "/\t/x.test": "/go/", "https://x.test": "/go/", "@x.test": "/go/"} {
		callback := s.begin(next)
		s.begin("/another/tab")
		if got := s.get(callback).Header().Get("Location"); got != want || s.cookies["__Host-modmirror-session"] == "" {
			t.Errorf("next=%q leads to %q, want %q and a session", next, got, want)
		}
		clear(s.cookies)
	}
	for range 3 * maxAttempts {
		s.begin("")
	}
	if len(s.cookies) > maxAttempts {
		t.Errorf("the browser has %d cookies", len(s.cookies))
	}
}

func TestCallbackWorksOnceInItsBrowser(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	callback := s.begin("")
	own := maps.Clone(s.cookies)
	clear(s.cookies)
	s.begin("") // the victim of a login CSRF has another attempt
	s.refuses(callback, http.StatusBadRequest, "another browser")
	s.cookies = maps.Clone(own)
	if w := s.get(callback); w.Code != http.StatusSeeOther {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	for range s.nodes {
		s.cookies = maps.Clone(own)
		s.refuses(callback, http.StatusBadRequest, "already used")
	}
}

func TestSignInExplains(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.get(s.begin(""))
	s.catalog.err = artifact.ErrNoQuorum
	s.refuses(s.begin(""), http.StatusServiceUnavailable, "existing ones keep working")
	s.provider.Set(account("<b>@example.com", "hr"))
	s.refuses(s.begin(""), http.StatusForbidden, "&lt;b&gt;@example.com has no access")
	if len(s.catalog.tokens) > 0 {
		t.Error("a person without a rule keeps older tokens")
	}
	s.refuses("http://go.example.com/signin", http.StatusForbidden, "https only")
	s.refuses("http://localhost:3000/signin", http.StatusOK, "Sign in with")
	callback := s.begin("")
	s.provider.Close()
	s.refuses(callback, http.StatusServiceUnavailable, "the provider is not available")
}

// editAttempt changes the cookie of the browser's only attempt.
func (s *site) editAttempt(edit func(*attempt)) {
	for name, value := range s.cookies {
		var a attempt
		if b, err := base64.RawURLEncoding.DecodeString(value); err == nil && json.Unmarshal(b, &a) == nil {
			edit(&a)
			b, _ = json.Marshal(a)
			s.cookies[name] = base64.RawURLEncoding.EncodeToString(b)
		}
	}
}

func TestHeldCodeEndsWithRevocation(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	signsIn := func(callback, when string) {
		if w := s.get(callback); w.Code != http.StatusSeeOther {
			t.Errorf("%s: %d %s", when, w.Code, w.Body)
		}
		clear(s.cookies)
	}
	callback := s.begin("")
	s.nodes[s.turn%2].sealKey = []byte("another boot")
	signsIn(callback, "after a restart of the first node")

	for skip := range 2 { // the other node finishes, and then the same one
		s.catalog.revoked = time.Now().Add(-time.Hour)
		callback = s.begin("")
		s.turn += skip
		signsIn(callback, "after an earlier revocation")

		callback = s.begin("")
		s.turn += skip
		s.editAttempt(func(a *attempt) { s.catalog.revoked, a.Began = a.Began, a.Began.Add(time.Second) })
		s.refuses(callback, http.StatusForbidden, "revoked during this sign-in")
	}
}

func TestRepeatedCallbackKeepsItsCause(t *testing.T) {
	t.Parallel()
	for _, once := range []bool{true, false} {
		s := newSite(t)
		b := account("dev@example.com", "shop")
		b.Once = once
		s.provider.Set(b)
		s.catalog.err = artifact.ErrNoQuorum

		callback := s.begin("")
		sent := maps.Clone(s.cookies)
		for range 3 { // a node, the other one, and the first again
			s.cookies = maps.Clone(sent)
			s.refuses(callback, http.StatusServiceUnavailable, "existing ones keep working")
		}
	}
}
