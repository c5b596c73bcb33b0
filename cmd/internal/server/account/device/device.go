// Package device has the pending logins of "modmirror login". The flow follows RFC 8628, but the
// mirror runs it, so it works with any provider.
//
//	POST /v1/device       {"label":"laptop","port":54321}
//	                      {"deviceCode":"…","userCode":"BCDF-GHJK","url":"…/device","urlComplete":"…/device?link=…"}
//	POST /v1/device/poll  {"deviceCode":"…","proof":"…"}
//	                      {"state":"approved","token":"mmt_…"}
//
// A signed-in person approves a login in one of two ways:
//
//   - The person types the user code. That proves nothing about the machine (RFC 8628, section 5.4);
//     see [Request.IsRemote].
//   - The person opens the link. The browser then takes a proof to the port on its own machine, and
//     the poll needs that proof. So a stranger who sends the link gets nothing.
//
// A login is in the memory of the node that started it, so anonymous callers write nothing to the
// Raft log. The other nodes ask that node. The token is made by the poll, and is delivered once.
package device

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
)

// Lifetime is how long a login waits for its approval.
const Lifetime = 10 * time.Minute

// Start is the body of POST /v1/device.
type Start struct {
	Label    string `json:"label"`           // the host name, as the caller claims it
	Lifetime int64  `json:"lifetime"`        // of the token, in seconds; 0: the default
	Port     uint16 `json:"port,omitempty"`  // on 127.0.0.1, for the proof; 0: there is no link
	Admin    bool   `json:"admin,omitempty"` // asks for the approver's admin role
}

// Started is the answer to a [Start].
type Started struct {
	DeviceCode  string `json:"deviceCode"`
	UserCode    string `json:"userCode"`
	URL         string `json:"url"`
	URLComplete string `json:"urlComplete,omitempty"`
	Interval    int    `json:"interval"`  // seconds between polls
	ExpiresIn   int    `json:"expiresIn"` // seconds
}

// Poll is the body of POST /v1/device/poll.
type Poll struct {
	DeviceCode string `json:"deviceCode"`
	Proof      string `json:"proof,omitempty"`
}

// Polled is the answer to a [Poll].
type Polled struct {
	State State `json:"state"`
	*Token
}

// State is the state of a login.
type State string

// The states of a login. After its token is delivered, a login is expired.
const (
	Pending  State = "pending"
	Approved State = "approved"
	Denied   State = "denied"
	Expired  State = "expired"
)

// Token is the personal token of an approved login.
type Token struct {
	Secret  string    `json:"token"`
	ID      string    `json:"id"`
	Name    string    `json:"name"`
	Person  string    `json:"person"`
	Read    []string  `json:"read"`
	Admin   bool      `json:"admin"`
	Expires time.Time `json:"expires"`
}

// Request is a login as the person sees it.
type Request struct {
	Start
	From  netip.Addr `json:"from"`
	At    time.Time  `json:"at"`
	Proof string     `json:"proof,omitempty"` // only in the answer to an approval by link
}

// IsRemote reports whether nothing ties the login to the browser's machine, so that a stranger may
// have sent the code. Such a login needs a typed confirmation, and never gets the admin role.
func (q Request) IsRemote(key Key, browser netip.Addr) bool {
	return key.Link == "" && q.From != browser
}

// Key names a login to a person. One of its fields is set.
type Key struct {
	UserCode string `json:"userCode,omitempty"` // as typed
	Link     string `json:"link,omitempty"`
}

// Errors of [Logins].
var (
	ErrUnknown = errors.New("this code is wrong, has expired, or was already used")
	ErrTooMany = errors.New("too many attempts; wait a minute")
)

// Config configures Logins.
type Config struct {
	// Issue makes a personal token with the rights of the approver.
	Issue func(ctx context.Context, approver *auth.Reader, s Start) (*Token, error)
	// Ask sends a message to [Logins.Answer] of all other nodes, and returns the first answer that is
	// not null. Without one, it returns an error if a node did not answer.
	Ask func(ctx context.Context, m Message) (json.RawMessage, error)
}

// Logins has the pending logins of a cluster. It starts no goroutine.
type Logins struct {
	config     Config
	table      table
	wrongCodes limiter // by reader
	wrongPolls limiter // by address
}

// New returns Logins.
func New(c Config) *Logins {
	return &Logins{config: c,
		wrongCodes: limiter{burst: 10, every: time.Minute}, wrongPolls: limiter{burst: 100, every: 100 * time.Millisecond}}
}

// Start begins a login, which the person approves at the URL page. client names the caller's
// network, for the limits.
func (l *Logins) Start(s Start, from netip.Addr, client, page string) (Started, error) {
	e := newEntry(Request{Start: s, From: from, At: time.Now()}, client)
	if !l.table.add(e) {
		return Started{}, ErrTooMany
	}
	started := Started{DeviceCode: e.deviceCode, UserCode: e.userCode[:4] + "-" + e.userCode[4:], URL: page,
		Interval: 2, ExpiresIn: int(Lifetime / time.Second)}
	if s.Port != 0 {
		started.URLComplete = page + "?link=" + e.link
	}
	return started, nil
}

// Look returns the login that a reader is about to decide on.
func (l *Logins) Look(ctx context.Context, r *auth.Reader, key Key) (Request, error) {
	return l.decide(ctx, r, Message{Key: key})
}

// Decide approves or denies a login. If it is approved, its token gets the rights of r.
func (l *Logins) Decide(ctx context.Context, r *auth.Reader, key Key, approve bool) (Request, error) {
	if approve {
		return l.decide(ctx, r, Message{Key: key, Approver: r})
	}
	return l.decide(ctx, r, Message{Key: key, Deny: true})
}

// decide counts each attempt before the lookup, so that a lucky guess is refused like the others.
func (l *Logins) decide(ctx context.Context, r *auth.Reader, m Message) (Request, error) {
	if !l.wrongCodes.take(r.Name) {
		return Request{}, ErrTooMany
	}
	a := l.Answer(ctx, m)
	if a == nil {
		var err error
		if a, err = l.askOthers(ctx, m); err != nil {
			return Request{}, fmt.Errorf("%w, or belongs to a node that does not answer", ErrUnknown)
		}
	}
	if a == nil || a.Request == nil {
		return Request{}, ErrUnknown
	}
	l.wrongCodes.refund(r.Name)
	return *a.Request, nil
}

// Poll returns the state of a login, and the token if it is approved.
func (l *Logins) Poll(ctx context.Context, p Poll, client string) (Polled, error) {
	m := Message{Poll: &p}
	a := l.Answer(ctx, m)
	if a == nil {
		if !l.wrongPolls.take(client) {
			return Polled{}, ErrTooMany
		}
		var err error
		if a, err = l.askOthers(ctx, m); err != nil {
			return Polled{}, fmt.Errorf("a node that may have this login does not answer; if that lasts, log in again: %w",
				artifact.ErrUnavailable)
		} else if a == nil {
			return Polled{State: Expired}, nil
		}
		l.wrongPolls.refund(client)
	}
	return a.Polled, a.err()
}

func (l *Logins) askOthers(ctx context.Context, m Message) (a *Answer, err error) {
	b, err := l.config.Ask(ctx, m)
	if err != nil || b == nil {
		return nil, err
	}
	err = json.Unmarshal(b, &a)
	return a, err
}
