package account

import (
	"crypto/rand"
	"crypto/subtle"
	"slices"
	"strings"
	"sync"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/auth"
)

const (
	maxLogins = 2048 // maximum number of logins that one node tracks
	// maxPerClient limits the pending logins per address. It allows for a whole office sharing one
	// address.
	maxPerClient = 32
)

// codeLetters is the alphabet of user codes. It omits vowels so that codes do not spell words (RFC
// 8628, section 6.1). A code has 34 bits of entropy.
const codeLetters = "BCDFGHJKLMNPQRSTVWXZ"

// pendingLogin is an unexpired login that was started on this node.
type pendingLogin struct {
	deviceRequest
	client                     string
	deviceCode, userCode, link string

	// The fields below are guarded by loginTable.mu. They do not change while the token is being
	// issued.
	state    api.DeviceState
	approver *auth.Reader
	// decidedWith is the key of the last approval or denial.
	decidedWith deviceKey
	// proof, if not empty, is a secret that the polling client must present to receive the token.
	proof string
	// delivering is true while a poll request is issuing the token, so that a concurrent poll
	// cannot issue a second one.
	delivering bool
}

func newPendingLogin(q deviceRequest, client string) *pendingLogin {
	e := &pendingLogin{deviceRequest: q, client: client, deviceCode: rand.Text(), link: rand.Text(), state: api.LoginPending}
	for len(e.userCode) < 8 {
		if c := rand.Text()[:1]; strings.Contains(codeLetters, c) {
			e.userCode += c
		}
	}
	return e
}

// loginTable stores the logins that were started on this node.
type loginTable struct {
	mu      sync.Mutex
	entries []*pendingLogin // guarded by mu; oldest first
}

// add adds a login, or returns false if its client has too many pending ones. If the table is full,
// it evicts the oldest login of the client with the most entries. A client that floods the table
// therefore evicts only its own logins.
func (t *loginTable) add(e *pendingLogin) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dropExpired()

	undecided := 0
	for _, other := range t.entries {
		if other.client == e.client && other.state == api.LoginPending {
			undecided++
		}
	}
	if undecided >= maxPerClient {
		return false
	}

	if len(t.entries) >= maxLogins {
		t.evictOne()
	}

	t.entries = append(t.entries, e)
	return true
}

// evictOne evicts the oldest login of the client with the most logins. The caller holds mu.
func (t *loginTable) evictOne() {
	counts := map[string]int{}
	busiest := ""
	for _, login := range t.entries {
		counts[login.client]++
		if counts[login.client] > counts[busiest] {
			busiest = login.client
		}
	}

	i := slices.IndexFunc(t.entries, func(login *pendingLogin) bool { return login.client == busiest })
	t.entries = slices.Delete(t.entries, i, i+1)
}

func (t *loginTable) dropExpired() {
	now := time.Now()
	t.entries = slices.DeleteFunc(t.entries, func(e *pendingLogin) bool { return now.Sub(e.At) >= loginLifetime })
}

// find returns the first login that matches, or nil. The caller holds mu.
func (t *loginTable) find(matches func(*pendingLogin) bool) *pendingLogin {
	t.dropExpired()
	if i := slices.IndexFunc(t.entries, matches); i >= 0 {
		return t.entries[i]
	}
	return nil
}

// equal compares two secrets in constant time.
func equal(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

var withoutSeparators = strings.NewReplacer("-", "", " ", "")

// decide shows, approves or denies the login identified by m.Key. It returns nil if this node has
// no such login, and an empty answer if the login has already been decided by another form.
func (t *loginTable) decide(m deviceMessage) *deviceAnswer {
	code := withoutSeparators.Replace(strings.ToUpper(strings.TrimSpace(m.Key.UserCode)))
	byLink := m.Key.Link != ""

	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.find(func(e *pendingLogin) bool {
		if byLink {
			return equal(e.link, m.Key.Link)
		}
		return equal(e.userCode, code)
	})
	if e == nil {
		return nil
	}

	// After a double click, the browser shows only the second response, which needs the proof too.
	request := e.deviceRequest
	if m.Key.Session != "" && m.Key == e.decidedWith {
		request.Proof = e.proof
		return &deviceAnswer{Request: &request}
	}

	// After an approval by link, the browser must pass a secret (e.proof) to the waiting "modmirror
	// login" command. Until the command presents that secret, the person may still fall back to
	// typing the code.
	fallsBackToCode := e.state == api.LoginApproved && e.proof != "" && !byLink
	if e.state != api.LoginPending && !fallsBackToCode {
		return &deviceAnswer{}
	}

	switch {
	case m.Deny:
		e.state = api.LoginDenied
		e.proof = ""
		e.decidedWith = m.Key
	case m.Approver != nil:
		if byLink {
			request.Proof = rand.Text()
		}
		e.state = api.LoginApproved
		e.approver = m.Approver
		e.proof = request.Proof
		e.decidedWith = m.Key
	}
	return &deviceAnswer{Request: &request}
}

// poll returns the login and the state to report to the client. If the state is Approved, the
// caller must issue the token and then call endDelivery.
func (t *loginTable) poll(p api.DevicePoll) (*pendingLogin, api.DeviceState) {
	t.mu.Lock()
	defer t.mu.Unlock()

	e := t.find(func(e *pendingLogin) bool { return equal(e.deviceCode, p.DeviceCode) })
	switch {
	case e == nil:
		return nil, api.LoginExpired
	case e.Probe && e.state == api.LoginPending:
		e.state = api.LoginExpired
		return e, api.LoginPending
	case e.state != api.LoginApproved:
		return e, e.state
	case e.delivering, e.proof != "" && !equal(e.proof, p.Proof):
		return e, api.LoginPending
	}

	e.proof = ""
	e.delivering = true
	return e, api.LoginApproved
}

// endDelivery finishes the token delivery that poll started, and moves the login to state next.
func (t *loginTable) endDelivery(e *pendingLogin, next api.DeviceState) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e.state = next
	e.delivering = false
}
