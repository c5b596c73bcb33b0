package ledger

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/feature/advisories"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/guard/ledger"
	"modmirror/replicate/peer"
)

var public, secret = module.Version{Path: "example.com/m", Version: "v1.0.0"}, module.Version{Path: "corp.example/secret", Version: "v1.0.0"}

// world is everything around a node: tokens, a webhook, and other nodes that never respond.
type world struct {
	posts  chan string
	others []peer.Member
}

func (world) Now() time.Time { return time.Now().UTC() }

func (world) ConfirmedNow() (time.Time, bool) { return time.Now(), true }

func (w world) Others() []peer.Member { return w.others }

func (world) Do(ctx context.Context, q peer.Request) (*http.Response, error) {
	<-ctx.Done()
	return nil, fmt.Errorf("ask %s for %s: %w", q.Addr, q.Path, ctx.Err())
}

func (w world) RoundTrip(r *http.Request) (*http.Response, error) {
	b, err := io.ReadAll(r.Body)
	w.posts <- string(b)
	return &http.Response{StatusCode: 200, Body: http.NoBody}, err
}

func (world) Verify(ctx context.Context, credential string) (auth.Reader, error) {
	switch credential {
	case "slow":
		<-ctx.Done()
		return auth.Reader{}, ctx.Err()
	case "wrong":
		return auth.Reader{}, errors.New("unknown")
	case "jwt":
		return auth.Reader{Name: "repo:corp/secret", Read: []string{"corp.example"}}, nil
	}
	return auth.Reader{Name: "token " + credential, Admin: credential == "admin"}, nil
}

func open(t testing.TB, others ...peer.Member) (*Queries, world) {
	return openWith(t, func(*RecorderConfig) {}, others...)
}

func openWith(t testing.TB, adjust func(*RecorderConfig), others ...peer.Member) (*Queries, world) {
	w := world{make(chan string, 10), others}
	c := RecorderConfig{Ledger: config.Ledger{Keep: config.Period(24 * time.Hour), RefusalsTo: []string{"https://hooks.example"}}, DataDir: t.TempDir(), Link: w, Transport: w,
		Members: w, Access: auth.New(auth.Config{Verifiers: []auth.Verifier{w}}),
		Proxies: fairshare.Proxies{netip.MustParsePrefix("192.0.2.1/32")}, Private: func(path string) bool { return path == secret.Path }, Log: slog.New(slog.DiscardHandler)}
	adjust(&c)
	s, err := OpenRecorder(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)

	feeds := advisories.Open(advisories.Config{
		DataDir: t.TempDir(), Link: w, Members: w, Transport: w, IsPrivate: s.config.Private, Log: s.config.Log,
	})
	var running sync.WaitGroup
	running.Go(func() { feeds.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return NewQueries(QueriesConfig{Recorder: s, Feeds: feeds}), w
}

func request(token, query string) *http.Request {
	r := httptest.NewRequest("GET", api.Who.Path+query, nil)
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	return r
}

func TestClientsAndRights(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := open(t)
		began, behind := time.Now(), request("", "")
		behind.Header.Set("X-Forwarded-For", "2001:db8::7")
		s.Fetched(behind, public, began)
		for _, token := range []string{"slow", "wrong", "", "ci", "jwt"} {
			s.Fetched(request(token, ""), public, began)
		}
		s.Fetched(request("owner", ""), secret, began)
		if time.Since(began) > 0 {
			t.Error("a request waited for the check of a credential")
		}
		time.Sleep(time.Minute)
		const all = "token owner,192.0.2.1,2001:db8::7,repo:corp/secret,token ci,"
		for _, c := range [][3]string{
			{"admin", "*", all},
			{"admin", "*&client=192.0.2.1", "192.0.2.1,"},
			{"jwt", "*", "token owner,(2 other clients),repo:corp/secret,token ci,"},
			{"jwt", "*&client=repo:corp/secret", "repo:corp/secret,"},
			{"jwt", "*&client=ci", "token ci,"},
			{"ci", "*", "(3 other clients),token ci,"},
			{"ci", secret.Path, ""},
			{"ci", "*&client=repo:corp/secret", ""},
			{"ci", "*&client=192.0.2.1", ""},
		} {
			a, err := s.Page(request(c[0], "?q="+c[1]))
			got := ""
			for _, r := range a.Rows {
				got += r.Client + ","
			}
			if err != nil || got != c[2] {
				t.Errorf("%q: got %s, %v", c, got, err)
			}
		}
		if err := s.Serve(httptest.NewRecorder(), request("wrong", "")); !errors.Is(err, artifact.ErrLogin) {
			t.Errorf("with a wrong token: %v", err)
		}
	})
}

func TestRefusalsNameNoPrivateModule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, w := open(t)
		for _, m := range []module.Version{public, secret} {
			s.Refused(request("ci", ""), &artifact.PolicyError{Module: m, Rule: "deny " + m.Path, Reason: m.Path}, time.Now())
			if post := <-w.posts; strings.Contains(post, m.Path) != (m == public) || !strings.Contains(post, "token ci") {
				t.Errorf("%s: the webhook got %s", m, post)
			}
		}
	})
}

func TestSilentNodeAndWrongClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := open(t, peer.Member{ID: "2", Name: "b"})
		s.Fetched(request("", ""), public, time.Now())
		if a, err := s.Page(request("admin", "")); len(a.Rows) != 1 || len(a.Warnings) != 1 || !strings.HasPrefix(a.Warnings[0], "node b: no response") {
			t.Errorf("who = %+v, %v", a, err)
		}
		ahead := time.Now().Add(30 * 24 * time.Hour)
		if a, err := s.queryLocal(t.Context(), nodeQuery{Query: ledger.Query{Since: ahead.Add(-time.Hour)}, Now: ahead}); len(a.Rows) != 1 || len(a.Warnings) != 1 {
			t.Errorf("the last hour of a node whose clock is ahead: %+v, %v", a, err)
		}
	})
}

func TestPeriod(t *testing.T) {
	for text, want := range map[string]string{"90d": "90d", "2 Days": "2d", "48h": "2d", "0": "0", "90": "", "-1d": "", "-1h": "", "999999d": ""} {
		var p config.Period
		if err := p.Set(text); (err != nil) != (want == "") || err == nil && p.String() != want {
			t.Errorf("Set(%q) = %s, %v; want %q", text, &p, err, want)
		}
	}
}

// BenchmarkFetched is the work that the ledger adds to a request with a token.
func BenchmarkFetched(b *testing.B) {
	s, _ := open(b)
	r, now := request(strings.Repeat("x", 60), ""), time.Now()
	for b.Loop() {
		s.Fetched(r, public, now)
	}
}
