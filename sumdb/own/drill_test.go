package own

import (
	"errors"
	"testing"
	"time"
)

// CheckChain says what a takeover then does.
func TestCheckChain(t *testing.T) {
	for title, c := range map[string]struct {
		lose      func(w *world) []string
		continues bool
	}{
		"nothing":           {func(*world) []string { return nil }, true},
		"one newest copy":   {func(w *world) []string { return w.copies(-1)[1:] }, true},
		"before the backup": {func(w *world) []string { return w.copies(0) }, true},
		"after the backup":  {func(w *world) []string { return w.copies(-2) }, false},
		"all but the last":  {func(w *world) []string { return w.names()[:len(w.names())-2] }, false},
		"all":               {(*world).names, false},
	} {
		t.Run(title, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				_, backup := w.lost()
				w.lose(c.lose(w)...)
				restored := w.restore(backup)
				names, errNames := restored.Names(t.Context())
				st, err := restored.State(t.Context())
				check(t, errors.Join(errNames, err))

				err = CheckChain(t.Context(), w, names[0], st.Size, restored.Hashes(t.Context()))
				if c.continues != (err == nil) || err != nil && !errors.Is(err, ErrCannotContinue) {
					t.Errorf("CheckChain() = %v", err)
				}
				if st := restored.restart().status(); c.continues != (st.State == Active) {
					t.Errorf("after the takeover: %+v", st)
				}
			})
		})
	}
}

// Ceph ignores the condition of a write once a bucket has versioning. The advice must work then.
func TestServerBecomesUnconditional(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c := w.newCluster().run().wantVerified(0)
		w.locked(func() { w.unconditional = true })
		time.Sleep(auditEvery + time.Minute)
		c.wantNoHead(1, Active, "remove the option")
		c.restart(withoutOption).wantVerified(1)
	})
}
