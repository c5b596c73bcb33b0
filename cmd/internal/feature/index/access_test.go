package index

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/remote/feed"
)

// accessFunc is a guard.Access.
type accessFunc func(password, modulePath string) error

func (f accessFunc) May(r *http.Request, modulePath string) error {
	_, password, _ := r.BasicAuth()
	return f(password, modulePath)
}

// twoLogins lets "acme" read everything at example.com. "other" is a login without any permission.
func twoLogins(password, modulePath string) error {
	switch {
	case password != "acme" && password != "other":
		return fmt.Errorf("%w: send a token", artifact.ErrLogin)
	case modulePath != "" && (password != "acme" || !strings.HasPrefix(modulePath, "example.com/")):
		return fmt.Errorf("%s: no permission: %w", modulePath, artifact.ErrPolicy)
	}
	return nil
}

func newPrivateMirror(t *testing.T, f feed.Catalog, access accessFunc) *site {
	t.Helper()
	list, err := private.New(
		private.Entry{Match: "example.com/plans", Served: true},
		private.Entry{Match: "example.com/plans/open", Served: true, Anyone: true},
		private.Entry{Match: "example.com/secret"},
		private.Entry{Match: "git.example.com/a/b", Served: true})
	if err != nil {
		t.Fatal(err)
	}
	return newIndexMirror(t, f, func(c *setup) { c.Private, c.Access = list, access })
}

func (a indexAnswer) want(t *testing.T, status int, part string) {
	t.Helper()
	if a.code != status || !strings.Contains(a.body, part) {
		t.Errorf("/index = %d %q, want %d %q", a.code, a.body, status, part)
	}
}

func TestIndexNeedsARequiredLogin(t *testing.T) {
	m := newIndexMirror(t, newMemFeed(), func(c *setup) { c.RequireLogin, c.Access = true, accessFunc(twoLogins) })
	askIndex(t, m, http.MethodGet, "").want(t, 401, "")
	askIndex(t, m, http.MethodGet, "", "wrong").want(t, 401, "")

	a := askIndex(t, m, http.MethodGet, "", "other")
	a.want(t, 200, "")
	if strings.Contains(a.header.Get("Cache-Control"), "public") || a.header.Get("Vary") != "Authorization" {
		t.Errorf("the response to a login has the header %v", a.header)
	}
}

// The feed lists private modules only for clients that have the right and ask for them. Otherwise
// a follower would reveal their names.
func TestIndexOfPrivateModules(t *testing.T) {
	f := newMemFeed()
	for _, path := range []string{
		"example.com/hello", "example.com/plans", "example.com/secret", "example.com/plans/open", "git.example.com/a/b",
	} {
		f.add(path, time.Second)
	}
	m := newPrivateMirror(t, f, twoLogins)

	for _, tt := range []struct{ query, password, want string }{
		{"", "", "example.com/hello"},
		{"", "acme", "example.com/hello"},
		{"private=0", "acme", "example.com/hello"},
		{"private=1", "acme", "example.com/hello example.com/plans example.com/plans/open"},
		{"private=1", "other", "example.com/hello example.com/plans/open"},
	} {
		var got []string
		for _, e := range askIndex(t, m, http.MethodGet, tt.query, tt.password).entries {
			got = append(got, e.Path)
		}
		if strings.Join(got, " ") != tt.want {
			t.Errorf("/index?%s as %q has %q, want %s", tt.query, tt.password, got, tt.want)
		}
	}

	askIndex(t, m, http.MethodGet, "private=1").want(t, 401, "")
	askIndex(t, m, http.MethodGet, "private=yes").want(t, 400, "private is")
}

// If the page only omitted the private version, a follower would continue after the public one.
func TestFeedFailsIfPermissionCannotBeChecked(t *testing.T) {
	f := newMemFeed()
	f.add("example.com/plans", time.Second)
	f.add("example.com/public", time.Second)

	for _, failure := range []error{artifact.ErrUnavailable, artifact.ErrDamaged} {
		t.Run(failure.Error(), func(t *testing.T) {
			m := newPrivateMirror(t, f, func(_, modulePath string) error {
				if modulePath == "" {
					return nil
				}
				return failure
			})

			a := askIndex(t, m, http.MethodGet, "private=1")
			a.want(t, 503, "cannot be checked")
			if strings.Contains(a.body, "plans") {
				t.Errorf("the error names the private module: %q", a.body)
			}
			askIndex(t, m, http.MethodGet, "").want(t, 200, "example.com/public")
		})
	}
}

// waitingFeed signals when a client is about to wait for a change.
type waitingFeed struct {
	*memFeed
	waits func()
}

func (f waitingFeed) Wake() <-chan struct{} {
	f.waits()
	return f.memFeed.Wake()
}

func TestRevocationEndsALongPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var revoked atomic.Bool
		m := newPrivateMirror(t, waitingFeed{newMemFeed(), func() { revoked.Store(true) }}, func(_, _ string) error {
			if revoked.Load() {
				return fmt.Errorf("%w: revoked", artifact.ErrLogin)
			}
			return nil
		})

		start := time.Now()
		askIndex(t, m, http.MethodGet, "private=1&wait=60s").want(t, 401, "revoked")
		if took := time.Since(start); took > time.Second {
			t.Errorf("the poll ends after %v, want at most a second", took)
		}
	})
}
