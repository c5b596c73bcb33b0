package account

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"sync"
	"time"

	"modmirror/mirror/auth/oidc"
)

// attempt is a sign-in at a provider that has begun. Only the browser holds it, in a cookie, so
// any node can finish it. A person who edits the cookie can spoil only that sign-in, because the
// seal protects its time.
type attempt struct {
	oidc.Attempt
	Issuer string
	Next   string // the page after the sign-in
	Began  time.Time
	MAC    []byte // the MAC of the attempt's [Seal]
}

// Seal proves when a sign-in began. Only the node that began it has the key.
type Seal struct {
	Nonce string `json:"nonce"` // the ID token has it too, so a seal fits only one code
	Began int64  `json:"began"` // nanoseconds since 1970
	MAC   []byte `json:"mac"`
}

func (a attempt) seal() Seal { return Seal{a.Nonce, a.Began.UnixNano(), a.MAC} }

func (p *Pages) macOf(s Seal) []byte {
	mac := hmac.New(sha256.New, p.sealKey)
	fmt.Fprintf(mac, "%d %s", s.Began, s.Nonce)
	return mac.Sum(nil)
}

func (p *Pages) hasSealed(s Seal) bool { return hmac.Equal(s.MAC, p.macOf(s)) }

// beginningOf returns when an attempt began. If no node confirms that, as after a restart, it returns
// a time before all revocations. The sign-in then fails only if the person was revoked recently.
func (p *Pages) beginningOf(ctx context.Context, a attempt) time.Time {
	if p.hasSealed(a.seal()) || p.peerConfirms(ctx, PeerMessage{Seal: new(a.seal())}) {
		return a.Began
	}
	return time.Unix(1, 0)
}

const (
	attemptCookie = "modmirror-signin-" // the state is appended, so that several tabs can sign in at a time
	attemptTime   = 15 * time.Minute
	maxAttempts   = 4       // the most cookies in one browser, because balancers limit the size of headers
	maxNext       = 1 << 10 // bytes of attempt.Next
)

func (a attempt) save(w http.ResponseWriter, r *http.Request) {
	older := cookieNames(r, attemptCookie) // browsers send the oldest first
	for _, name := range older[:max(len(older)-maxAttempts+1, 0)] {
		setCookie(w, r, name, "", 0)
	}

	b, _ := json.Marshal(a) // these fields cannot fail
	setCookie(w, r, attemptCookie+a.State, base64.RawURLEncoding.EncodeToString(b), attemptTime)
}

// takeAttempt returns the browser's attempt for the state in the URL, and deletes its cookie.
func takeAttempt(w http.ResponseWriter, r *http.Request) (a attempt, ok bool) {
	name := attemptCookie + r.URL.Query().Get("state")
	b, err := base64.RawURLEncoding.DecodeString(cookieValue(r, name))
	if err != nil || json.Unmarshal(b, &a) != nil {
		return attempt{}, false
	}

	setCookie(w, r, name, "", 0)
	age := time.Since(a.Began)
	return a, -time.Minute < age && age < attemptTime // the clocks of nodes differ
}

// finishedStates has the states of the recent sign-ins that this node finished. Only sign-ins that
// the provider confirmed are added.
type finishedStates struct {
	mu sync.Mutex
	at map[string]time.Time // guarded by mu
}

// add reports whether the state is new.
func (f *finishedStates) add(state string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.at == nil {
		f.at = map[string]time.Time{}
	}
	maps.DeleteFunc(f.at, func(_ string, at time.Time) bool { return time.Since(at) > 2*attemptTime })

	_, known := f.at[state]
	f.at[state] = time.Now()
	return !known
}

func (f *finishedStates) has(state string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, known := f.at[state]
	return known
}

// isReplay reports whether a node has finished this attempt before. The provider should refuse a
// used code itself, so a node that does not answer does not stop the sign-in.
func (p *Pages) isReplay(ctx context.Context, a attempt) bool {
	return !p.finished.add(a.State) || p.peerConfirms(ctx, PeerMessage{State: a.State})
}

func (p *Pages) peerConfirms(ctx context.Context, m PeerMessage) bool {
	return p.askBriefly(ctx, m) != nil
}

// askBriefly returns the answer of another node, or nil. A person waits, so it gives up soon.
func (p *Pages) askBriefly(ctx context.Context, m PeerMessage) json.RawMessage {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	answer, _ := p.config.Ask(ctx, m)
	return answer
}
