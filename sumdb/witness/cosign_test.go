package witness

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/checkpoint"
	"modmirror/sumdb/witness/witnesstest"
)

func TestCosignRemembersSizePerLog(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		second := newLog("second.example.com", "b")
		for _, x := range w.witnesses {
			x.Trust(second.key)
		}
		for _, size := range []int64{0, 0, 1, 7, 7, 32} {
			msg := w.succeeds(w.request(size, 2), 3, 0)
			if tree, err := checkpoint.Open(must(note.NewVerifier(w.key)), msg); err != nil || tree != w.witnesses[2].Tree(logName) {
				t.Fatalf("checkpoint of %d records = %v, %v", size, tree, err)
			}
			w.succeeds(second.request(2*size, 2), 3, 0)
		}
		w.fromOtherNode(2, w.request(40, 2))
		w.succeeds(w.request(41, 2), 3, 0)
		if w.count(stale) != 2 || w.count(signed) != 39 || w.logged.Len() > 0 || w.witnesses[0].Contradictions() != nil {
			t.Errorf("%d stale and %d cosigned, want 2 and 39, no contradiction and no log\n%s", w.count(stale), w.count(signed), &w.logged)
		}
	})
}

func TestOldCosignaturesDoNotCount(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		req := w.request(5, 2)
		req.Checkpoint = append(w.succeeds(req, 3, 0), witnesstest.New(logName).Cosignature(w.text(5))...)
		w.hosts["w0"] = replying(200, "")
		w.succeeds(req, 2, 0)
		w.witnesses[1].SetDown(true)
		w.fails(req, artifact.ErrUnavailable, "1 of 3 witnesses")
	})
}

func TestHangingMinorityAddsNoDelay(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.hosts["w0"] = hanging
		w.succeeds(w.request(1, 2), 2, grace)
		for i, pause := range []time.Duration{0, time.Second, timeout, time.Minute, 0} {
			time.Sleep(pause)
			w.succeeds(w.request(int64(2+i), 2), 2, 0)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		w.hosts["w0"] = w.witnesses[0]
		w.succeeds(w.request(9, 3), 3, 0)
		if log := w.logged.String(); strings.Count(log, "\n") != 2 || !strings.Contains(log, "cosigns again") {
			t.Errorf("want one line for the outage and one for its end:\n%s", log)
		}
	})
}

func TestGraceIsForQuickWitnesses(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.hosts["w0"] = delayed(time.Second, w.witnesses[0])
		w.hosts["w1"] = delayed(time.Second+grace/2, w.witnesses[1])
		w.hosts["w2"] = delayed(2*time.Second, w.witnesses[2])
		w.succeeds(w.request(1, 1), 2, time.Second+grace)
		time.Sleep(time.Minute)
		w.succeeds(w.request(2, 1), 2, time.Second+grace/2)
	})
}

func TestSlowWitnessSkipsToNewestCheckpoint(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		var requests atomic.Int32
		w.hosts["w0"] = http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
			requests.Add(1)
			delayed(timeout-time.Second, w.witnesses[0])(rw, r)
		})
		w.succeeds(w.request(1, 2), 2, grace)
		for size := int64(2); size <= 10; size++ {
			w.succeeds(w.request(size, 2), 2, 0)
		}
		if n := requests.Load(); n != 1 {
			t.Errorf("%d requests in flight, want 1", n)
		}
		time.Sleep(time.Minute)
		if size := w.witnesses[0].Tree(logName).N; size != 10 || requests.Load() != 2 {
			t.Errorf("the witness has %d records after %d requests, want 10 after 2", size, requests.Load())
		}
	})
}

func TestConcurrentCallersAllGetAnswers(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.hosts["w0"] = delayed(time.Second, w.witnesses[0])
		var callers sync.WaitGroup
		for size := range int64(4) {
			callers.Go(func() {
				if _, err := w.group.Cosign(t.Context(), w.request(size, 3)); err != nil {
					t.Error(err)
				}
			})
			synctest.Wait()
		}
		callers.Wait()
	})
}

func TestAhead(t *testing.T) {
	for want, size := range map[string]int64{"w0 already has 11 records": 11, "w0 has a different tree at 10": 10, "w0 has a different tree at 9": 9} {
		fork := newLog(logName, "fork")
		t.Run("majority/"+want, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *world) {
				w.fromOtherNode(2, fork.request(size, 2))
				w.hosts["w2"] = hanging
				start := time.Now()
				w.fails(w.request(10, 2), ErrAhead, want)
				if seen := w.witnesses[0].Contradictions(); (len(seen) == 1) != (size <= 10) || time.Since(start) > 0 {
					t.Errorf("contradictions %q after %v", seen, time.Since(start))
				}
			})
		})
		t.Run("minority/"+want, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *world) {
				w.fromOtherNode(1, fork.request(size, 1))
				req := w.request(10, 2)
				w.succeeds(req, 2, 0)
				w.hosts["w0"], req.All = delayed(time.Second, w.witnesses[0]), true
				w.fails(req, ErrAhead, want)
				w.witnesses[1].SetDown(true)
				w.fails(w.request(10, 2), artifact.ErrUnavailable, want)
				w.fails(w.request(10, 4), artifact.ErrUnavailable, want)
			})
		})
	}
}

func TestOlderCheckpointIsBehind(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.succeeds(w.request(9, 2), 3, 0)
		w.fails(w.request(8, 2), ErrAhead, "already has 9 records")
		w.succeeds(w.request(10, 3), 3, 0)
	})
}

func TestAllWaitsForSilentWitness(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		req := w.request(1, 2)
		w.hosts["w0"], req.All = hanging, true
		w.succeeds(req, 2, timeout)
	})
}

func TestCancelAndClose(t *testing.T) {
	simulate(t, func(t *testing.T, w *world) {
		w.hosts["w0"] = hanging
		start := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := w.group.Cosign(ctx, w.request(1, 3)); !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("Cosign = %v, want a timeout", err)
		}
		time.AfterFunc(time.Second, w.group.Close)
		w.fails(w.request(2, 3), artifact.ErrUnavailable, "stopping")
		w.fails(w.request(3, 0), artifact.ErrUnavailable, "stopping")
		w.group.Close()
		if time.Since(start) != 2*time.Second || w.logged.Len() > 0 {
			t.Errorf("closed after %v, want 2s and no log\n%s", time.Since(start), &w.logged)
		}
	})
}

func TestNoWitnesses(t *testing.T) {
	g := New(Config{})
	defer g.Close()
	req := newLog(logName, "a").request(1, 0)
	if msg, err := g.Cosign(t.Context(), req); err != nil || !bytes.Equal(msg, req.Checkpoint) || len(g.Keys()) > 0 {
		t.Errorf("Cosign = %s, %v, want the checkpoint", msg, err)
	}
	req.Size++
	if _, err := g.Cosign(t.Context(), req); err == nil {
		t.Error("a checkpoint of another size is accepted")
	}
}
