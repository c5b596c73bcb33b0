package upstream

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/retry"
)

func TestRefusing(t *testing.T) {
	for name, c := range map[string]struct {
		servedBefore bool
		refused      string // a prefix of paths
		status       int
		want         string
	}{
		"the password has expired":     {true, "/", 401, "401 Unauthorized; check the credentials in --upstream"},
		"a firewall blocks it":         {true, "/", 403, "403 Forbidden"},
		"the proxy wants a login":      {true, "/", 407, "HTTPS_PROXY"},
		"it has never served a file":   {false, "/", 401, "401 Unauthorized"},
		"it refuses only some modules": {true, "/example.com/new", 403, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			var refusing atomic.Bool
			l := parse(t, "https://a.example", Config{Transport: roundTrip(func(r *http.Request) (*http.Response, error) {
				status := http.StatusOK
				if refusing.Load() && strings.HasPrefix(r.URL.Path, c.refused) {
					status = c.status
				}
				return &http.Response{StatusCode: status, ContentLength: -1, Body: io.NopCloser(strings.NewReader("v1.0.0\n"))}, nil
			})})
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			go l.Watch(ctx)

			if c.servedBefore {
				if _, err := l.Versions(ctx, "example.com/old"); err != nil {
					t.Fatal(err)
				}
			}
			refusing.Store(true)
			for i := range 5 {
				if _, err := l.Versions(ctx, fmt.Sprint("example.com/new", i)); err == nil {
					t.Fatalf("%s: no refusal", name)
				}
			}

			time.Sleep(time.Hour)
			if err := l.Refusing(); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: Refusing = %v, want %q", name, err, c.want)
			}

			refusing.Store(false)
			time.Sleep(2 * checkEvery)
			if err := l.Refusing(); err != nil {
				t.Errorf("%s: after the repair, Refusing = %v", name, err)
			}
		})
	}
}

func TestWrongPasswordShowsAfterOneRequest(t *testing.T) {
	l := parse(t, "https://a.example", Config{Transport: &hosts{says: map[string]any{"a.example": 401}}})
	_, _ = l.Versions(t.Context(), "example.com/m")
	if got := l.Statuses()[0].State; got != problem.SourceRejecting {
		t.Errorf("the state is %q, want %q", got, problem.SourceRejecting)
	}
}

func TestOneRefusedPackageIsNoProblem(t *testing.T) {
	l := parse(t, "https://a.example", Config{Transport: &hosts{says: map[string]any{"a.example": 403}}})
	for _, path := range []string{"blocked.example/x", "blocked.example/x/y", "blocked.example"} {
		_, _ = l.Versions(fairshare.For(t.Context(), "192.0.2.1"), path)
	}
	if err := l.Refusing(); err != nil {
		t.Error(err)
	}
}

func TestOnlyRefusedClientsCountAfterAStart(t *testing.T) {
	for name, tt := range map[string]struct {
		client        string
		wantRejecting bool
	}{
		"the node requests the files that it lacks": {client: ""},
		"a client requests them":                    {client: "192.0.2.1", wantRejecting: true},
	} {
		t.Run(name, func(t *testing.T) {
			l := parse(t, "https://a.example", Config{Transport: &hosts{says: map[string]any{"a.example": 403}}})
			for i := range rejectingAfter {
				if _, err := l.Versions(fairshare.For(t.Context(), tt.client), fmt.Sprint("example.com/m", i)); err == nil {
					t.Fatal("got a list, want a refusal")
				}
			}

			if err := l.Refusing(); (err != nil) != tt.wantRejecting {
				t.Errorf("Refusing = %v, want an error: %v", err, tt.wantRejecting)
			}
		})
	}
}

func TestProxyRefusesTheTunnel(t *testing.T) {
	httpProxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusProxyAuthRequired)
	}))
	defer httpProxy.Close()
	transport := egress.NewTransport(egress.Options{})
	transport.Proxy = func(*http.Request) (*url.URL, error) { return url.Parse(httpProxy.URL) }
	l := parse(t, "https://a.example", Config{Transport: transport, RetryFor: retry.DefaultWindow})

	for i := range rejectingAfter {
		if _, err := l.Versions(t.Context(), fmt.Sprint("example.com/m", i)); err == nil || retry.Of(err) != nil {
			t.Errorf("want an error that is not repeated: %v", err)
		}
	}
	if err := l.Refusing(); err == nil || !strings.Contains(err.Error(), "HTTPS_PROXY") {
		t.Errorf("Refusing = %v", err)
	}
}

func TestPrivateSourceRecoversWithoutRequest(t *testing.T) {
	for name, denied := range map[string]string{"all modules": "/", "one module": "/corp.example/typo"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var denying atomic.Bool
				p, err := OpenPrivate("corp.example", "https://a.example", credential.Files{},
					Config{Transport: roundTrip(func(r *http.Request) (*http.Response, error) {
						if denying.Load() && strings.HasPrefix(r.URL.Path, denied) {
							return &http.Response{StatusCode: http.StatusForbidden, Body: http.NoBody}, nil
						}
						return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
					})})
				if err != nil {
					t.Fatal(err)
				}
				defer p.Close()
				go p.Watch(t.Context())
				want := func(rejecting bool) {
					t.Helper()
					if got := p.status(false).State; (got == problem.SourceRejecting) != rejecting {
						t.Errorf("the state is %q, want rejecting: %t", got, rejecting)
					}
				}

				_, _ = p.Versions(t.Context(), "corp.example/lib")
				denying.Store(true)
				if _, err := p.Versions(t.Context(), "corp.example/typo"); strings.Contains(fmt.Sprint(err), "policy") {
					t.Errorf("got %q, want an error that does not blame the policy", err)
				}
				want(true)

				time.Sleep(partialFor - time.Minute)
				want(true)
				if got := p.status(false).Problem; strings.Contains(got.Remedy, "renew") != (denied == "/") {
					t.Errorf("got %q, want a renewal only if all modules are denied", got)
				}

				denying.Store(false)
				time.Sleep(2 * checkEvery)
				want(false)

				_, _ = p.Versions(t.Context(), "corp.example/lib")
				denying.Store(true)
				_, _ = p.Versions(t.Context(), "corp.example/typo")
				time.Sleep(time.Hour)
				want(denied == "/")

				denying.Store(false)
				time.Sleep(2 * checkEvery)
				want(false)
			})
		})
	}
}

func TestOutageDoesNotEndRejection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var status atomic.Int32
		p, err := OpenPrivate("corp.example", "https://a.example", credential.Files{},
			Config{Transport: roundTrip(func(*http.Request) (*http.Response, error) {
				return &http.Response{StatusCode: int(status.Load()), Body: http.NoBody}, nil
			})})
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()

		status.Store(http.StatusForbidden)
		_, _ = p.Versions(t.Context(), "corp.example/lib")
		go p.Watch(t.Context())

		for _, step := range []struct {
			status int32
			lasts  time.Duration
			want   problem.SourceState
		}{
			{http.StatusServiceUnavailable, checkEvery, problem.SourceRejecting},
			{http.StatusServiceUnavailable, time.Minute, problem.SourceUnreachable},
			{http.StatusForbidden, time.Minute, problem.SourceRejecting},
			{http.StatusOK, time.Minute, problem.SourceOK},
		} {
			status.Store(step.status)
			time.Sleep(step.lasts)
			if got := p.status(false).State; got != step.want {
				t.Errorf("after %v of status %d, the state is %q, want %q", step.lasts, step.status, got, step.want)
			}
		}
	})
}
