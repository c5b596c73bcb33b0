package disk

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/metric"
)

// Disk space that is reserved for the Raft log and the catalog. With less free space a node is
// full: it stores no new blobs, but still applies commits and serves its stored modules.
const (
	maxReserve = 100 << 20
	// reservePart scales the reserve down on small disks, to at most 1/50 of the bytes and inodes.
	reservePart  = 50
	reserveFiles = 1_000
)

func reserve(r Usage) (bytes, files uint64) {
	return min(maxReserve, r.Total/reservePart), min(reserveFiles, r.Files/reservePart)
}

// hasLess reports whether r has fewer free bytes or files than given.
func hasLess(r Usage, bytes, files uint64) bool {
	return r.Free < bytes || r.Files > 0 && r.FreeFiles < files
}

// Space watches the free space on the disk of a data directory.
type Space struct {
	// Refused returns when a write last failed for lack of space, which is the only sign of a full
	// quota. It may be nil. Set it before the first use.
	Refused func() time.Time

	dir       string
	low       func(Usage) (bytes, files uint64)
	log       *slog.Logger
	readUsage func(dir string) (Usage, bool) // replaced by tests

	mu    sync.Mutex // guards the fields below
	usage Usage
	known bool      // whether any measurement has succeeded
	at    time.Time // when usage was read
	// measuring is non-nil while a statfs call is in progress, and is closed when the call returns.
	measuring chan struct{}
	isLow     bool
	isFull    bool
}

const (
	spaceEvery = 2 * time.Second        // how often Run measures the free space
	spaceFresh = 100 * time.Millisecond // how long a free-space measurement is cached
	spaceWait  = time.Second            // timeout for statfs, which can block if the disk hangs
	refusedFor = 10 * time.Second       // how long the disk counts as full after a failed write
	// hysteresis prevents flapping. A disk stays "low" or "full" until its free space exceeds the
	// threshold by one quarter.
	hysteresis = 4
)

// NewSpace returns a Space for the disk that contains dir. The low function returns the free bytes
// and inodes below which the disk is reported as "low".
func NewSpace(dir string, low func(Usage) (bytes, files uint64), log *slog.Logger) *Space {
	return &Space{dir: dir, low: low, log: log, readUsage: ReadUsage}
}

// Run measures the disk periodically until ctx is cancelled.
func (s *Space) Run(ctx context.Context) {
	tick := time.NewTicker(spaceEvery)
	defer tick.Stop()

	for {
		s.measure()
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// measure returns the current disk usage, or the previous measurement if statfs fails or hangs. It
// returns false if no measurement has succeeded yet.
func (s *Space) measure() (r Usage, known bool) {
	s.mu.Lock()
	if s.known && time.Since(s.at) < spaceFresh {
		defer s.mu.Unlock()
		return s.usage, true
	}

	done := s.measuring
	if done == nil {
		done = make(chan struct{})
		s.measuring = done
		go func() {
			r, ok := s.readUsage(s.dir)
			s.update(r, ok)
			close(done)
		}()
	}
	s.mu.Unlock()

	select {
	case <-done:
	case <-time.After(spaceWait):
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	return s.usage, s.known
}

// update stores a measurement, and logs a change of state.
func (s *Space) update(r Usage, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.measuring = nil
	if !ok {
		return
	}
	s.usage, s.known, s.at = r, true, time.Now()

	// Once the disk is low or full, raise the threshold for leaving that state, to avoid flapping.
	isBelow := func(bytes, files uint64, wasBelow bool) bool {
		if wasBelow {
			bytes, files = bytes+bytes/hysteresis, files+files/hysteresis
		}
		return hasLess(r, bytes, files)
	}
	bytes, files := reserve(r)
	full := isBelow(bytes, files, s.isFull)
	bytes, files = s.low(r)
	low := full || isBelow(bytes, files, s.isLow)

	attrs := []any{"dir", s.dir, "free", Size(int64(r.Free)), "of", Size(int64(r.Total)), "files", r.FreeFiles}
	switch {
	case full && !s.isFull:
		s.log.Error("the disk is full: new versions are refused until space is freed; stored modules are served",
			attrs...)
	case !full && s.isFull:
		s.log.Info("the disk is no longer full", attrs...)
	case low && !s.isLow:
		s.log.Warn("the disk runs low: free some space, or new versions will be refused",
			append(attrs, "threshold", Size(int64(bytes)))...)
	case !low && s.isLow:
		s.log.Info("disk space is no longer low", attrs...)
	}

	s.isLow, s.isFull = low, full
}

// State returns "full", "low", or "" if there is enough space.
func (s *Space) State() string {
	s.measure()

	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.isFull || s.refusedNow():
		return "full"
	case s.isLow:
		return "low"
	}
	return ""
}

// refusedNow reports whether a write has recently failed for lack of space. The caller holds mu.
func (s *Space) refusedNow() bool {
	return s.Refused != nil && time.Since(s.Refused()) < refusedFor
}

// SpaceStatus describes the disk usage in a node's status report.
type SpaceStatus struct {
	Directory string `json:"directory"`
	Free      uint64 `json:"freeBytes"`
	Total     uint64 `json:"totalBytes"`
	FreeFiles uint64 `json:"freeFiles"`
	Files     uint64 `json:"totalFiles"` // 0 if there is no limit
	State     string `json:"state"`      // "", "low" or "full"; a full disk refuses new artifacts
}

// Status returns the current state of the disk.
func (s *Space) Status() SpaceStatus {
	r, _ := s.measure()
	return SpaceStatus{
		Directory: s.dir,
		Free:      r.Free,
		Total:     r.Total,
		FreeFiles: r.FreeFiles,
		Files:     r.Files,
		State:     s.State(),
	}
}

// Err returns [artifact.ErrNoSpace] if the disk is full, or has no room for the given number of
// bytes.
func (s *Space) Err(need int64) error {
	r, known := s.measure()

	s.mu.Lock()
	defer s.mu.Unlock()

	if s.refusedNow() {
		return fmt.Errorf("%w: a write has just failed, with %s free on the disk of %s",
			artifact.ErrNoSpace, Size(int64(r.Free)), s.dir)
	}

	reserve, files := reserve(r)
	have := fmt.Sprintf("have %s and %d files free on the disk of %s", Size(int64(r.Free)), r.FreeFiles, s.dir)
	switch {
	case !known:
		return nil
	case need > 0 && r.Free < uint64(need)+reserve:
		return fmt.Errorf("%w: need %s, and %s for the log and the catalog, %s",
			artifact.ErrNoSpace, Size(need), Size(int64(reserve)), have)
	case s.isFull && r.Free < reserve+reserve/hysteresis:
		return fmt.Errorf("%w: need more than %s for the log and the catalog, %s",
			artifact.ErrNoSpace, Size(int64(reserve)), have)
	case s.isFull:
		return fmt.Errorf("%w: need more than %d files, %s", artifact.ErrNoSpace, files, have)
	}
	return nil
}

// Metrics returns the gauges of the disk. They are absent while its usage is unknown.
func (s *Space) Metrics() *metric.Set {
	type reading struct {
		Usage
		state string
	}
	set := new(metric.Set)
	space := metric.OnScrape(set, func() (reading, bool) {
		usage, known := s.measure()
		return reading{usage, s.State()}, known
	})

	space.Gauge("modmirror_disk_free_bytes", "Bytes free for this process on the disk of the data directory.",
		func(r reading) float64 { return float64(r.Free) })
	space.Gauge("modmirror_disk_total_bytes", "Size of the disk of the data directory.",
		func(r reading) float64 { return float64(r.Total) })
	space.Gauges("modmirror_disk_free_files",
		"Free inodes on the disk of the data directory; absent if they are unlimited.", nil,
		func(r reading, emit metric.Emit) {
			if r.Files > 0 {
				emit(float64(r.FreeFiles))
			}
		})

	space.Flag("modmirror_disk_low", "1 if free space is below --low-disk.",
		func(r reading) bool { return r.state != "" })
	space.Flag("modmirror_disk_full", "1 while this node stores no new artifacts because its disk is full.",
		func(r reading) bool { return r.state == "full" })
	return set
}
