package sumdb

import (
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestClusterCommitsOnePolledHeadAnHour(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const nodes, hours = 9, 24
		l := newLab(t, 3, nil)
		l.tiles.sync = func(*os.File) error { return nil }
		for range nodes {
			background(t, l.reopen(t, func(c *Config) { c.Direct = l.src }))
			time.Sleep(time.Hour / nodes)
		}

		polls := l.src.Count("latest")
		for range hours * 60 {
			l.src.Grow(1)
			time.Sleep(time.Minute)
		}
		polls = l.src.Count("latest") - polls

		sizes := append(l.cat.Commits(), l.src.Size())
		t.Logf("%d heads, %d polls", len(sizes)-1, polls)
		if len(sizes) > hours*5/4 || polls > nodes*hours*5/4 {
			t.Errorf("%d heads and %d polls, want about %d and %d", len(sizes)-1, polls, hours, nodes*hours)
		}
		for i := range len(sizes) - 1 {
			if minutes := sizes[i+1] - sizes[i]; minutes > 68 {
				t.Errorf("head %d was the newest for %d minutes, want about an hour", sizes[i], minutes)
			}
		}
	})
}

func TestPollSoonAfterTheHeadMoved(t *testing.T) {
	t.Parallel()
	// pollAfter has a lookup move the head to 4 records, calls change, and waits for the next poll.
	pollAfter := func(t *testing.T, change func(*lab)) Status {
		l := newLab(t, 3, nil)
		background(t, l.DB)
		time.Sleep(40 * time.Minute)
		l.seed(t, "kept")
		l.src.Grow(6)
		change(l)
		time.Sleep(30 * time.Minute)

		s, err := l.Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	run := func(name string, f func(*testing.T)) { t.Run(name, func(t *testing.T) { synctest.Test(t, f) }) }

	run("confirms the head", func(t *testing.T) {
		if s := pollAfter(t, func(*lab) {}); s.Size != 4 || time.Since(s.Checked) > 30*time.Minute {
			t.Errorf("%d records, checked %v ago, want 4, checked by the poll", s.Size, time.Since(s.Checked))
		}
	})

	run("commits the signature of a new key", func(t *testing.T) {
		if s := pollAfter(t, func(l *lab) { l.src.AddKey() }); s.Size != 10 {
			t.Errorf("%d records, want 10", s.Size)
		}
	})

	run("finds a fork", func(t *testing.T) {
		s := pollAfter(t, func(l *lab) {
			fork := l.src.Fork(3)
			fork.Grow(10)
			l.src.AnswerAs(fork)
		})
		if !s.Forked {
			t.Error("the database is not frozen")
		}
	})
}
