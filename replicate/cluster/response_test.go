package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/peer"
)

// An error with a class is the peer's answer. Any other failure is no answer, so another node is
// asked.
func TestReadAnswer(t *testing.T) {
	for _, test := range []struct {
		name  string
		write func(w http.ResponseWriter)
		body  string
		said  bool
		err   error // nil: none
	}{
		{"success", func(w http.ResponseWriter) { io.WriteString(w, "it") }, "it", true, nil},
		{"absent", func(w http.ResponseWriter) { SendError(w, fs.ErrNotExist) }, "", true, fs.ErrNotExist},
		{"conflict", func(w http.ResponseWriter) { SendError(w, artifact.ErrConflict) }, "", true, artifact.ErrConflict},
		{"no quorum", func(w http.ResponseWriter) { SendError(w, artifact.ErrNoQuorum) }, "", true, artifact.ErrNoQuorum},
		{"a class of later", func(w http.ResponseWriter) { w.Header().Set(classHeader, "lunch") }, "", true, artifact.ErrUnavailable},
		{"404 without a class", func(w http.ResponseWriter) { http.NotFound(w, nil) }, "", false, artifact.ErrUnavailable},
		{"about to stop", func(w http.ResponseWriter) { w.WriteHeader(503) }, "", false, artifact.ErrUnavailable},
		{"endless", func(w http.ResponseWriter) { w.Write(make([]byte, maxResponseSize+1)) }, "", false, artifact.ErrUnavailable},
	} {
		w := httptest.NewRecorder()
		test.write(w)
		body, said, err := ReadAnswer(w.Result())
		if string(body) != test.body || said != test.said || (err == nil) != (test.err == nil) || !errors.Is(err, test.err) {
			t.Errorf("%s: %.20q, %v, %v", test.name, body, said, err)
		}
		if errors.Is(err, fs.ErrNotExist) && test.err != fs.ErrNotExist {
			t.Errorf("%s: it says that something does not exist", test.name)
		}
	}
	for err, want := range map[error]bool{errDraining: false, artifact.ErrMalformed: true, nil: true} {
		w := httptest.NewRecorder()
		Answering(func(*http.Request) (any, error) { return []byte("x"), err }).ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
		if _, said, got := ReadAnswer(w.Result()); said != want || (got == nil) != (err == nil) {
			t.Errorf("%v arrives as %v, %v", err, said, got)
		}
	}
}

// The wait for a node ends when it stops answering status requests.
func TestWhileAlive(t *testing.T) {
	g := newRig(t)
	other := g.open("OTHER")
	other.Handle("GET /v1/status", Answering(func(*http.Request) (any, error) {
		return Status{MemberView: MemberView{ID: "OTHER"}}, nil
	}))
	m := peer.Member{ID: "OTHER", Name: "other", Address: other.Self().Address}
	table := peer.NewTable(peer.TableConfig{Link: g.raft.Link, Parse: ParseStatus, Interval: 10 * time.Millisecond, Members: func() []peer.Member { return []peer.Member{m} }})
	g.raft.Members.setTable(table)
	running, stop := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); table.Run(running) }()
	defer func() { stop(); <-done }()
	poll.WaitFor(t, "the status of the other node", func() bool {
		s, _, ok := g.raft.Members.LastStatus("OTHER")
		return ok && s.ID == "OTHER"
	})
	if err := g.raft.Members.Refused(); err != nil {
		t.Errorf("a node that is well is shunned: %v", err)
	}
	ctx, cancel := g.raft.Members.WhileAlive(t.Context(), m)
	defer cancel()
	other.Close()
	<-ctx.Done()
	if err := context.Cause(ctx); !errors.Is(err, artifact.ErrUnavailable) || !strings.Contains(err.Error(), "other") {
		t.Errorf("the cause is %v", err)
	}
}

// A body may reach the limit. One byte more is refused, and the rest is not read.
func TestReadBody(t *testing.T) {
	for size, ok := range map[int]bool{0: true, 9: true, 10: true, 11: false, 1 << 20: false} {
		body := strings.NewReader(strings.Repeat("x", size))
		b, err := ReadBody(httptest.NewRequest("POST", "/", body), 10)
		if (err == nil) != ok || ok && len(b) != size || err != nil && !errors.Is(err, artifact.ErrMalformed) {
			t.Errorf("%d bytes: %d, %v", size, len(b), err)
		}
		if size > 1<<16 && body.Len() < size-1<<16 {
			t.Errorf("of %d bytes %d were read", size, size-body.Len())
		}
	}
	broken := io.MultiReader(strings.NewReader("x"), &failing{})
	if _, err := ReadBody(httptest.NewRequest("POST", "/", broken), 10); !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("a body that breaks off: %v", err)
	}
}

type failing struct{}

func (*failing) Read([]byte) (int, error) { return 0, fmt.Errorf("cut: %w", io.ErrUnexpectedEOF) }

func TestMovedBranchReachesPeer(t *testing.T) {
	w := httptest.NewRecorder()
	SendError(w, artifact.MayHaveMoved(artifact.ErrUnavailable))

	if _, _, err := ReadAnswer(w.Result()); !artifact.IsFailure(err) || artifact.CodesOf(err) != "may-have-moved" {
		t.Errorf("got %v with codes %q, want a failure with may-have-moved", err, artifact.CodesOf(err))
	}
}

func TestErrorCodesReachPeer(t *testing.T) {
	const want = "elsewhere no-zip search-failed"
	w := httptest.NewRecorder()
	SendError(w, artifact.Absence{Text: "any wording", Codes: want})

	_, _, err := ReadAnswer(w.Result())
	if got := artifact.CodesOf(err); got != want {
		t.Errorf("got codes %q, want %q", got, want)
	}
}
