package peer

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestMissingFounderIsLoggedAfterStartGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		n := &bootstrapper{config: FormConfig{Log: slog.New(slog.NewTextHandler(&log, nil))}, started: time.Now()}

		n.warnIfLate("missing")
		if log.Len() > 0 {
			t.Errorf("log at the start = %q, want nothing", &log)
		}

		time.Sleep(startGrace)
		n.warnIfLate("missing")
		if !strings.Contains(log.String(), "level=WARN msg=missing") {
			t.Errorf("log after %v = %q, want a warning", startGrace, &log)
		}
	})
}
