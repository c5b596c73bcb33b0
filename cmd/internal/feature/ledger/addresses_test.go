package ledger

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/base/fairshare"
)

func requestFrom(address, token string) *http.Request {
	r := request(token, "")
	r.RemoteAddr = address + ":1234"
	return r
}

// wantTrace checks the addresses that a caller sees for a client, and that each note has its text.
func wantTrace(t *testing.T, s *Queries, caller, client, addresses string, notes ...string) {
	t.Helper()
	a, err := s.Page(request(caller, "?client="+client))
	var got []string
	for _, use := range a.Addresses {
		got = append(got, use.Address.String())
	}

	if err != nil || strings.Join(got, " ") != addresses || len(a.Warnings) > 0 || len(a.Notes) != len(notes) {
		t.Fatalf("%s asks for %s: got %q, %v, the warnings %q and the notes %q; want %q and the notes %q",
			caller, client, got, err, a.Warnings, a.Notes, addresses, notes)
	}
	for i, text := range notes {
		if !strings.Contains(a.Notes[i], text) {
			t.Errorf("got the note %q, want %q", a.Notes[i], text)
		}
	}
}

func TestOnlyAdminsSeeTheAddressesOfAToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := open(t)
		s.Fetched(requestFrom("198.51.100.1", "ci"), public, time.Now())
		s.Fetched(requestFrom("198.51.100.4", ""), public, time.Now())
		for address, token := range map[string]string{"[2001:db8::2]": "ci", "198.51.100.3": "jwt", "198.51.100.5": "wrong"} {
			_ = s.config.Access.May(requestFrom(address, token), secret.Path) // a refusal is a use too
		}
		synctest.Wait()

		wantTrace(t, s, "admin", "ci", "198.51.100.1 2001:db8::2")
		wantTrace(t, s, "admin", "2001:db8::2", "2001:db8::2")
		for _, client := range []string{"", "repo:corp/secret", "198.51.100.3", "198.51.100.4", "198.51.100.5"} {
			wantTrace(t, s, "admin", client, "")
		}
		wantTrace(t, s, "ci", "ci", "")
	})
}

func TestAddressBehindABalancer(t *testing.T) {
	s, _ := open(t)
	for token, balancer := range map[string]string{"trusted": "192.0.2.1", "untrusted": "192.0.2.2"} {
		r := requestFrom(balancer, token)
		r.Header.Set("X-Forwarded-For", "203.0.113.9")
		_ = s.config.Access.May(r, "")
	}

	wantTrace(t, s, "admin", "trusted", "203.0.113.9")
	wantTrace(t, s, "admin", "untrusted", "192.0.2.2", "--trusted-proxies")
}

// That happens before an upgrade, and during a rollback.
func TestDownloadWithoutAnAddressIsNoted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := open(t)
		before := time.Now()
		s.Own().Record("token ci", public, notRefused, before)
		time.Sleep(time.Hour)
		s.Fetched(requestFrom("198.51.100.1", "ci"), public, time.Now())
		synctest.Wait()

		wantTrace(t, s, "admin", "ci", "198.51.100.1", before.UTC().Format(time.RFC3339))
		wantTrace(t, s, "admin", "ci&since=30m", "198.51.100.1")
	})
}

// BenchmarkHitWithToken is the work for the login and the ledger of a private zip.
func BenchmarkHitWithToken(b *testing.B) {
	s, _ := open(b)
	r := requestFrom("198.51.100.1", fmt.Sprintf("%060d", 1))
	r = r.WithContext(fairshare.For(b.Context(), "198.51.100.1"))
	for b.Loop() {
		_ = s.config.Access.May(r, "")
		s.Fetched(r, secret, time.Now())
	}
}
