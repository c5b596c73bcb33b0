package witness

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/checkpoint"
	"modmirror/sumdb/witness/witnesstest"
)

func TestBadAnswers(t *testing.T) {
	l, w0 := newLog(logName, "a"), witnesstest.New("w0")
	otherKey := witnesstest.New("w0")
	otherKey.Trust(must(note.NewEd25519VerifierKey(logName, make([]byte, 32))))
	attempts := 0
	for name, tt := range map[string]struct {
		handler http.Handler
		want    string
	}{
		"no host":          {nil, "is not reachable"},
		"hangs":            {hanging, "has not responded"},
		"unknown log":      {w0, "does not know the log"},
		"other log key":    {otherKey, "does not trust"},
		"redirect":         {http.RedirectHandler("https://w1/add-checkpoint", http.StatusTemporaryRedirect), "redirects"},
		"login":            {replying(401, "secret"), "refuses the request"},
		"rate limit":       {replying(429, ""), "is failing or overloaded"},
		"web page":         {replying(200, "<html>\x1b"), "sent no valid"},
		"replay":           {replying(200, w0.Cosignature(l.text(8))), "sent no valid"},
		"other witness":    {replying(200, witnesstest.New("w1").Cosignature(l.text(9))), "sent no valid"},
		"extended note":    {replying(200, "\n"+w0.Cosignature(string(l.request(9, 0).Checkpoint))), "sent no valid"},
		"negative size":    {replying(409, "-1\n"), "reports a conflict"},
		"overflowing size": {replying(409, "9223372036854775808\n"), "reports a conflict"},
		"same size":        {replying(409, "0\n"), "reports a conflict"},
		"no proof to fail": {replying(422, ""), "refuses the request"},
		"changing size": {http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			attempts++
			replying(409, fmt.Sprintln(attempts))(rw, r)
		}), "reports another size"},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *world) {
				w.hosts["w0"] = tt.handler
				w.fails(w.request(9, 3), artifact.ErrUnavailable, "w0 "+tt.want)
				w.hosts["w0"] = w.witnesses[0]
				w.succeeds(w.request(10, 3), 3, 0)
			})
		})
	}
}

func TestUnknownSignaturesAreDropped(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		own := w.witnesses[0].Cosignature(w.text(1))
		w.hosts["w0"] = replying(200, "— w0 "+strings.Repeat("A", 4000)+"\n"+w.witnesses[1].Cosignature("other\n")+own+own)
		w.succeeds(w.request(1, 3), 3, 0)
	})
}

func TestMissingProofIsAnOutage(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.succeeds(w.request(1, 3), 3, 0)
		req := w.request(2, 2)
		req.Prove = func(context.Context, int64) (tlog.TreeProof, error) { return nil, fs.ErrNotExist }
		w.fails(req, artifact.ErrUnavailable, "this node cannot make")
		if _, err := w.group.Cosign(t.Context(), req); errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%v would be a 404", err)
		}
	})
}

func TestOverHTTP(t *testing.T) {
	l, w := newLog(logName, "a"), witnesstest.New("w")
	w.Trust(l.key)
	var endless atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "p" || r.UserAgent() != "agent" || r.URL.Path != "/w/add-checkpoint" {
			t.Errorf("request for %s with %v", r.URL, r.Header)
		}
		w.ServeHTTP(rw, r)
		for endless.Load() && r.Context().Err() == nil {
			rw.Write(make([]byte, 4096))
		}
	}))
	defer server.Close()
	g := New(Config{Witnesses: []Spec{{w.Key(), "http://u:p@" + server.Listener.Addr().String() + "/w"}}, UserAgent: "agent"})
	defer g.Close()
	if _, err := g.Cosign(t.Context(), l.request(1, 1)); err != nil {
		t.Fatal(err)
	}
	endless.Store(true)
	if _, err := g.Cosign(t.Context(), l.request(2, 1)); !strings.Contains(fmt.Sprint(err), "more than 64 KiB") {
		t.Errorf("Cosign with an endless answer = %v", err)
	}
}

// Every accepted answer gives a checkpoint that other nodes accept, and every accepted size has a
// proof.
func FuzzAnswer(f *testing.F) {
	l, w := newLog(logName, "a"), witnesstest.New("w")
	req, v := l.request(9, 1), must(checkpoint.NewWitnessVerifier(w.Key()))
	f.Add(200, []byte(w.Cosignature(l.text(9))))
	f.Add(200, []byte("\n"+w.Cosignature(string(req.Checkpoint))))
	f.Add(409, []byte("7\n"))
	f.Fuzz(func(t *testing.T, status int, body []byte) {
		a := interpret(v, req, 3, status, body)
		valid := len(checkpoint.Cosigners(slices.Concat(req.Checkpoint, []byte(a.line)), []string{w.Key()})) == 1
		if valid != (a.outcome == signed) || valid != (a.problem == "") || a.size < 0 || a.size > req.Size {
			t.Errorf("interpret(%d, %q) = %+v", status, body, a)
		}
	})
}
