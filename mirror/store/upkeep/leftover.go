package upkeep

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/store"
)

// leftovers holds the ages of unreferenced and trashed blobs, as of the collector's last pass:
//
//	leftovers.json  {"format":1,"unnamed":{"ab01…":86400000000000},"trash":{"ab02…":0}}
//
// An age is the running time in nanoseconds since a pass first found the blob. The time of day and
// the times of files are not used, because they can be wrong by years.
//
// Once this node acknowledges a blob, it must keep it for 24 hours, even across a crash. So if the
// blob has an age, [leftovers.forget] deletes the whole file before the acknowledgement. Checking
// the in-memory map is enough, because the file never lists a blob that the map does not. If the
// file is missing or unreadable at startup, all ages restart from zero, which only keeps the
// garbage for another day.
type leftovers struct {
	store *store.Store
	clock func() time.Time

	// mu guards the fields below. It is also held while the file is written or deleted, so that a
	// blob is not acknowledged until that has finished.
	mu    disk.Mutex
	known leftoverAges
	seen  time.Time // when the ages were last updated
}

type leftoverAges struct {
	Format  int                      `json:"format"`
	Unnamed map[string]time.Duration `json:"unnamed"`
	Trash   map[string]time.Duration `json:"trash"`
}

const (
	leftoverFile = "leftovers.json"
	// maxLeftovers limits the number of entries in each map. Any further blobs start aging in a
	// later collection.
	maxLeftovers = 1 << 18
	maxLeftFile  = 64 << 20 // bytes
)

func openLeftovers(s *store.Store, clock func() time.Time, log *slog.Logger) *leftovers {
	l := &leftovers{store: s, clock: clock, seen: clock()}
	err := s.ReadJSON(leftoverFile, maxLeftFile, &l.known)
	if err == nil && l.known.Format != 1 {
		err = fmt.Errorf("it has format %d, and this version knows format 1", l.known.Format)
	}
	if err != nil {
		l.known = leftoverAges{}
		if !errors.Is(err, fs.ErrNotExist) {
			log.Warn("cannot read the ages of unreferenced blobs, so they are kept for another day",
				"file", leftoverFile, "err", err)
		}
	}

	// An older release kept the ages in this directory. Delete it, so that a downgrade cannot pick
	// up outdated ages.
	_ = os.RemoveAll(filepath.Join(s.Dir(), "leftovers"))
	return l
}

// observe records the unreferenced and trashed blobs that a garbage collection found. For blobs
// that were already known, it adds the time since the previous collection to their age.
func (l *leftovers) observe(unnamed, trash []artifact.Digest) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.known.Unnamed)+len(l.known.Trash)+len(unnamed)+len(trash) == 0 {
		return nil
	}
	if err := l.store.RemoveFile(leftoverFile); err != nil {
		return err
	}

	now := l.clock()
	passed := now.Sub(l.seen)
	l.known = leftoverAges{
		Format:  1,
		Unnamed: older(l.known.Unnamed, unnamed, passed),
		Trash:   older(l.known.Trash, trash, passed),
	}
	l.seen = now

	b, err := json.Marshal(l.known)
	if err != nil {
		return err
	}
	_ = l.store.WriteFile(leftoverFile, b) // on a full disk, the ages stay in memory only
	return l.store.Err()
}

// older returns the new ages of the given blobs. Known blobs age by the time that has passed, and
// new ones start at zero.
func older(ages map[string]time.Duration, present []artifact.Digest, passed time.Duration) map[string]time.Duration {
	next := map[string]time.Duration{}
	for _, d := range present {
		if age, ok := ages[d.String()]; ok {
			next[d.String()] = age + passed
		}
	}

	for _, d := range present {
		if _, ok := next[d.String()]; !ok && len(next) < maxLeftovers {
			next[d.String()] = 0
		}
	}
	return next
}

// age returns how long a blob has been unreferenced, and how long it has been in the trash. A value
// is negative if the last garbage collection did not find the blob in that state.
func (l *leftovers) age(d artifact.Digest) (unnamed, trash time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	of := func(ages map[string]time.Duration) time.Duration {
		if age, ok := ages[d.String()]; ok {
			return age + l.clock().Sub(l.seen)
		}
		return -1
	}
	return of(l.known.Unnamed), of(l.known.Trash)
}

// forget durably resets the time for which a blob has been unreferenced, which postpones its
// collection. It does nothing on a nil receiver.
func (l *leftovers) forget(d artifact.Digest) error {
	if l == nil {
		return nil
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if _, ok := l.known.Unnamed[d.String()]; !ok {
		return nil
	}

	if err := l.store.RemoveFile(leftoverFile); err != nil {
		return err
	}
	delete(l.known.Unnamed, d.String())
	return nil
}
