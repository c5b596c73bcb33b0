package cluster

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

// If a voter does not take the bytes, or is slow, the next one is asked. If there are too few in the end, the request can be tried again.
func TestSpreadGoesOn(t *testing.T) {
	for name, test := range map[string]struct {
		need    int
		targets string
		acks    int
		asked   int
		took    time.Duration
	}{
		"one of two":           {1, "no yes", 1, 2, 0},
		"the first is enough":  {1, "yes yes", 1, 1, 0},
		"two of two":           {2, "no yes", 1, 2, 0},
		"one of none":          {1, "", 0, 0, 0},
		"one hangs":            {1, "hangs yes", 1, 2, slowUploadTime + 2*time.Second}, // the blob's size adds 2 s to the wait
		"none is needed":       {0, "no yes", 0, 0, 0},
		"the others hang, too": {2, "hangs hangs yes yes", 2, 4, 2 * (slowUploadTime + 2*time.Second)},
	} {
		synctest.Test(t, func(t *testing.T) {
			var targets []peer.Member
			for _, id := range strings.Fields(test.targets) {
				targets = append(targets, peer.Member{ID: id})
			}
			var asked atomic.Int64
			begin := time.Now()
			s := spread(t.Context(), artifact.Ref{Size: 2 * slowUploadRate}, targets, test.need, func(ctx context.Context, m peer.Member) (artifact.Ack, error) {
				asked.Add(1)
				switch m.ID {
				case "no":
					return artifact.Ack{}, artifact.ErrVerification
				case "hangs":
					<-ctx.Done()
					return artifact.Ack{}, ctx.Err()
				}
				return artifact.Ack{Node: m.ID}, nil
			})
			acks, err := s.Wait(t.Context())
			if len(acks) != test.acks || (err == nil) != (test.acks == test.need) || err != nil && !errors.Is(err, artifact.ErrUnavailable) {
				t.Errorf("%s: %v, %v", name, acks, err)
			}
			if took := time.Since(begin); took != test.took || int(asked.Load()) != test.asked {
				t.Errorf("%s: %d were asked in %v, want %d in %v", name, asked.Load(), took, test.asked, test.took)
			}
		})
	}
}

// After Cancel, no send reads the bytes.
func TestSpreadIsCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reading := atomic.Int64{}
		send := func(ctx context.Context, _ peer.Member) (artifact.Ack, error) {
			reading.Add(1)
			defer reading.Add(-1)
			<-ctx.Done()
			time.Sleep(time.Second)
			return artifact.Ack{}, ctx.Err()
		}
		s := spread(t.Context(), artifact.Ref{}, []peer.Member{{ID: "a"}, {ID: "b"}}, 2, send)
		synctest.Wait()
		if n := reading.Load(); n != 2 {
			t.Errorf("%d read", n)
		}
		s.Cancel()
		if n := reading.Load(); n != 0 {
			t.Errorf("%d read after the end", n)
		}
	})
}
