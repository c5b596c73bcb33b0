package bounded

import (
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

func TestReadAll(t *testing.T) {
	if data, err := ReadAll(strings.NewReader("abc"), 3); string(data) != "abc" || err != nil {
		t.Errorf("at the limit: %q, %v", data, err)
	}

	long := strings.NewReader("abcdef")
	if data, err := ReadAll(long, 3); data != nil || !IsTooLarge(err) || err.Error() != "more than 3 bytes" {
		t.Errorf("above the limit: %q, %v", data, err)
	}
	if long.Len() != 2 {
		t.Errorf("%d bytes are unread, want 2", long.Len())
	}

	broken := io.MultiReader(strings.NewReader("a"), iotest.ErrReader(io.ErrUnexpectedEOF))
	if data, err := ReadAll(broken, 3); data != nil || err != io.ErrUnexpectedEOF || IsTooLarge(err) {
		t.Errorf("a broken stream: %q, %v", data, err)
	}
}

// slowReader needs this time for each byte.
type slowReader time.Duration

func (r slowReader) Read([]byte) (int, error) {
	time.Sleep(time.Duration(r))
	return 1, nil
}

func TestWatchdog(t *testing.T) {
	for name, test := range map[string]struct {
		minBytes        int
		sender, caller  time.Duration // for each byte
		stopped, stalls bool
	}{
		"a silent sender":    {minBytes: 1, sender: 11 * time.Second, stalls: true},
		"a byte in time":     {minBytes: 1, sender: 9 * time.Second},
		"a trickling sender": {minBytes: 4, sender: 3 * time.Second, stalls: true},
		"just fast enough":   {minBytes: 3, sender: 3 * time.Second},
		"a slow caller":      {minBytes: 3, caller: 2 * time.Hour},
		"after Stop":         {minBytes: 1, sender: time.Minute, stopped: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var stalled atomic.Bool
			w := NewWatchdog(10*time.Second, test.minBytes, func() { stalled.Store(true) })
			if test.stopped {
				w.Stop()
			}

			for range 10 {
				time.Sleep(test.caller)
				_, _ = w.Read(slowReader(test.sender), make([]byte, 1))
			}

			if stalled.Load() != test.stalls {
				t.Errorf("%s: stalled = %v, want %v", name, stalled.Load(), test.stalls)
			}
		})
	}
}
