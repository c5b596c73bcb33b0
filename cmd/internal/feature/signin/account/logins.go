package account

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/fairshare"
)

// loginLifetime is how long a login waits for its approval.
const loginLifetime = 10 * time.Minute

// deviceRequest holds the details of a login that are shown on the approval page.
type deviceRequest struct {
	api.DeviceStart
	From netip.Addr `json:"from"`
	At   time.Time  `json:"at"`
	// Proof is a one-time secret that the browser must pass to the waiting command. It is set only
	// when a login is approved through its link.
	Proof string `json:"proof,omitempty"`
}

// IsRemote reports whether the login is being approved by typing its short code, in a browser whose
// IP address differs from the one that started the login. In that case an attacker may have sent
// the code to the user. Such a login needs a typed confirmation, and never gets the admin role.
func (q deviceRequest) IsRemote(key deviceKey, browser netip.Addr) bool {
	return key.Link == "" && q.From != browser
}

// deviceKey identifies the login that a user is approving or denying. Either UserCode or Link is
// set.
type deviceKey struct {
	UserCode string `json:"userCode,omitempty"` // exactly as the user typed it
	Link     string `json:"link,omitempty"`

	// Session and Decision say who has pressed which button, so that a repeat can be recognized.
	Session  string `json:"session,omitempty"`
	Decision string `json:"decision,omitempty"`
}

// Errors returned by [deviceLogins].
var (
	errUnknownCode = errors.New("this code is wrong, has expired, or was already used")
	errTooMany     = errors.New("too many attempts; wait a minute")
)

// loginsConfig configures [deviceLogins].
type loginsConfig struct {
	// Issue makes a personal token with the rights of the approver.
	Issue func(ctx context.Context, approver *auth.Reader, s api.DeviceStart) (*api.DeviceToken, error)
	// Ask sends a message to [deviceLogins.Answer] on all other nodes, and returns the first answer
	// that is not null. If there is no such answer and some node failed to respond, it returns an
	// error.
	Ask func(ctx context.Context, m deviceMessage) (json.RawMessage, error)
}

// deviceLogins manages pending "modmirror login" requests. It starts no goroutines. The flow
// follows RFC 8628, but the mirror implements it itself, so it works with any identity provider.
//
//	POST /v1/device       {"label":"laptop","port":54321}
//	    {"deviceCode":"…","userCode":"BCDF-GHJK","url":"…/device","urlComplete":"…/device?link=…"}
//	POST /v1/device/poll  {"deviceCode":"…","proof":"…"}
//	    {"state":"approved","token":"mmt_…"}
//
// A signed-in user approves a login in one of two ways:
//
//   - By typing the user code. This does not prove which machine is logging in (RFC 8628, section
//     5.4); see [deviceRequest.IsRemote].
//   - By opening the link. The browser then passes a one-time secret, the proof, to a port on its
//     own machine, and the command must present it when polling. An attacker who sends the link to
//     a victim therefore gains nothing.
//
// A login exists only in the memory of the node that started it, so anonymous callers cannot write
// to the Raft log. Other nodes forward requests to that node. The token is created when the command
// polls after approval, and is delivered only once.
type deviceLogins struct {
	config     loginsConfig
	table      loginTable
	wrongCodes *fairshare.Attempts // rate-limits wrong user codes, per user
	wrongPolls *fairshare.Attempts // rate-limits polls for unknown logins, per address
}

func newDeviceLogins(c loginsConfig) *deviceLogins {
	return &deviceLogins{
		config: c,
		// After 10 wrong codes, a person gets one try a minute on each node.
		wrongCodes: fairshare.NewAttempts(10, time.Minute),
		wrongPolls: fairshare.NewAttempts(100, 100*time.Millisecond),
	}
}

// Start begins a login. The page argument is the URL at which the person approves it, and client
// identifies the caller's network for rate limiting.
func (l *deviceLogins) Start(s api.DeviceStart, from netip.Addr, client, page string) (api.DeviceStarted, error) {
	e := newPendingLogin(deviceRequest{DeviceStart: s, From: from, At: time.Now()}, client)
	if !l.table.add(e) {
		return api.DeviceStarted{}, errTooMany
	}

	started := api.DeviceStarted{
		DeviceCode: e.deviceCode,
		UserCode:   e.userCode[:4] + "-" + e.userCode[4:],
		URL:        page,
		Interval:   2,
		ExpiresIn:  int(loginLifetime / time.Second),
	}
	if s.Port != 0 {
		started.URLComplete = page + "?link=" + e.link
	}
	return started, nil
}

// Look returns the details of a pending login without approving or denying it.
func (l *deviceLogins) Look(ctx context.Context, r *auth.Reader, key deviceKey) (deviceRequest, error) {
	return l.decide(ctx, r, deviceMessage{Key: key})
}

// Decide approves or denies a login. If it is approved, its token gets the rights of r.
func (l *deviceLogins) Decide(ctx context.Context, r *auth.Reader, key deviceKey, approve bool) (deviceRequest, error) {
	if approve {
		return l.decide(ctx, r, deviceMessage{Key: key, Approver: r})
	}
	return l.decide(ctx, r, deviceMessage{Key: key, Deny: true})
}

// decide sends m to the node that holds the login. It applies the rate limit before looking up the
// code, so that even a correct guess is rejected once the limit is reached.
func (l *deviceLogins) decide(ctx context.Context, r *auth.Reader, m deviceMessage) (deviceRequest, error) {
	if _, ok := l.wrongCodes.Take(r.Name, time.Now()); !ok {
		return deviceRequest{}, errTooMany
	}

	a := l.Answer(ctx, m)
	if a == nil {
		var err error
		if a, err = l.askOthers(ctx, m); err != nil {
			return deviceRequest{}, fmt.Errorf("%w, or belongs to a node that does not respond", errUnknownCode)
		}
	}
	if a == nil || a.Request == nil {
		return deviceRequest{}, errUnknownCode
	}

	l.wrongCodes.Refund(r.Name)
	return *a.Request, nil
}

// Poll returns the state of a login, and the token if it is approved.
func (l *deviceLogins) Poll(ctx context.Context, p api.DevicePoll, client string) (api.DevicePolled, error) {
	m := deviceMessage{Poll: &p}
	a := l.Answer(ctx, m)
	if a == nil {
		if _, ok := l.wrongPolls.Take(client, time.Now()); !ok {
			return api.DevicePolled{}, errTooMany
		}

		var err error
		if a, err = l.askOthers(ctx, m); err != nil {
			return api.DevicePolled{}, fmt.Errorf("a node that may have this login does not respond; if that persists, log in again: %w",
				artifact.ErrUnavailable)
		}
		if a == nil {
			return api.DevicePolled{State: api.LoginExpired}, nil
		}
		l.wrongPolls.Refund(client)
	}

	return a.Polled, a.err()
}

func (l *deviceLogins) askOthers(ctx context.Context, m deviceMessage) (a *deviceAnswer, err error) {
	b, err := l.config.Ask(ctx, m)
	if err != nil || b == nil {
		return nil, err
	}
	err = json.Unmarshal(b, &a)
	return a, err
}
