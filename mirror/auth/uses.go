package auth

import (
	"maps"
	"slices"
	"sync"
	"time"
)

const day = 24 * time.Hour

// dayOf returns the number of whole days from 1970 to t.
func dayOf(t time.Time) int64 { return t.Unix() / int64(day/time.Second) }

// uses collects the IDs of tokens whose last-used date needs updating. [Access.RecordUses] drains
// it.
type uses struct {
	mu  sync.Mutex
	ids map[string]bool // guarded by mu
}

// note queues an update of the token's last-used date, unless the token has already been used
// today.
func (u *uses) note(entry *cacheEntry, now time.Time) {
	if entry.reader.Token == "" {
		return
	}

	// Load before Swap, so that most requests avoid a write to shared memory.
	today := dayOf(now)
	noted := entry.lastUsedDay.Load() == today || entry.lastUsedDay.Swap(today) == today
	if noted || dayOf(entry.reader.Used) >= today {
		return
	}

	u.mu.Lock()
	defer u.mu.Unlock()
	if u.ids == nil {
		u.ids = map[string]bool{}
	}
	u.ids[entry.reader.Token] = true
}

// RecordUses calls record with the IDs of up to limit tokens whose last-used date needs updating,
// and reports whether more remain. If record fails, the IDs stay queued for the next call.
func (a *Access) RecordUses(limit int, record func(ids []string) error) (more bool, err error) {
	ids := a.uses.pending(limit)
	if len(ids) == 0 {
		return false, nil
	}
	if err := record(ids); err != nil {
		return false, err
	}

	a.uses.mu.Lock()
	defer a.uses.mu.Unlock()
	for _, id := range ids {
		delete(a.uses.ids, id)
	}
	return len(a.uses.ids) > 0, nil
}

// pending returns up to limit of the queued token IDs, sorted.
func (u *uses) pending(limit int) []string {
	u.mu.Lock()
	defer u.mu.Unlock()
	ids := slices.Sorted(maps.Keys(u.ids))
	return ids[:min(limit, len(ids))]
}

// HasUnrecordedUse reports whether the token with this ID has been used on this node without
// [Access.RecordUses] having recorded it yet.
func (a *Access) HasUnrecordedUse(id string) bool {
	a.uses.mu.Lock()
	defer a.uses.mu.Unlock()
	return a.uses.ids[id]
}
