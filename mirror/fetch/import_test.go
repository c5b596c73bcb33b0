package fetch

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/base/fairshare"
)

type load struct{ answered atomic.Uint64 }

func (l *load) Answered() uint64 { return l.answered.Load() }

func TestImportYieldsToClients(t *testing.T) {
	const rounds = 10
	for _, tt := range []struct {
		name            string
		requests        uint64
		ago, work, want time.Duration
	}{
		{"without clients, all run at once", 0, 0, time.Millisecond, time.Millisecond},
		{"after the last client, all run at once", 1, importQuiet, time.Millisecond, time.Millisecond},
		{"beside clients, they take turns without a pause", 1e6, 0, time.Millisecond, rounds * time.Millisecond},
		{"a stalled version loses its turn", 1e6, 0, time.Minute, (rounds-1)*maxImportTurn + time.Minute},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				counts := new(load)
				im := NewImporter(nil, counts.Answered)
				counts.answered.Add(tt.requests)
				im.yieldToClients(t.Context())()
				time.Sleep(tt.ago)

				start, versions := time.Now(), rounds*cap(im.turns)
				fairshare.Each(versions, versions, func(int) {
					defer im.yieldToClients(t.Context())()
					time.Sleep(tt.work)
				})
				if got := time.Since(start); got != tt.want {
					t.Errorf("%d versions took %v, want %v", versions, got, tt.want)
				}
			})
		})
	}
}
