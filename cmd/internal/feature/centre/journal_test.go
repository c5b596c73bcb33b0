package centre

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		later := func() time.Time { time.Sleep(time.Second); return time.Now() }
		var j Journal
		before := later()
		j.start()
		j.Note("old.test/m")

		since := later()
		j.Note("a.test/m/sub")
		if paths, ok := j.changedSince(since); !ok || !slices.Equal(paths, []string{"a.test/m/sub"}) {
			t.Errorf("after = %q, %v", paths, ok)
		}
		if _, ok := j.changedSince(before); ok {
			t.Error("the journal claims to know the time before its start")
		}
		for path, want := range map[string]bool{"a.test/m": false, "a.test/m/sub/x": false, "a.test/n": true, "old.test/m": true} {
			if got := j.isUnchanged(path, since); got != want {
				t.Errorf("isQuiet(%s) = %v", path, got)
			}
		}

		for i := range maxJournal {
			later()
			j.Note(fmt.Sprint("b.test/", i%10))
		}
		if _, ok := j.changedSince(since); ok || j.isUnchanged("a.test/m", since) || len(j.changes) > maxJournal {
			t.Error("a full journal hides the changes that it has dropped")
		}
	})
}
