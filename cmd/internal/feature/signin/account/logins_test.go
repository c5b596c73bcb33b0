package account

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
)

var victim, stranger = &auth.Reader{Name: "victim"}, &auth.Reader{Name: "stranger"}

// pair is two nodes. Logins start on home, and all other steps reach other.
type pair struct {
	t           *testing.T
	home, other *deviceLogins
	issue       func() error // called when a token is made
}

func newPair(t *testing.T) *pair {
	p := &pair{t: t, issue: func() error { return nil }}
	p.home = newDeviceLogins(loginsConfig{Issue: func(_ context.Context, r *auth.Reader, _ api.DeviceStart) (*api.DeviceToken, error) {
		return &api.DeviceToken{Name: r.Name}, p.issue()
	}})
	p.other = newDeviceLogins(loginsConfig{Ask: func(ctx context.Context, m deviceMessage) (json.RawMessage, error) {
		var received deviceMessage
		b, _ := json.Marshal(m)
		if err := json.Unmarshal(b, &received); err != nil {
			return nil, err
		}
		return json.Marshal(p.home.Answer(ctx, received))
	}})
	return p
}

// start returns a new login with its two keys.
func (p *pair) start() (s api.DeviceStarted, typed, link deviceKey) {
	p.t.Helper()
	s, err := p.home.Start(api.DeviceStart{Port: 1}, netip.Addr{}, "office", "")
	if err != nil {
		p.t.Fatal(err)
	}
	return s, deviceKey{UserCode: strings.ToLower(s.UserCode) + " "}, deviceKey{Link: strings.TrimPrefix(s.URLComplete, "?link=")}
}

func (p *pair) approve(r *auth.Reader, key deviceKey) (proof string) {
	p.t.Helper()
	q, err := p.other.Decide(p.t.Context(), r, key, true)
	if err != nil {
		p.t.Fatal(err)
	}
	return q.Proof
}

// polls checks the state of a login, followed by the owner of its token.
func (p *pair) polls(s api.DeviceStarted, proof, want string) {
	p.t.Helper()
	a, err := p.other.Poll(p.t.Context(), api.DevicePoll{DeviceCode: s.DeviceCode, Proof: proof}, "office")
	got := string(a.State)
	if a.DeviceToken != nil {
		got += " " + a.Name
	}
	if got != want || err != nil {
		p.t.Errorf("poll = %s, %v; want %s", got, err, want)
	}
}

func (p *pair) isUsedUp(keys ...deviceKey) {
	p.t.Helper()
	for _, key := range keys {
		if _, err := p.other.Decide(p.t.Context(), stranger, key, true); !errors.Is(err, errUnknownCode) {
			p.t.Errorf("approval with %+v: %v, want ErrUnknown", key, err)
		}
	}
}

func TestCodeWorksOnce(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	s, typed, link := p.start()
	if _, err := p.other.Look(t.Context(), victim, typed); err != nil {
		t.Fatal(err)
	}
	p.polls(s, "", "pending")
	p.approve(victim, typed)
	p.isUsedUp(typed, link, deviceKey{}, deviceKey{Link: s.UserCode})
	p.issue = func() error { p.polls(s, "", "pending"); return nil } // a second poll at the same time
	p.polls(s, "", "approved victim")
	p.polls(s, "", "expired")

	s, typed, link = p.start()
	if _, err := p.other.Decide(t.Context(), victim, link, false); err != nil {
		t.Fatal(err)
	}
	p.isUsedUp(typed, link)
	p.polls(s, "", "denied")
}

func TestLinkNeedsProof(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	s, _, link := p.start()
	proof := p.approve(victim, link)
	p.isUsedUp(link)
	p.polls(s, "", "pending")
	p.polls(s, "guess", "pending")
	p.polls(s, proof, "approved victim")

	// The stranger knows the user code, but cannot use it to collect the victim's approval.
	s, typed, link := p.start()
	p.approve(victim, link)
	if q, err := p.other.Look(t.Context(), stranger, typed); err != nil || q.Proof != "" {
		t.Errorf("Look = %+v, %v; want no proof", q, err)
	}
	p.approve(stranger, typed)
	p.polls(s, "", "approved stranger")
}

func TestApprovalOutlastsLostQuorum(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	s, typed, _ := p.start()
	p.approve(victim, typed)
	p.issue = func() error { return artifact.ErrNoQuorum }
	a, err := p.other.Poll(t.Context(), api.DevicePoll{DeviceCode: s.DeviceCode}, "")
	if a.DeviceToken != nil || !errors.Is(err, artifact.ErrUnavailable) || !strings.Contains(err.Error(), "no majority") {
		t.Errorf("poll = %+v, %v; want the lost quorum", a, err)
	}
	p.issue = func() error { return nil }
	p.polls(s, "", "approved victim")
}

func TestGuessesAndExpiry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		s, typed, _ := p.start()
		for range 10 {
			p.isUsedUp(deviceKey{UserCode: "AAAA-AAAA"})
		}
		if _, err := p.other.Look(t.Context(), stranger, typed); !errors.Is(err, errTooMany) {
			t.Errorf("the right code after 10 wrong ones: %v, want errTooMany", err)
		}
		for range 20 { // right codes do not count, and other readers are not affected
			if _, err := p.other.Look(t.Context(), victim, typed); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(loginLifetime)
		p.isUsedUp(typed)
		p.polls(s, "", "expired")
	})
}

func TestFloodDisplacesOnlyItself(t *testing.T) {
	t.Parallel()
	p := newPair(t)
	s, _, _ := p.start()
	for client := range maxLogins/maxPerClient + 4 {
		for i := range maxPerClient + 1 {
			if _, err := p.home.Start(api.DeviceStart{}, netip.Addr{}, fmt.Sprint(client), ""); (err != nil) != (i == maxPerClient) && client == 0 {
				t.Fatalf("start %d of one client: %v", i, err)
			}
		}
	}
	if n := len(p.home.table.entries); n > maxLogins {
		t.Errorf("the table has %d logins", n)
	}
	p.polls(s, "", "pending")
}

func TestProbesDoNotUseUpTheLimitOfAnOffice(t *testing.T) {
	p := newPair(t)
	for i := range 2 * maxPerClient {
		s, err := p.home.Start(api.DeviceStart{Probe: true}, netip.Addr{}, "office", "")
		if err != nil {
			t.Fatalf("probe %d: %v", i, err)
		}

		got, err := p.other.Poll(t.Context(), api.DevicePoll{DeviceCode: s.DeviceCode}, "office")
		if err != nil || got.State != api.LoginPending {
			t.Fatalf("poll for probe %d: %q, %v, want pending", i, got.State, err)
		}
	}
}
