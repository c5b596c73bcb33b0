// Package account implements the web pages for signing in, approving "modmirror login", and
// managing personal tokens.
//
//	/signin, /signin/callback   sign in with an OIDC provider, or with a pasted token
//	/signout                    end the session here, but not at the provider
//	/device, /v1/device…        approve a login; see logins.go
//	/account                    show the user's rights, tokens and sessions
//	/v1/setup                   get the settings that the go command needs
//	/v1/program/…               download the modmirror binary; see programs.go
//
// Successive requests may reach different nodes. The router authenticates requests by their session
// cookie, and rejects cross-site form submissions. A GET never changes a token or approves a login,
// except for the provider's callback, which is bound to the browser that began the sign-in.
//
// Sessions and tokens are in the catalog, so signing in and creating a token need a quorum.
package account

import (
	"context"
	"crypto/rand"
	"embed"
	"encoding/json"
	"net/http"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/auth"
	"modmirror/mirror/auth/oidc"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/tokens"
)

//go:embed assets
var files embed.FS

var templates = layout.NewTemplates(files, nil)

const maxForm = 32 << 10 // maximum size of a form, in bytes

// These constants limit concurrent sign-in callbacks and, separately, downloads of the binary.
const (
	maxConcurrent          = 128
	maxConcurrentPerClient = 32
)

// Config configures Pages. All fields must be set.
type Config struct {
	Site      *layout.Site
	Access    *auth.Access
	People    *tokens.Tokens
	Programs  Programs
	Providers func() []*oidc.Provider // returns the current providers; a reload can change them

	Proxies fairshare.Proxies             // trusted load balancers; may be empty
	Setup   func(*http.Request) api.Setup // returns the settings for the sender of the request

	// Ask sends a message to all other nodes, where [Pages.AnswerPeer] handles it. It returns the
	// first response that is not JSON null.
	Ask func(ctx context.Context, m PeerMessage) (json.RawMessage, error)
}

// Pages serves the routes of this package. It starts no goroutine.
type Pages struct {
	config   Config
	logins   *deviceLogins
	finished finishedStates
	failures lru.Cache[string, failure]
	sealKey  []byte // HMAC key, generated anew on each start
	// callbacks limits concurrent calls to the identity provider, because any client can trigger
	// them.
	callbacks *layout.Slots
	// downloads limits concurrent downloads of the modmirror binary, which require no login.
	downloads *layout.Slots
	routes    map[string]func(http.ResponseWriter, *http.Request) error
}

// New returns the account pages for the given configuration.
func New(c Config) *Pages {
	p := &Pages{
		config:    c,
		sealKey:   []byte(rand.Text()),
		callbacks: c.Site.NewSlots(maxConcurrent, maxConcurrentPerClient, "sign-ins"),
		failures:  lru.New[string, failure](maxFailures),
		downloads: c.Site.NewSlots(maxConcurrent, maxConcurrentPerClient, "downloads of the CLI"),
	}
	p.logins = newDeviceLogins(loginsConfig{
		Issue: p.issueForDevice,
		Ask: func(ctx context.Context, m deviceMessage) (json.RawMessage, error) {
			return c.Ask(ctx, PeerMessage{Device: &m})
		},
	})

	p.routes = map[string]func(http.ResponseWriter, *http.Request) error{
		"GET /signin":            p.showSignIn,
		"POST /signin":           p.signInWithToken,
		"GET /signin/callback":   p.finishSignIn,
		"POST /signout":          p.signOut,
		"GET /account":           p.showAccount,
		"POST /account":          p.changeAccount,
		"GET /device":            p.showDevice,
		"POST /device":           p.decideDevice,
		api.StartLogin.Pattern(): p.startDevice,
		api.PollLogin.Pattern():  p.pollDevice,
	}
	return p
}

// ServeHTTP implements [http.Handler].
func (p *Pages) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.config.Site.Handler(p.serve).ServeHTTP(w, r)
}

func (p *Pages) serve(w http.ResponseWriter, r *http.Request) error {
	method := r.Method
	// Treat HEAD as GET, except for the callback: a link checker's HEAD request must not consume
	// the single-use authorization code.
	if method == http.MethodHead && r.URL.Path != "/signin/callback" {
		method = http.MethodGet
	}

	serve := p.routes[method+" "+r.URL.Path]
	switch {
	case serve == nil:
		return layout.NotFound("there is no page here")
	case !api.IsConfidential(r, p.config.Proxies) || !keepsCookies(r):
		return layout.Errorf(http.StatusForbidden, "Sign-in works over https only, or over http on this machine. "+
			"A load balancer must send X-Forwarded-Proto: https, and be listed in --trusted-proxies.")
	}
	return serve(w, r)
}

// PeerMessage is the body of POST /v1/signin on the internal port. One of its fields is set.
type PeerMessage struct {
	Device *deviceMessage `json:"device,omitempty"`
	// State asks whether the node has already completed the sign-in with this OAuth state.
	State string `json:"state,omitempty"`
	// Seal asks the node to verify the MAC on a sign-in's start time with its own key.
	Seal *Seal `json:"seal,omitempty"`
	// Failed asks for the error that the node saved under this key when a sign-in callback failed.
	Failed string `json:"failed,omitempty"`
}

// AnswerPeer handles a message from another node. It returns nil if this node has no record of the
// sign-in or login in question.
func (p *Pages) AnswerPeer(ctx context.Context, m PeerMessage) (json.RawMessage, error) {
	if m.Device != nil {
		return json.Marshal(p.logins.Answer(ctx, *m.Device))
	}
	if first, ok := p.failures.Get(m.Failed); ok {
		return json.Marshal(first)
	}
	if m.Seal != nil && p.hasSealed(*m.Seal) {
		return json.Marshal(true)
	}
	if m.State != "" && p.finished.has(m.State) {
		return json.Marshal(true)
	}
	return nil, nil
}
