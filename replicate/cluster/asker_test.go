package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/upstream"
	"modmirror/replicate/peer"
)

// ownerRig is a node that sends its upstream requests to owners.
type ownerRig struct {
	*rig
	asker *Asker
	mu    sync.Mutex
	asked []string // guarded by mu; IDs of the nodes that were asked
}

func newOwnerRig(t *testing.T) *ownerRig {
	g := &ownerRig{rig: newRig(t)}
	g.raft.Members.setTable(peer.NewTable(peer.TableConfig{Link: g.raft.Link, Parse: ParseStatus, Members: func() []peer.Member { return nil }}))
	turns := &Owners{members: g.raft.Members, fetches: func() bool { return true }, checkSpeed: func() error { return nil }, checkUpstream: func(string) error { return nil }}
	g.asker = &Asker{owners: turns, link: g.raft.Link, replica: g.raft.Replica, markUnhealthy: func(string, error) {}, log: discard}
	return g
}

// owner starts a node that answers with the result of say.
func (g *ownerRig) owner(id string, say func() (any, error)) peer.Member {
	g.t.Helper()
	l := g.open(id)
	l.Handle("POST /v1/ask", Answering(func(r *http.Request) (any, error) {
		var q request
		if err := ReadJSON(r, maxRequestSize, &q); err != nil || q.Module != "example.com/m" || artifact.Op(q.Op) != artifact.OpList {
			g.t.Errorf("%s is asked %+v, %v", id, q, err)
		}
		g.mu.Lock()
		g.asked = append(g.asked, id)
		g.mu.Unlock()
		return say()
	}))
	return peer.Member{ID: id, Name: id, Address: l.Self().Address}
}

func (g *ownerRig) tell(t Ranking) (string, bool, error) {
	g.t.Helper()
	g.mu.Lock()
	g.asked = nil
	g.mu.Unlock()
	r := askOwners(g.t.Context(), g.asker, newQueryCall(artifact.OpList, "example.com/m", ""), t)
	return string(r.value.Body), r.final, r.err
}

func saying(body string) func() (any, error) {
	return func() (any, error) { return queryAnswer{Body: []byte(body)}, nil }
}

func refusing(err error) func() (any, error) { return func() (any, error) { return nil, err } }

// If the upstream is silent for one owner, the next node is asked. If an owner's own time limit
// has expired, its error is final.
func TestSilentUpstreamIsOneNodes(t *testing.T) {
	g := newOwnerRig(t)
	next := g.owner("NEXT", saying("next"))
	silent := g.owner("SILENT", refusing(fmt.Errorf("dial upstream.example: %w: %w", artifact.ErrUnavailable, context.DeadlineExceeded)))
	late := g.owner("LATE", refusing(fmt.Errorf("not ready: %w", context.DeadlineExceeded)))
	if body, said, err := g.tell(Ranking{Ahead: []peer.Member{silent, next}}); body != "next" || !said || err != nil {
		t.Errorf("after a silent upstream: %q, %v, %v", body, said, err)
	}
	if _, said, err := g.tell(Ranking{Ahead: []peer.Member{late, next}}); !said || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("after a node that is late: %v, %v", said, err)
	}
}

// The candidates are asked in order until one answers. If none does, this node may fetch itself.
func TestAskInTurn(t *testing.T) {
	g := newOwnerRig(t)
	owner := g.owner("OWNER", saying("it"))
	cannot, absent := g.owner("CANNOT", refusing(artifact.ErrUnavailable)), g.owner("ABSENT", refusing(fs.ErrNotExist))
	bad := g.owner("BAD", func() (any, error) { return []byte("rubbish"), nil })
	silent := peer.Member{ID: "SILENT", Name: "SILENT", Address: "127.0.0.1:1"}
	list := func(m ...peer.Member) []peer.Member { return m }
	for _, test := range []struct {
		name  string
		turn  Ranking
		body  string
		said  bool
		err   error
		asked []string
	}{
		{"the owner says it", Ranking{Ahead: list(owner), Eligible: true}, "it", true, nil, []string{"OWNER"}},
		{"the owner is silent", Ranking{Ahead: list(silent, owner), Eligible: true}, "it", true, nil, []string{"OWNER"}},
		{"the owner is answered no", Ranking{Ahead: list(absent, owner), Eligible: true}, "", true, fs.ErrNotExist, []string{"ABSENT"}},
		{"the owner gets no response", Ranking{Ahead: list(cannot, owner), Eligible: true}, "it", true, nil, []string{"CANNOT", "OWNER"}},
		{"rubbish", Ranking{Ahead: list(bad, owner), Eligible: true}, "it", true, nil, []string{"BAD", "OWNER"}},
		{"nobody can say", Ranking{Ahead: list(cannot, silent), Eligible: true}, "", false, artifact.ErrUnavailable, []string{"CANNOT"}},
		{"it is this node's turn", Ranking{Eligible: true}, "", false, nil, nil},
	} {
		body, said, err := g.tell(test.turn)
		if body != test.body || said != test.said || !errors.Is(err, test.err) || (err == nil) != (test.err == nil) {
			t.Errorf("%s: %q, %v, %v", test.name, body, said, err)
		}
		if !slices.Equal(g.asked, test.asked) {
			t.Errorf("%s: asked %q, want %q", test.name, g.asked, test.asked)
		}
	}
	if n := g.asker.badAnswers.Load(); n != 1 {
		t.Errorf("%d answers were none", n)
	}
}

// fromUpstream returns the error for an upstream that answers with the given status and content
// type.
func fromUpstream(t *testing.T, status int, contentType string) error {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", contentType)
		w.WriteHeader(status)
		io.WriteString(w, "log in\n")
	}))
	defer s.Close()
	l, err := upstream.Parse(s.URL, upstream.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	q := artifact.Question{Op: artifact.OpList, Module: module.Version{Path: "example.com/m"}}
	if _, err = l.Ask(t.Context(), q); err == nil {
		t.Fatalf("%d is no error", status)
	}
	return fmt.Errorf("example.com/m list: %w", err)
}

// An error that may be specific to one node is retried on one more node. If both fail, the error
// is final and names both. Other errors, such as a failed check, are final at once.
func TestUpstreamAnswersOneNodeStrangely(t *testing.T) {
	g := newOwnerRig(t)
	next, absent := g.owner("NEXT", saying("next")), g.owner("ABSENT", refusing(fs.ErrNotExist))
	refused := g.owner("REFUSED", refusing(fmt.Errorf("other bytes: %w", artifact.ErrVerification)))
	for _, test := range []struct {
		status      int
		contentType string
		final       error // error after two nodes fail; nil: the first node's error is final
	}{
		{401, "text/plain", artifact.ErrPolicy}, {403, "text/plain", artifact.ErrPolicy}, {407, "text/plain", nil},
		{200, "text/html", artifact.ErrMalformed}, {302, "text/html", artifact.ErrMalformed}, {418, "text/plain", artifact.ErrMalformed},
	} {
		err := fromUpstream(t, test.status, test.contentType)
		one, two := g.owner(fmt.Sprint("ONE", test.status), refusing(err)), g.owner(fmt.Sprint("TWO", test.status), refusing(err))
		if body, said, err := g.tell(Ranking{Ahead: []peer.Member{one, next}}); body != "next" || !said || err != nil {
			t.Errorf("%d, then the list: %q, %v, %v", test.status, body, said, err)
		}
		if _, said, err := g.tell(Ranking{Ahead: []peer.Member{one, absent}}); !said || !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%d, then 404: %v, %v", test.status, said, err)
		}
		if _, said, err := g.tell(Ranking{Ahead: []peer.Member{one, refused, next}}); !said || !errors.Is(err, artifact.ErrVerification) {
			t.Errorf("%d, then a failed check: %v, %v", test.status, said, err)
		}
		if _, said, err := g.tell(Ranking{Ahead: []peer.Member{one}, Eligible: true}); said || err == nil || !strings.Contains(artifact.FullText(err), one.Name) {
			t.Errorf("%d, and nobody else: %v, %v", test.status, said, err)
		}
		_, said, err := g.tell(Ranking{Ahead: []peer.Member{one, two, next}})
		if test.final == nil {
			if !said || err != nil {
				t.Errorf("%d twice, then the list: %v, %v", test.status, said, err)
			}
			continue
		}
		if !said || !errors.Is(err, test.final) || artifact.IsNodeSpecific(err) || !strings.Contains(err.Error(), one.Name) || !strings.Contains(err.Error(), two.Name) {
			t.Errorf("%d twice: %v, %v", test.status, said, err)
		}
	}
	for _, status := range []int{404, 410, 451} {
		if _, said, err := g.tell(Ranking{Ahead: []peer.Member{g.owner(fmt.Sprint("FINAL", status), refusing(fromUpstream(t, status, "text/plain"))), next}}); !said || err == nil {
			t.Errorf("%d is not final: %v, %v", status, said, err)
		}
	}
	if _, said, err := g.tell(Ranking{Ahead: []peer.Member{g.owner("POLICY", refusing(artifact.ErrPolicy)), next}}); !said || !errors.Is(err, artifact.ErrPolicy) {
		t.Errorf("a node's own policy is not final: %v, %v", said, err)
	}
}
