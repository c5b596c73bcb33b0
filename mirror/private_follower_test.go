package mirror_test

import (
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/base/credential"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/upstream"
)

// followerOf returns a mirror that fetches the private modules of a pattern from source.
func followerOf(t *testing.T, source http.Handler, match string, option func(*rig.Setup)) (*rig.Rig, *upstream.Private) {
	follower := rig.New(t)
	link := follower.Net.Serve(source)
	t.Cleanup(link.Close)

	p, err := upstream.OpenPrivate(match, link.URL, credential.Files{}, upstream.Config{Transport: follower.Net.Transport})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })

	follower.Start(option, func(c *rig.Setup) { c.Upstream = p })
	return follower, p
}

func TestFollowerPassesOnTheRefusalOfOneQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source, h := rig.NewTaggedTipRig(t)
		var isDown atomic.Bool
		follower, p := followerOf(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if isDown.Load() {
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			source.ServeHTTP(w, r)
		}), "corp.example/team", rig.Served)
		follower.Want(rig.SecretPath+"main.info", 200, "v1.8.0")
		follower.Want(rig.SecretPath+"v1.8.0.zip", 200, "PK")

		h.MoveTag(rig.OtherSum)
		time.Sleep(time.Hour)
		follower.Want(rig.SecretPath+"main.info", 403, rig.TagMoved)
		if logged := follower.ErrorsLogged(); len(logged) > 0 || p.Refusing() != nil {
			t.Errorf("got the errors %q and the problem %v, want none", logged, p.Refusing())
		}

		// The branch is known to have left the former commit.
		isDown.Store(true)
		time.Sleep(time.Hour)
		follower.Want(rig.SecretPath+"main.info", 503, "")
	})
}

func TestFollowerReportsItsRejectedToken(t *testing.T) {
	for name, token := range map[string]string{"unknown token": "", "no permission": "other"} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			source := newDoors(t)
			follower, p := followerOf(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				rig.As(token)(r)
				source.ServeHTTP(w, r)
			}), "example.com/plans", func(c *rig.Setup) { c.Private, c.Access = source.Parts.Config.Private, rig.Doors{} })

			follower.Want("/example.com/plans/@v/v1.0.0.zip", 502, "refuses the mirror's credentials", rig.As("acme"))
			if p.Refusing() == nil {
				t.Error("got no problem, want one about the credential")
			}
		})
	}
}
