package mirror

import (
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/base/credential"
	"modmirror/mirror/upstream"
)

// followerOf returns a mirror that fetches the private modules of a pattern from source.
func followerOf(t *testing.T, source http.Handler, match string, option func(*setup)) (*rig, *upstream.Private) {
	follower := newRig(t)
	link := follower.net.serve(source)
	t.Cleanup(link.Close)

	p, err := upstream.OpenPrivate(match, link.URL, credential.Files{}, upstream.Config{Transport: follower.net.transport})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })

	follower.start(option, func(c *setup) { c.Upstream = p })
	return follower, p
}

func TestFollowerPassesOnTheRefusalOfOneQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source, h := newTaggedTipRig(t)
		var isDown atomic.Bool
		follower, p := followerOf(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if isDown.Load() {
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			source.ServeHTTP(w, r)
		}), "corp.example/team", served)
		follower.want(secretPath+"main.info", 200, "v1.8.0")
		follower.want(secretPath+"v1.8.0.zip", 200, "PK")

		h.moveTag(otherSum)
		time.Sleep(time.Hour)
		follower.want(secretPath+"main.info", 403, tagMoved)
		if logged := follower.errorsLogged(); len(logged) > 0 || p.Refusing() != nil {
			t.Errorf("got the errors %q and the problem %v, want none", logged, p.Refusing())
		}

		// The branch is known to have left the former commit.
		isDown.Store(true)
		time.Sleep(time.Hour)
		follower.want(secretPath+"main.info", 503, "")
	})
}

func TestFollowerReportsItsRejectedToken(t *testing.T) {
	for name, token := range map[string]string{"unknown token": "", "no permission": "other"} {
		runInBubble(t, name, func(t *testing.T) {
			source := newDoors(t)
			follower, p := followerOf(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				as(token)(r)
				source.ServeHTTP(w, r)
			}), "example.com/plans", func(c *setup) { c.Private, c.Access = source.config.Private, doors{} })

			follower.want("/example.com/plans/@v/v1.0.0.zip", 502, "refuses the mirror's credentials", as("acme"))
			if p.Refusing() == nil {
				t.Error("got no problem, want one about the credential")
			}
		})
	}
}
