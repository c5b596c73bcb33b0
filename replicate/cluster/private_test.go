package cluster

import (
	"context"
	"errors"
	"net/http"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/requests"
	"modmirror/replicate/peer"
)

// telling is a Mirror that answers and counts all queries.
type telling struct {
	Mirror
	asked int
}

func (m *telling) QueryForPeer(context.Context, artifact.Op, string, string) (artifact.Answer, error) {
	m.asked++
	return artifact.Answer{Body: []byte("v1.0.0\n")}, nil
}

func (m *telling) FetchForPeer(context.Context, module.Version, artifact.Kind) (artifact.Manifest, error) {
	m.asked++
	return artifact.Manifest{}, nil
}

// A node asks its upstream for a module only if it agrees with the requesting node on whether the
// module is private. Otherwise the name of a private module would go to a public upstream.
func TestPrivateNamesAmongNodes(t *testing.T) {
	for _, test := range []struct {
		name        string
		asker, here bool
		err         error
		asked       int
	}{
		{"a public module", false, false, nil, 1},
		{"a private module", true, true, nil, 1},
		{"the other node lacks the entry", true, false, artifact.ErrUnavailable, 0},
		{"this node lacks the entry", false, true, artifact.ErrPolicy, 0},
	} {
		g := newOwnerRig(t)
		g.asker.isPrivate = func(string) bool { return test.asker }
		m := &telling{}
		s := &server{mirror: m, requests: requests.NewList(requests.Config{}), isPrivate: func(string) bool { return test.here }}
		l := g.open("OWNER")
		l.Handle("POST /v1/ask", Answering(func(r *http.Request) (any, error) { return s.answerQuery(r) }))
		r := askOwners(t.Context(), g.asker, newQueryCall(artifact.OpList, "example.com/m", ""), Ranking{Ahead: []peer.Member{{ID: "OWNER", Name: "OWNER", Address: l.Self().Address}}})
		if said := errors.Join(r.err); !errors.Is(said, test.err) || (said == nil) != (test.err == nil) || m.asked != test.asked {
			t.Errorf("%s: %v after %d questions, want %v after %d", test.name, said, m.asked, test.err, test.asked)
		}
	}
}
