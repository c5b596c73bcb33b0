package sumdb

import (
	"errors"
	"os"
	"syscall"
	"testing"

	"modmirror/mirror/artifact"
)

// A node with a full disk answers lookups, also of new records, and publishes nothing. Once there
// is space, it stores the buffered tiles.
func TestLookupsNeedNoDisk(t *testing.T) {
	t.Parallel()
	l := newLab(t, 3000, nil)
	l.seed(t, "kept")
	l.src.Grow(2000)
	for _, m := range []string{"old", "new"} {
		l.add(mv("example.com/" + m + "@v1.0.0"))
	}
	l.wg.Wait()
	l.tiles.sync = func(*os.File) error { return syscall.ENOSPC }
	c := newGoClient(t, l, l.config.Key, nil)
	wantLines(t, c, mv("example.com/old@v1.0.0"))
	wantLines(t, newGoClient(t, l, l.config.Key, c.Head), mv("example.com/new@v1.0.0"))
	if _, err := l.Record(t.Context(), mv("example.com/old@v1.0.0")); !errors.Is(err, artifact.ErrNoSpace) {
		t.Errorf("Record: %v, want no space: its tiles are not durable", err)
	}
	l.wg.Wait() // for writes in the background
	l.tiles.sync = (*os.File).Sync
	want(t, l.DB, mv("example.com/old@v1.0.0"))
	if n := len(l.tiles.buffered); n != 0 {
		t.Errorf("%d tiles are in memory only", n)
	}
	wantLines(t, newGoClient(t, l.offline(t), l.config.Key, nil), mv("example.com/kept@v1.0.0"))
}
