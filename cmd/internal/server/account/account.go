// Package account has the pages with which a person signs in, approves "modmirror login", and
// manages personal tokens.
//
//	/signin, /signin/callback  sign-in with an OIDC provider, or with a pasted token
//	/signout                   a form that ends the session
//	/device, /v1/device…       the approval of a login; see logins.go
//	/account                   rights, tokens and sessions
//	/v1/setup                  the settings that the go command needs
//	/v1/program/…              modmirror itself; see programs.go
//
// Each step may reach another node. The router turns the session cookie into the credential of a
// request, and refuses forms of other sites. No GET changes a token or approves a login, except the
// provider's callback, which is bound to the browser that began the sign-in.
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

const maxForm = 32 << 10 // bytes of a form or of JSON

// Config configures Pages. All fields must be set.
type Config struct {
	Site      *layout.Site
	Access    *auth.Access
	People    *tokens.Tokens
	Programs  Programs
	Providers func() []*oidc.Provider // returns the current providers; a reload can change them

	Proxies fairshare.Proxies         // trusted load balancers; may be empty
	Setup   func(*http.Request) Setup // returns the settings for the sender of the request

	// Ask sends a message to [Pages.AnswerPeer] of all other nodes, and returns the first answer
	// that is not null.
	Ask func(ctx context.Context, m PeerMessage) (json.RawMessage, error)
}

// Pages serves the routes of this package. It starts no goroutine.
type Pages struct {
	config    Config
	logins    *deviceLogins
	finished  finishedStates
	failures  *lru.Cache[string, failure]
	sealKey   []byte        // random for each boot
	callbacks *layout.Slots // limits the calls to the provider, which any client can cause
	downloads *layout.Slots // limits the downloads of programs, which need no login
	routes    map[string]func(http.ResponseWriter, *http.Request) error
}

// New returns Pages.
func New(c Config) *Pages {
	p := &Pages{config: c, sealKey: []byte(rand.Text()), callbacks: c.Site.NewSlots(128, 32, "sign-ins")}
	p.failures = lru.New[string, failure](maxFailures)
	p.downloads = c.Site.NewSlots(128, 32, "downloads of the program")
	p.logins = newDeviceLogins(loginsConfig{Issue: p.issueForDevice,
		Ask: func(ctx context.Context, m deviceMessage) (json.RawMessage, error) {
			return c.Ask(ctx, PeerMessage{Device: &m})
		}})

	p.routes = map[string]func(http.ResponseWriter, *http.Request) error{
		"GET /signin":          p.showSignIn,
		"POST /signin":         p.signInWithToken,
		"GET /signin/callback": p.finishSignIn,
		"POST /signout":        p.signOut,
		"GET /account":         p.showAccount,
		"POST /account":        p.changeAccount,
		"GET /device":          p.showDevice,
		"POST /device":         p.decideDevice,
		"POST /v1/device":      p.startDevice,
		"POST /v1/device/poll": p.pollDevice,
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
			"A balancer must send X-Forwarded-Proto: https, and be listed in --trusted-proxies.")
	}
	return serve(w, r)
}

// PeerMessage is the body of POST /v1/signin on the internal port. One of its fields is set.
type PeerMessage struct {
	Device *deviceMessage `json:"device,omitempty"`
	State  string         `json:"state,omitempty"`  // asks whether the node has finished this sign-in
	Seal   *Seal          `json:"seal,omitempty"`   // asks whether the node has made this seal
	Failed string         `json:"failed,omitempty"` // asks why this callback failed at the node
}

// AnswerPeer answers another node. The answer is nil if this node knows nothing of the subject.
func (p *Pages) AnswerPeer(ctx context.Context, m PeerMessage) any {
	if m.Device != nil {
		return p.logins.Answer(ctx, *m.Device)
	}
	if first, ok := p.failures.Get(m.Failed); ok {
		return first
	}
	if m.Seal != nil && p.hasSealed(*m.Seal) {
		return true
	}
	if m.State != "" && p.finished.has(m.State) {
		return true
	}
	return nil
}
