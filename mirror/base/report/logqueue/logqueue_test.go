package logqueue

import (
	"fmt"
	"io"
	"io/fs"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// testLog takes delay for each write, and has room for some bytes.
type testLog struct {
	delay time.Duration

	mu   sync.Mutex
	text strings.Builder
	room int
}

func (l *testLog) Write(p []byte) (int, error) {
	time.Sleep(l.delay)
	l.mu.Lock()
	defer l.mu.Unlock()
	n, _ := l.text.Write(p[:min(len(p), l.room)])
	if l.room -= n; n < len(p) {
		return n, &fs.PathError{Op: "write", Path: "/var/log/secret", Err: syscall.ENOSPC}
	}
	return n, nil
}

func (l *testLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func notice(dropped int) []byte { return fmt.Appendf(nil, "%d dropped\n", dropped) }

func wantFault(t *testing.T, q *Queue, want string) {
	t.Helper()
	if got := fmt.Sprint(q.Health.Err()); got != want {
		t.Errorf("the fault is %q, want %q", got, want)
	}
}

func TestHealthyLogHasEachLineAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &testLog{delay: time.Millisecond, room: 100}
		q := New(out, notice)
		defer q.Close()

		for i := range 10 {
			fmt.Fprintln(q, "a")
			if got := strings.Count(out.String(), "a\n"); got != i+1 {
				t.Fatalf("after %d writes, the log has %d lines", i+1, got)
			}
		}
		wantFault(t, q, "<nil>")
	})
}

func TestStalledLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		q, began := New(w, notice), time.Now()
		text := strings.Repeat("a", 1023) + "\n"
		for range maxQueued/len(text) + 7 {
			fmt.Fprint(q, text)
		}
		if waited := time.Since(began); waited > maxWait || q.Health.Dropped() != 7 {
			t.Errorf("the writes have taken %v, and %d are dropped", waited, q.Health.Dropped())
		}
		time.Sleep(stallTime)
		wantFault(t, q, "takes no more lines")

		read := make(chan []byte)
		go func() { all, _ := io.ReadAll(r); read <- all }()
		synctest.Wait()
		wantFault(t, q, "has lost lines within the last minute")
		time.Sleep(dropTime)
		wantFault(t, q, "<nil>")

		fmt.Fprintln(q, "last")
		q.Close()
		w.Close()
		if got := string(<-read); got != strings.Repeat(text, maxQueued/len(text))+"7 dropped\nlast\n" {
			t.Errorf("the log has %d bytes, and ends with %q", len(got), got[len(got)-30:])
		}
	})
}

func TestSlowLogCostsATenthOfTheTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, began := New(&testLog{delay: maxWait / 2, room: 1000}, notice), time.Now()
		defer q.Close()

		var waited time.Duration
		for range 100 {
			before := time.Now()
			fmt.Fprintln(q, "a")
			waited += time.Since(before)
			time.Sleep(maxWait)
		}
		if all := time.Since(began); waited > maxWait+all/waitShare {
			t.Errorf("the writes have taken %v of %v", waited, all)
		}
	})
}

func TestFullDiskLosesNoQueuedLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &testLog{room: 3}
		q := New(out, notice)
		defer q.Close()
		fmt.Fprintln(q, "first")
		fmt.Fprintln(q, "second")
		wantFault(t, q, "cannot be written ("+syscall.ENOSPC.Error()+")")

		out.mu.Lock()
		out.room = 100
		out.mu.Unlock()
		time.Sleep(2 * retryEvery)
		wantFault(t, q, "<nil>")
		if got := out.String(); got != "first\nsecond\n" {
			t.Errorf("the log has %q", got)
		}
	})
}

func TestCloseWaitsForLastLinesButNotLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &testLog{delay: closeWait * 2 / 5, room: 100}
		q := New(out, notice)
		for i := range 3 {
			fmt.Fprintln(q, i)
		}

		q.Close()
		if got := out.String(); got != "0\n1\n" {
			t.Errorf("after Close, the log has %q", got)
		}
		<-q.closed
	})
}
