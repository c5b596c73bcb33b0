package guard_test

import (
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/rig"
)

// tokenChecks is how often the guard checks the credential of a running request.
const tokenChecks = 250 * time.Millisecond

// oneToken is an Access under which every client has all rights, until err is set.
type oneToken struct {
	err     atomic.Pointer[error]
	refused atomic.Int64 // questions that were answered with err

	isNarrowed atomic.Bool // the login is valid, but may read no module
}

func (a *oneToken) May(_ *http.Request, modulePath string) error {
	if a.isNarrowed.Load() && modulePath != "" {
		return artifact.ErrPolicy
	}
	if err := a.err.Load(); err != nil {
		a.refused.Add(1)
		return *err
	}
	return nil
}

var errRevoked = fmt.Errorf("%w: revoked", artifact.ErrLogin)

type expiredToken struct{ error }

func (e expiredToken) Unwrap() error { return e.error }
func (expiredToken) Expired()        {}

// outdatedNode is the error of a node that lacks a revocation.
type outdatedNode struct{ error }

func (e outdatedNode) Unwrap() error { return e.error }
func (outdatedNode) Outdated()       {}

func newWatched(t *testing.T, options ...func(*rig.Setup)) (*rig.Rig, *oneToken) {
	entries, err := private.New(private.Entry{Match: "example.com/plans", Served: true})
	if err != nil {
		t.Fatal(err)
	}
	token := &oneToken{}
	return rig.New(t, append(options, func(c *rig.Setup) { c.Private, c.Access = entries, token })...), token
}

func TestRevocationEndsADownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, token := newWatched(t)
		mv, data := module.Version{Path: "example.com/plans", Version: "v1.0.0"}, make([]byte, 4*rig.ConnBuffer)
		rand.Read(data)
		const goMod = "module example.com/plans\n"
		g.Up.AddZip(mv, mirrortest.Zip(mv, map[string]string{"go.mod": goMod, "data": string(data)}), []byte(goMod), nil)
		for _, passing := range []error{expiredToken{errRevoked}, artifact.ErrUnavailable} {
			token.err.Store(nil)
			resp := g.Begin("/example.com/plans/@v/v1.0.0.zip")
			token.refused.Store(0)
			token.err.Store(&passing)
			time.Sleep(tokenChecks)
			synctest.Wait()
			if token.refused.Load() == 0 {
				t.Errorf("after %T, the token was not checked again", passing)
			}
			if n, err := io.Copy(io.Discard, resp.Body); err != nil || n < int64(len(data)) {
				t.Errorf("after %T, the client got %d bytes: %v", passing, n, err)
			}
		}
		for _, ending := range []error{errRevoked, outdatedNode{artifact.ErrUnavailable}} {
			token.err.Store(nil)
			resp := g.Begin("/example.com/plans/@v/v1.0.0.zip")
			token.err.Store(&ending)
			time.Sleep(tokenChecks)
			synctest.Wait()
			if g.Traffic.Busy() {
				t.Errorf("after %v, the download continues", ending)
			}
			if n, err := io.Copy(io.Discard, resp.Body); err == nil {
				t.Errorf("after %v, the client got all %d bytes", ending, n)
			}
		}

		token.err.Store(nil)
		resp := g.Begin("/example.com/plans/@v/v1.0.0.zip")
		token.isNarrowed.Store(true)
		time.Sleep(tokenChecks)
		synctest.Wait()
		if n, err := io.Copy(io.Discard, resp.Body); err == nil {
			t.Errorf("after the loss of its permission, the client got all %d bytes", n)
		}
	})
}

func TestRevocationDuringAFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, token := newWatched(t)
		g.Up.Add(rig.Plans)
		g.Step = func(step string) {
			if step == "open" {
				token.err.Store(&errRevoked)
			}
		}
		g.Want("/example.com/plans/@v/v1.0.0.zip", 401, "revoked")
	})
}

// A request may wait through a partition, after which its node briefly lacks a change of tokens.
func TestWaitingRequestSucceedsOnceItsNodeHasCaughtUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, token := newWatched(t)
		g.Up.Add(rig.Plans)
		g.Step = func(step string) {
			if step == "open" {
				token.err.Store(new(error(outdatedNode{artifact.ErrUnavailable})))
				time.Sleep(2*tokenChecks + tokenChecks/2)
				token.err.Store(nil)
			}
		}

		g.Want("/example.com/plans/@v/v1.0.0.zip", 200, "")
		if n := token.refused.Load(); n < 2 {
			t.Errorf("the token was checked %d times while the node was outdated, want repeated checks", n)
		}
	})
}

func TestRevocationEndsAnEventStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		revoked := make(chan struct{})
		g, token := newWatched(t, func(c *rig.Setup) {
			c.RequireLogin = true
			c.Pages = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				rc := http.NewResponseController(w)
				_, _ = io.WriteString(w, "before ")
				_ = rc.Flush()
				<-revoked
				_, _ = io.WriteString(w, "after")
				_ = rc.Flush()
				<-r.Context().Done()
			})
		})
		resp := g.Begin("/events")
		token.err.Store(&errRevoked)
		close(revoked)
		if got, _ := io.ReadAll(resp.Body); string(got) != "before " || resp.Request.Context().Err() != nil {
			t.Errorf("the stream has %q, and ends by %v", got, resp.Request.Context().Err())
		}
	})
}
