package witness

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/checkpoint"
	"modmirror/sumdb/witness/witnesstest"
)

const logName = "sum.example.com"

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// testLog has 100 records. Logs with one name have one key, so different contents make a fork.
type testLog struct {
	key    string
	signer note.Signer
	hashes []tlog.Hash
}

func newLog(name, content string) *testLog {
	private, key, _ := note.GenerateKey(bytes.NewReader(make([]byte, 32)), name)
	l := &testLog{key: key, signer: must(note.NewSigner(private))}
	for i := range int64(100) {
		l.hashes = append(l.hashes, must(tlog.StoredHashes(i, fmt.Append(nil, content, i), l))...)
	}
	return l
}

func (l *testLog) ReadHashes(indexes []int64) (hashes []tlog.Hash, _ error) {
	for _, i := range indexes {
		hashes = append(hashes, l.hashes[i])
	}
	return hashes, nil
}

func (l *testLog) text(size int64) string {
	return checkpoint.Format(l.signer.Name(), tlog.Tree{N: size, Hash: must(tlog.TreeHash(size, l))})
}

// request asks for at least need cosignatures.
func (l *testLog) request(size int64, need int) Request {
	return Request{
		Name: l.signer.Name(), Size: size, Checkpoint: must(note.Sign(&note.Note{Text: l.text(size)}, l.signer)),
		Prove:  func(_ context.Context, old int64) (tlog.TreeProof, error) { return tlog.ProveTree(size, old, l) },
		Enough: func(keys []string) bool { return len(keys) >= need },
	}
}

// world is a log and a group of the witnesses w0, w1 and w2, in simulated time.
type world struct {
	*testLog
	t         *testing.T
	group     *Group
	witnesses []*witnesstest.Witness
	specs     []Spec
	hosts     witnesstest.Transport
	metrics   *prometheus.Registry
	logged    bytes.Buffer
}

func simulate(t *testing.T, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{testLog: newLog(logName, "a"), t: t, hosts: witnesstest.Transport{}, metrics: prometheus.NewRegistry()}
		for _, name := range []string{"w0", "w1", "w2"} {
			x := witnesstest.New(name)
			x.Trust(w.key)
			w.witnesses, w.hosts[name] = append(w.witnesses, x), x
			w.specs = append(w.specs, Spec{x.Key(), "https://secret:secret@" + name + "/secret"})
		}
		w.group = New(Config{Witnesses: w.specs, Transport: w.hosts, Metrics: w.metrics, Log: slog.New(slog.NewTextHandler(&w.logged, nil))})
		defer w.group.Close()
		test(t, w)
	})
}

// fromOtherNode submits req to the first n witnesses through another group.
func (w *world) fromOtherNode(n int, req Request) {
	w.t.Helper()
	g := New(Config{Witnesses: w.specs[:n], Transport: w.hosts})
	defer g.Close()
	if _, err := g.Cosign(w.t.Context(), req); err != nil {
		w.t.Fatal(err)
	}
}

// succeeds checks that Cosign returns exactly n cosignatures after wait.
func (w *world) succeeds(req Request, n int, wait time.Duration) []byte {
	w.t.Helper()
	start := time.Now()
	msg, err := w.group.Cosign(w.t.Context(), req)
	if err != nil || len(checkpoint.Cosigners(msg, w.group.Keys())) != n || bytes.Count(msg, []byte("—")) != 1+n || time.Since(start) != wait {
		w.t.Fatalf("Cosign(%d) = %s, %v after %v, want %d cosignatures after %v", req.Size, msg, err, time.Since(start), n, wait)
	}
	synctest.Wait()
	return msg
}

// fails checks that Cosign fails in time, with this class only, and reveals no credentials.
func (w *world) fails(req Request, class error, text string) {
	w.t.Helper()
	start := time.Now()
	msg, err := w.group.Cosign(w.t.Context(), req)
	if msg != nil || !errors.Is(err, class) || errors.Is(err, ErrAhead) == errors.Is(err, artifact.ErrUnavailable) ||
		!strings.Contains(err.Error(), text) || time.Since(start) > timeout {
		w.t.Fatalf("Cosign(%d) = %s, %v after %v, want %q and %q", req.Size, msg, err, time.Since(start), class, text)
	}
	synctest.Wait()
	if all := err.Error() + w.logged.String(); strings.Contains(all, "secret") {
		w.t.Errorf("credentials in %s", all)
	}
}

// count returns the requests with the outcome o, of all witnesses.
func (w *world) count(o outcome) (n int) {
	for _, m := range must(w.metrics.Gather())[0].Metric {
		if m.Label[0].GetValue() == string(o) {
			n += int(m.Counter.GetValue())
		}
	}
	return n
}

func delayed(d time.Duration, h http.Handler) http.HandlerFunc {
	return func(rw http.ResponseWriter, r *http.Request) {
		select {
		case <-time.After(d):
			h.ServeHTTP(rw, r)
		case <-r.Context().Done():
		}
	}
}

var hanging = delayed(time.Hour, nil)

func replying(status int, body string) http.HandlerFunc {
	return func(rw http.ResponseWriter, _ *http.Request) {
		rw.WriteHeader(status)
		io.WriteString(rw, body)
	}
}
