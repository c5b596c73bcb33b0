package cluster

import (
	"io"
	"net/http"
	"testing"

	"modmirror/replicate/peer"
)

// A voter gets the tiles with the request. One of an older release gets the request that it knows.
func TestAskToHold(t *testing.T) {
	g := newRig(t)
	spreader := &Spreader{raft: g.raft}
	for id, test := range map[string]struct{ route, want string }{
		"NEW": {"POST /v1/hold/{size}", "/v1/hold/5 tilesmanifest"},
		"OLD": {"POST /v1/hold", "/v1/hold manifest"},
	} {
		link, got := g.open(id), make(chan string, 1)
		link.Handle(test.route, Answering(func(r *http.Request) (any, error) {
			body, err := io.ReadAll(r.Body)
			got <- r.URL.Path + " " + string(body)
			return []byte("held\n"), err
		}))
		voter := peer.Member{ID: id, Name: id, Address: link.Self().Address}
		if err := spreader.askToHold(t.Context(), voter, []byte("manifest"), []byte("tiles")); err != nil {
			t.Fatalf("%s: %v", id, err)
		}
		if request := <-got; request != test.want {
			t.Errorf("%s gets %q, want %q", id, request, test.want)
		}
	}
}
