package own

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A busy log always has unsigned records. Only a name whose records stay unsigned is stalled.
func TestMonitorFindsStalledName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var records, signedByLost atomic.Int64
		records.Store(1)
		m := &Monitor{Read: func(context.Context) (*Status, error) {
			n := records.Load()
			return &Status{Records: n, Names: []NameStatus{
				{Key: "busy", State: Active, Signed: n - 1},
				{Key: "lost", State: Active, Signed: signedByLost.Load()},
				{Key: "retired", State: Retired},
			}}, nil
		}}
		go m.Run(t.Context())
		wantStalled := func(key string) {
			t.Helper()
			synctest.Wait()
			st, _ := m.Status(t.Context())
			for _, n := range st.Names {
				if want := n.Key == key; n.Stalled != want || strings.HasSuffix(n.Advice, "GOSUMDB=busy") != want {
					t.Errorf("%+v, want stalled = %v", n, want)
				}
			}
		}
		wantStalled("")
		records.Add(1)
		time.Sleep(stallTime)
		wantStalled("lost")
		signedByLost.Store(2)
		wantStalled("")
	})
}
