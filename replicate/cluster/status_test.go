package cluster

import (
	"encoding/json"
	"testing"
	"time"

	"modmirror/replicate"
	"modmirror/replicate/peer"
)

// A node is complete only if it reports both all blobs and all tiles.
func TestStoredSeq(t *testing.T) {
	for said, want := range map[string]int64{
		`{"blobs":10,"proves":10}`: 10,
		`{"blobs":10,"proves":3}`:  3,
		`{"blobs":2,"proves":10}`:  2,
		`{"blobs":10}`:             0,
	} {
		var s Status
		if err := json.Unmarshal([]byte(said), &s); err != nil {
			t.Fatal(err)
		}
		if got := s.StoredSeq(); got != want {
			t.Errorf("a node that says %s holds all up to %d, want %d", said, got, want)
		}
	}
}

func TestHealthOfPeer(t *testing.T) {
	const ready = `{"ready":"ok","writes":"ok"}`
	fit := replicate.Health{Responding: true, FitToLead: true}
	unfit := replicate.Health{Responding: true}
	readOnly := replicate.Health{Responding: true, CannotWrite: true}
	failedAt := time.Now()

	for _, test := range []struct {
		name, status string
		change       func(*peer.Seen)
		want         replicate.Health
	}{
		{name: "ready", status: ready, want: fit},
		{name: "cannot connect to the leader", status: `{"ready":"ok","writes":"no leader"}`, want: fit},
		{name: "draining", status: `{"ready":"ok","writes":"ok","draining":true}`, want: unfit},
		{name: "full disk", status: `{"ready":"ok","writes":"ok","noBlobs":"the disk is full","cannotWrite":true}`, want: readOnly},
		{name: "failed disk", status: `{"ready":"ok","writes":"it failed","noBlobs":"it failed","cannotWrite":true}`, want: readOnly},
		{name: "slow disk", status: `{"ready":"ok","writes":"ok","slow":"its disk is slow"}`, want: unfit},
		{name: "starting", status: `{"ready":"it has just started","writes":"ok"}`, want: unfit},
		{name: "empty status", status: `{}`, want: unfit},
		{"slow response", ready, func(s *peer.Seen) { s.Last = slowResponseTime }, unfit},
		{"overdue status", ready, func(s *peer.Seen) { s.At = s.At.Add(-slowStatusAge) }, unfit},
		{"down", ready, func(s *peer.Seen) { s.Healthy, s.Since = false, failedAt }, replicate.Health{Since: failedAt}},
		{"one-way link", ready, func(s *peer.Seen) { s.Healthy, s.OneWay = false, true }, replicate.Health{OneWay: true}},
		{"never polled", ready, func(s *peer.Seen) { *s = peer.Seen{Member: s.Member} }, replicate.Health{Unknown: true}},
	} {
		t.Run(test.name, func(t *testing.T) {
			f := &fakeCluster{}
			f.add("a1", 0, *ParseStatus([]byte(test.status)).(*Status))
			if test.change != nil {
				test.change(&f.seen[0])
			}

			test.want.ID, test.want.Name = "a1", "a1"
			if got := f.members().Health("a1"); got != test.want {
				t.Errorf("Health = %+v, want %+v", got, test.want)
			}
		})
	}
}
