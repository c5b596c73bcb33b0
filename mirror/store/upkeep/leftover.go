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
// A blob's age is how long the node has been running since a pass first found the blob, in
// nanoseconds. The wall clock and file timestamps are not used, because they can be wrong by years.
//
// Once this node acknowledges a blob, it must keep it for 24 hours, even across a crash. So if the
// blob has an age, [leftovers.resetAge] deletes the whole file before the acknowledgement.
// Otherwise a restart would restore the old age. To find out whether the blob has an age, resetAge
// needs only the in-memory map, because the file never lists a blob that the map does not. If the
// file is missing or unreadable at startup, all ages restart from zero, which only keeps the
// garbage for another day.
type leftovers struct {
	store *store.Store
	clock func() time.Time

	// mu guards the fields below. It is also held while the file is written or deleted, so that a
	// blob is not acknowledged until that has finished.
	mu        disk.Mutex
	ages      leftoverAges
	updatedAt time.Time // when the ages were last updated
}

type leftoverAges struct {
	Format       int                      `json:"format"`
	Unreferenced map[string]time.Duration `json:"unnamed"`
	Trash        map[string]time.Duration `json:"trash"`
}

const (
	leftoverFile = "leftovers.json"
	// maxLeftovers limits how many unreferenced blobs, and how many trashed blobs, have their age
	// tracked. Any others are tracked from a later garbage collection on, once there is room.
	maxLeftovers    = 1 << 18
	maxLeftoverFile = 64 << 20 // bytes
)

func openLeftovers(s *store.Store, clock func() time.Time, log *slog.Logger) *leftovers {
	l := &leftovers{store: s, clock: clock, updatedAt: clock()}
	err := s.ReadJSON(leftoverFile, maxLeftoverFile, &l.ages)
	if err == nil && l.ages.Format != 1 {
		err = fmt.Errorf("it has format %d, and this version knows format 1", l.ages.Format)
	}
	if err != nil {
		l.ages = leftoverAges{}
		if !errors.Is(err, fs.ErrNotExist) {
			log.Warn("cannot read the ages of unreferenced blobs, so they are kept for another day",
				"file", leftoverFile, "err", err)
		}
	}

	// The data of early releases has the ages in this directory, which nothing else would delete.
	_ = os.RemoveAll(filepath.Join(s.Dir(), "leftovers"))
	return l
}

// observe records the unreferenced and trashed blobs that a garbage collection found. For blobs
// that were already known, it adds the time since the previous collection to their age.
func (l *leftovers) observe(unreferenced, trash []artifact.Digest) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.ages.Unreferenced)+len(l.ages.Trash)+len(unreferenced)+len(trash) == 0 {
		return nil
	}

	// Delete the old file first. If the write below fails, the file must not list blobs that are no
	// longer in the map.
	if err := l.store.RemoveFile(leftoverFile); err != nil {
		return err
	}

	now := l.clock()
	passed := now.Sub(l.updatedAt)
	l.ages = leftoverAges{
		Format:       1,
		Unreferenced: advanceAges(l.ages.Unreferenced, unreferenced, passed),
		Trash:        advanceAges(l.ages.Trash, trash, passed),
	}
	l.updatedAt = now

	b, err := json.Marshal(l.ages)
	if err != nil {
		return err
	}
	_ = l.store.WriteFile(leftoverFile, b) // on a full disk, the ages stay in memory only
	return l.store.Err()
}

// advanceAges returns the new ages of the given blobs. Known blobs age by the time that has passed,
// and new ones start at zero.
func advanceAges(ages map[string]time.Duration, present []artifact.Digest,
	passed time.Duration) map[string]time.Duration {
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
func (l *leftovers) age(d artifact.Digest) (unreferenced, trash time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	ageIn := func(ages map[string]time.Duration) time.Duration {
		if age, ok := ages[d.String()]; ok {
			return age + l.clock().Sub(l.updatedAt)
		}
		return -1
	}
	return ageIn(l.ages.Unreferenced), ageIn(l.ages.Trash)
}

// resetAge durably resets the time for which a blob has been unreferenced, which postpones its
// collection.
func (l *leftovers) resetAge(d artifact.Digest) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, ok := l.ages.Unreferenced[d.String()]; !ok {
		return nil
	}

	if err := l.store.RemoveFile(leftoverFile); err != nil {
		return err
	}
	delete(l.ages.Unreferenced, d.String())
	return nil
}
