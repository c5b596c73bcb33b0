//go:build bench

package bench

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/web/usage"
	"modmirror/replicate/replicatetest"
)

// dashboard measures the health page with CAPACITY (default 100,000) versions, as many rows in the
// ledger, and a full history.
func (b *bench) dashboard(t *testing.T) {
	count := numberOf(t, "CAPACITY", 100_000)
	s := harness.NewSite(t)
	s.Bin = b.bin
	db := replicatetest.NewDatabase(t, "sum.example.org")
	b.publishUsual(t, s.Data, db, count, true)
	writeUsage(t, s.Data, count)

	p, err := harness.StartProcess(s.Bin, s.Dir, filepath.Join(s.Dir, "mirror.log"), s.Env(),
		[]string{"--offline", "--data-dir", s.Data, "--sumdb", db.Key, "--log-level", "error"})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Kill()

	// The node counts in the background, which takes long on a busy machine.
	const page = "/health?period=30d"
	poll.WaitFor(t, "all figures", func() bool {
		_, body := s.Get(p, page)
		return strings.Contains(body, " versions of ") && !strings.Contains(body, "No download is recorded")
	})

	var took harness.Samples
	for range 30 {
		b.idle(300 * time.Millisecond)
		began := time.Now()
		s.WantStatus(p, page, http.StatusOK)
		took = append(took, time.Since(began).Seconds()*1e3)
	}

	name := fmt.Sprintf("dashboard with %d versions, ", count)
	b.add(harness.Row{What: name + "ms", Mirror: took, Aim: harness.LessThan(100)})
	b.add(harness.Row{What: name + "slowest view, ms", Mirror: harness.Samples{slices.Max(took)}, Aim: harness.LessThan(100)})
}

// writeUsage fills the ledger and the history of a data directory.
func writeUsage(t *testing.T, dir string, rows int) {
	l := ledger.Open(ledger.Config{Dir: filepath.Join(dir, "ledger")})
	defer l.Close()
	for i := range rows {
		l.Record(fmt.Sprint("token ci-", i%500), nth(manyVersions+i), "", time.Now())
	}

	history, point := usage.History{}, usage.Point{Stored: new(usage.Stock)}
	copy(point.Public.Requests[:], []int64{900, 50, 5, 5, 30, 5, 3, 2})
	point.Public.Latency[3], point.Public.Served = 1000, 1e9
	for hours := 30 * 24; hours >= 0; hours-- {
		point.At = time.Now().Add(-time.Duration(hours) * time.Hour)
		history.Add(point)
	}
	report(t, disk.ReplaceJSON(filepath.Join(dir, "usage.json"), map[string]any{"format": 1, "history": history}))
}
