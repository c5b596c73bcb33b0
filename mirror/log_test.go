package mirror_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/fetch"
	"modmirror/mirror/mirrortest/rig"
)

func wantRequests(l *rig.LockedBuffer, t *testing.T, want int, parts ...string) {
	t.Helper()
	synctest.Wait()

	if got := strings.Count(l.String(), "msg=request "); got != want {
		t.Errorf("the log has %d requests, want %d:\n%s", got, want, l)
	}
	for _, part := range parts {
		if !strings.Contains(l.String(), part) {
			t.Errorf("the log lacks %q:\n%s", part, l)
		}
	}
}

func TestRejectedTokensAreLoggedAtBoundedRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const path = "/example.com/plans/merger/@v/list"
		logs := new(rig.LockedBuffer)
		g := newDoors(t, logs.AtInfo)

		g.Want(path, 401, "")
		g.Want("/example.com/nope/@v/list", 404, "")
		wantRequests(logs, t, 0)

		id := g.Want(path, 401, "", rig.As("s3cret")).Header.Get("X-Request-Id")
		wantRequests(logs, t, 1, "id="+id+" ", "status=401", "revoked")

		r := httptest.NewRequest(http.MethodGet, "/v1/tokens", nil)
		rig.As("s3cret")(r)
		g.SendError(httptest.NewRecorder(), r, artifact.ErrLogin)
		wantRequests(logs, t, 2, "path=/v1/tokens")

		for range 58 {
			g.Want(path, 401, "", rig.As("s3cret"))
		}
		time.Sleep(time.Second)
		g.Want(path, 401, "", rig.As("s3cret"))
		wantRequests(logs, t, 51, "omitted=10")

		if s := logs.String(); strings.Contains(s, "merger") || strings.Contains(s, "s3cret") {
			t.Errorf("the log has the module or the token:\n%s", s)
		}
	})
}

// delayedUpstream waits before each download.
type delayedUpstream struct {
	fetch.Upstream
	delay time.Duration
}

func (d delayedUpstream) Open(m module.Version) artifact.Revision {
	return artifact.RevisionFunc(func(ctx context.Context, k artifact.Kind, _ *artifact.Resume,
		accept artifact.AcceptFunc) error {
		time.Sleep(d.delay)
		return d.Upstream.Open(m).Fetch(ctx, k, nil, accept)
	})
}

// delayedClient waits before it accepts a part of the response.
type delayedClient struct {
	http.ResponseWriter
	delay time.Duration
}

func (d delayedClient) Write(p []byte) (int, error) {
	time.Sleep(d.delay)
	return d.ResponseWriter.Write(p)
}

func TestSlowRequestIsLoggedWithItsCause(t *testing.T) {
	for name, tt := range map[string]struct {
		upstream, client time.Duration
		failures         int32
		lines            int
		want             string
	}{
		"fast enough":    {upstream: 9 * time.Second},
		"slow upstream":  {upstream: 11 * time.Second, lines: 1, want: `waited=upstream steps="upstream 11s"`},
		"slow client":    {client: 11 * time.Second, lines: 1, want: `waited=client steps="client 11s"`},
		"retries":        {upstream: 4 * time.Second, failures: 2, lines: 1, want: `attempts=3 cause="example`},
		"quick failures": {failures: 12, lines: 1, want: `waited=retry `},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var up flaky
				logs := new(rig.LockedBuffer)
				g := rig.New(t, logs.AtInfo, retrying, up.wrap, func(c *rig.Setup) {
					c.NoLookAhead, c.Upstream = true, delayedUpstream{c.Upstream, tt.upstream}
				})
				up.failures.Store(tt.failures)

				r := httptest.NewRequest(http.MethodGet, rig.HelloPath+"v1.0.0.mod", nil)
				g.ServeHTTP(delayedClient{httptest.NewRecorder(), tt.client}, r)
				wantRequests(logs, t, tt.lines, tt.want)
			})
		})
	}
}

// stalledClient accepts no byte of the response.
type stalledClient struct{ http.ResponseWriter }

func (stalledClient) Write([]byte) (int, error) {
	time.Sleep(stall.Period)
	return 0, &stall.Error{Waited: stall.Period}
}

func TestCutOffResponseIsLoggedWithItsCause(t *testing.T) {
	for name, header := range map[string]http.Header{"whole": {}, "range": {"Range": {"bytes=1-"}}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				logs := new(rig.LockedBuffer)
				g := rig.New(t, logs.AtInfo)

				r := httptest.NewRequest(http.MethodGet, rig.HelloPath+"v1.0.0.zip", nil)
				r.Header = header
				g.ServeHTTP(stalledClient{httptest.NewRecorder()}, r)
				wantRequests(logs, t, 1, "outcome=gone", "the response was cut off: no data for 1m0s")
			})
		})
	}
}
