package account

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/catalog"
	"modmirror/replicate/tokens"
)

func readJSON[Q, R any](w http.ResponseWriter, r *http.Request, e api.Endpoint[Q, R], v *Q) error {
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, e.MaxBody)).Decode(v); err != nil {
		return layout.BadRequest("the body is not the JSON that this route takes: %.200s", err)
	}
	return nil
}

// deviceError attaches the matching HTTP status to a login error.
func deviceError(err error) error {
	switch {
	case errors.Is(err, errTooMany):
		return layout.Errorf(http.StatusTooManyRequests, "%v", err)
	case errors.Is(err, errUnknownCode):
		return layout.NotFound("%v", err)
	}
	return err
}

// clientOf returns the key under which the sender is rate limited. An IPv6 network counts as one
// client.
func (p *Pages) clientOf(r *http.Request) string {
	return fairshare.AddrOf(netip.AddrPortFrom(p.config.Proxies.Addr(r), 0).String()).String()
}

func (p *Pages) startDevice(w http.ResponseWriter, r *http.Request) error {
	var s api.DeviceStart
	if err := readJSON(w, r, api.StartLogin, &s); err != nil {
		return err
	}
	if s.Lifetime < 0 {
		return layout.BadRequest("the lifetime is negative")
	}

	// The approver is not known yet, and may have a lower limit.
	standard, longest := p.config.People.Lifetimes(&auth.Reader{})
	s.Lifetime = min(cmp.Or(s.Lifetime, int64(standard/time.Second)), int64(longest/time.Second))
	s.Label = catalog.Label(s.Label)

	started, err := p.logins.Start(s, p.config.Proxies.Addr(r), p.clientOf(r), layout.AddressOf(r).String()+"/device")
	if err != nil {
		return deviceError(err)
	}
	return layout.SendJSON(w, r, started)
}

func (p *Pages) pollDevice(w http.ResponseWriter, r *http.Request) error {
	var poll api.DevicePoll
	if err := readJSON(w, r, api.PollLogin, &poll); err != nil {
		return err
	}
	polled, err := p.logins.Poll(r.Context(), poll, p.clientOf(r))
	if err != nil {
		return deviceError(err)
	}
	return layout.SendJSON(w, r, polled)
}

func (p *Pages) issueForDevice(ctx context.Context, approver *auth.Reader, s api.DeviceStart) (*api.DeviceToken, error) {
	secret, hash := catalog.NewPersonalSecret()
	q := tokens.Request{Hash: hash, Label: s.Label, Lifetime: time.Duration(s.Lifetime) * time.Second}
	t, err := p.config.People.Issue(ctx, approver, q)
	if err != nil {
		return nil, err
	}

	return &api.DeviceToken{
		Secret:  secret,
		ID:      t.ID(),
		Name:    t.Holder(),
		Person:  t.Person(),
		Read:    append([]string{}, t.Read...),
		Admin:   t.Admin,
		Expires: t.Expires,
	}, nil
}

// devicePage holds the data for the "code", "approve" and "decided" templates.
type devicePage struct {
	layout.Frame
	// Reader is the approving user, restricted to the rights that the new token will get.
	Reader  *auth.Reader
	Key     deviceKey
	Request deviceRequest
	Browser netip.Addr
	Until   time.Time // upper bound on the new token's expiry time
	Problem string

	Remote       bool // see [deviceRequest.IsRemote]
	MustConfirm  bool // the user must type a confirmation phrase to approve
	WithheldRole bool // the admin role was requested, but will not be granted

	Approved bool
	// Deliver is the loopback URL through which the browser passes its one-time secret to
	// "modmirror login".
	Deliver string
}

// Confirmation returns the words that the person must type to approve a risky login.
func (devicePage) Confirmation() string { return "I ran this command" }

// showDevice prompts for a user code, or shows the login that a link refers to. It never reads the
// code from the URL. Approval by code is not tied to the browser's machine, so the person must type
// the code rather than click on a URL that a stranger may have sent.
func (p *Pages) showDevice(w http.ResponseWriter, r *http.Request) error {
	if answered, err := p.askProviderAgain(w, r); answered || err != nil {
		return err
	}
	const noDecision, noConfirmation = "", ""
	return p.serveDevice(w, r, deviceKey{Link: r.URL.Query().Get("link")}, noDecision, noConfirmation)
}

func (p *Pages) decideDevice(w http.ResponseWriter, r *http.Request) error {
	form, err := layout.ReadForm(w, r, maxForm)
	if err != nil {
		return err
	}
	key := deviceKey{UserCode: form.Get("code"), Link: form.Get("link")}
	return p.serveDevice(w, r, key, form.Get("decision"), form.Get("confirm"))
}

// serveDevice renders the next step in the approval of a login. Without a key, it asks for the user
// code. Without a decision, it shows the login. Otherwise it approves or denies the login. The
// typed argument is the confirmation phrase that the user entered.
func (p *Pages) serveDevice(w http.ResponseWriter, r *http.Request, key deviceKey, decision, typed string) error {
	reader, err := p.config.Access.Reader(r)
	if err != nil {
		return err
	}

	page := devicePage{
		Frame:    p.config.Site.Frame(r, "Log in a computer"),
		Reader:   reader,
		Key:      key,
		Browser:  p.config.Proxies.Addr(r),
		Approved: decision == "approve",
	}
	if key == (deviceKey{}) {
		return templates.Render(w, r, http.StatusOK, "code", page)
	}

	key.Session, key.Decision = reader.Token, decision
	q, err := p.logins.Look(r.Context(), reader, key)
	page.Request = q
	page.Remote = q.IsRemote(key, page.Browser)
	_, longest := p.config.People.Lifetimes(reader)
	page.Until = page.Now.Add(min(time.Duration(q.Lifetime)*time.Second, longest))

	page.Reader = new(*reader) // modify a copy, because other requests share reader
	page.Reader.Admin = reader.Admin && q.Admin && !page.Remote
	page.WithheldRole = reader.Admin && q.Admin && page.Remote

	// Behind NAT or a load balancer, a stranger can share the browser's address. Only approval by
	// link proves that the login runs on the same machine, so granting the admin role by code
	// always requires the typed confirmation.
	page.MustConfirm = page.Remote || page.Reader.Admin && key.Link == ""
	confirmed := strings.EqualFold(strings.Join(strings.Fields(typed), " "), page.Confirmation())

	templateName := "approve"
	status := http.StatusOK
	if err == nil && decision != "" {
		if page.Approved && page.MustConfirm && !confirmed {
			status = http.StatusBadRequest
			page.Problem = "to approve this request, type the words below"
		} else {
			templateName = "decided"
			page.Request, err = p.logins.Decide(r.Context(), page.Reader, key, page.Approved)
		}
	}
	if err != nil {
		templateName = "code"
		status, page.Problem = explain(deviceError(err))
	}

	// Send the browser to the local port of "modmirror login" to deliver q.Proof, a one-time
	// secret. This uses a Refresh header, because the Content Security Policy forbids a redirect
	// there.
	if q := page.Request; q.Proof != "" {
		page.Deliver = fmt.Sprintf("http://127.0.0.1:%d/?proof=%s", q.Port, q.Proof)
		w.Header().Set("Refresh", "0; url="+page.Deliver)
	}
	return templates.Render(w, r, status, templateName, page)
}
