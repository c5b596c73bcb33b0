package web

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/guard/ledger"
)

func TestSlowLedgerDelaysNoPageAndIsReadSeldom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var counts int64
		u := NewUseCounter(func(context.Context) ledger.Answer {
			time.Sleep(2 * time.Second)
			counts++
			return ledger.Answer{Rows: []ledger.Row{{Module: "a.org/m", Count: counts}}}
		})
		go u.Run(t.Context())
		synctest.Wait()

		for minute, want := range []int64{0, 1, 1, 1, 1, 2} {
			uses, isPartial := u.Current(t.Context())
			if got := uses["a.org/m"].Downloads; got != want || isPartial != (want == 0) {
				t.Errorf("minute %d: got count %d (partial: %v), want count %d", minute, got, isPartial, want)
			}
			time.Sleep(time.Minute)
		}
	})
}
