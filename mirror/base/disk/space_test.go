package disk

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
)

// fakeSpace returns a Space whose usage the test sets.
func fakeSpace(r *Usage) (*Space, *bytes.Buffer) {
	logs := new(bytes.Buffer)
	d := NewSpace("/data", func(r Usage) (bytes, files uint64) { return r.Total / 20, r.Files / 20 }, slog.New(slog.NewTextHandler(logs, nil)))
	d.readUsage = func(string) (Usage, bool) { return *r, true }
	return d, logs
}

// A disk is reported as low before it is full, once per change. A state ends only with clearly
// more free space, so a disk at the limit does not flood the log.
func TestSpaceStates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const gb = 1e9
		sound := Usage{Free: 60 * gb, Total: 100 * gb, FreeFiles: 50_000, Files: 100_000}
		r := sound
		d, logs := fakeSpace(&r)
		for _, step := range []struct {
			name  string
			set   func()
			state string
			log   string // "": nothing
			err   string
		}{
			{"room", func() {}, "", "", ""},
			{"just low", func() { r.Free = 5*gb - 1 }, "low", "level=WARN msg=\"disk space is low", ""},
			{"at the border", func() { r.Free = 5*gb + 1 }, "low", "", ""},
			{"lower", func() { r.Free = gb }, "low", "", ""},
			{"full", func() { r.Free = maxReserve - 1 }, "full", "level=ERROR msg=\"the disk is full", "no space: need more than 104.9 MB for the log and the catalog, have 104.9 MB and 50000 files free"},
			{"at that border", func() { r.Free = maxReserve + 1 }, "full", "", "no space"},
			{"not full", func() { r.Free = maxReserve * 3 / 2 }, "low", "level=INFO msg=\"the disk is no longer full", ""},
			{"not low", func() { r.Free = 7 * gb }, "", "level=INFO msg=\"disk space is no longer low", ""},
			{"few files", func() { r.FreeFiles = 4_999 }, "low", "level=WARN msg=\"disk space is low", ""},
			{"no files", func() { r.FreeFiles = 0 }, "full", "level=ERROR msg=\"the disk is full", "need more than 1000 files, have 7.0 GB and 0 files free"},
			{"files again", func() { r = sound }, "", "level=INFO msg=\"the disk is no longer full", ""},
			{"any number of files", func() { r.Files, r.FreeFiles = 0, 0 }, "", "", ""},
			{"full at once", func() { r.Free = 0 }, "full", "level=ERROR msg=\"the disk is full", "have 0 B"},
		} {
			step.set()
			time.Sleep(measureInterval)
			logs.Reset()
			if got := d.State(); got != step.state {
				t.Errorf("%s: the state is %q, want %q", step.name, got, step.state)
			}
			if got := logs.String(); !strings.Contains(got, step.log) || strings.Count(got, "\n") > 1 || (step.log == "") != (got == "") {
				t.Errorf("%s: the log is %q, want %q", step.name, got, step.log)
			}
			err := d.Err(0)
			if (err == nil) != (step.err == "") || err != nil && (!strings.Contains(err.Error(), step.err) || !errors.Is(err, artifact.ErrNoSpace)) {
				t.Errorf("%s: err(0) = %v, want %q", step.name, err, step.err)
			}
			time.Sleep(measureInterval) // the warning is logged only once
			logs.Reset()
			if d.State(); logs.Len() > 0 {
				t.Errorf("%s: the log says again %q", step.name, logs)
			}
		}
	})
}

// A blob that cannot fit is refused before its download. The error gives the needed and the free
// space.
func TestSpaceNeed(t *testing.T) {
	r := Usage{Free: 300e6, Total: 1e9, FreeFiles: 9e6, Files: 1e7} // 20 MB of the free space are reserved
	d, _ := fakeSpace(&r)
	if err := d.Err(279e6); err != nil {
		t.Error(err)
	}
	err := d.Err(281e6)
	if !errors.Is(err, artifact.ErrNoSpace) || !strings.Contains(err.Error(), "no space: need 281.0 MB, and 20.0 MB for the log and the catalog, have 300.0 MB") {
		t.Errorf("err(281 MB) = %v", err)
	}
}

// statfs does not show a quota. So a failed write makes the disk full for a while.
func TestSpaceQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := Usage{Free: 60e9, Total: 100e9}
		d, _ := fakeSpace(&r)
		var last time.Time
		d.Refused = func() time.Time { return last }
		if err := d.Err(0); err != nil {
			t.Error(err)
		}
		last = time.Now()
		if err := d.Err(0); !errors.Is(err, artifact.ErrNoSpace) || d.State() != "full" {
			t.Errorf("after a write without room: %v, %q", err, d.State())
		}
		time.Sleep(fullAfterError)
		if err := d.Err(0); err != nil || d.State() != "" {
			t.Errorf("later: %v, %q", err, d.State())
		}
	})
}

// A hanging statfs delays callers only briefly, and only one runs at a time.
func TestSpaceThatDoesNotAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := Usage{Free: 60e9, Total: 100e9}
		d, _ := fakeSpace(&r)
		d.measure()
		gate := make(chan bool)
		asked := 0
		d.readUsage = func(string) (Usage, bool) { asked++; <-gate; return Usage{Free: 1e9, Total: 100e9}, true }
		for range 5 {
			time.Sleep(measureInterval)
			begin := time.Now()
			if got, known := d.measure(); !known || got != r {
				t.Errorf("now = %+v, %v; want what was known before", got, known)
			}
			if took := time.Since(begin); took > statfsTimeout {
				t.Errorf("it took %v", took)
			}
		}
		close(gate)
		synctest.Wait()
		if got, _ := d.measure(); got.Free != 1e9 || asked != 1 {
			t.Errorf("now = %+v after the disk answered; it was asked %d times", got, asked)
		}
	})
}
