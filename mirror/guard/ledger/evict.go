package ledger

import (
	"math/bits"
	"math/rand/v2"
)

// A full table evicts the rows that tell least. Each CI job is a new client, so most rows only add one
// more client to a popular version. The newest row of a version also tells that it was requested at
// all, and when. That row goes only if no long list is left to shorten.

// longList is the number of clients from which the list of a subject counts as long.
const longList = 8

// These ranks order the rows for eviction. The highest goes first, and within a rank the oldest row.
const (
	rankNewest    = iota // the newest row of its subject
	rankShortList        // another row of a short list
	// rankFlood is for a client with over a quarter of the table's weight. Its requests for ever new
	// versions must not displace the other clients.
	rankFlood
	rankLongList // rises with each doubling of the list
)

// clientList describes the rows of one subject.
type clientList struct {
	rows   int32
	newest uint32 // the slot of the row with the last request
	cut    uint32 // the Unix time up to which rows were evicted, or 0
}

// countRow adds 1 or -1 to the rows of a subject. The caller must hold t.mu, as for all methods in this
// file.
func (t *table) countRow(subject uint32, delta int32) {
	list := &t.lists[subject]
	if max(list.rows, list.rows+delta) == longList {
		t.longLists += int(delta)
	}

	list.rows += delta
	if list.rows == 0 {
		*list = clientList{}
	}
}

func (t *table) isNewest(s *slot) bool {
	list := t.lists[s.subject]
	return list.rows == 1 || t.slot(list.newest) == s
}

func (t *table) rank(s *slot) int {
	switch rows := t.lists[s.subject].rows; {
	case rows >= longList && !t.isNewest(s):
		return rankLongList + bits.Len32(uint32(rows))
	case t.clients.all[s.client].weight > t.weight/4:
		return rankFlood
	case !t.isNewest(s):
		return rankShortList
	}
	return rankNewest
}

// chooseVictim chooses the row to evict. To save time, it compares the added row and a random
// sample. It searches further only if these lack a rank which the table is known to have.
func (t *table) chooseVictim(added *slot) (victim *slot) {
	highest := -1
	consider := func(s *slot) {
		if s.count == 0 {
			return
		}
		if rank := t.rank(s); rank > highest || rank == highest && s.last < victim.last {
			victim, highest = s, rank
		}
	}

	const sampleSize = 32
	slots := uint32(len(t.pages) * pageSlots)
	consider(added)
	for range sampleSize {
		consider(t.slot(rand.Uint32N(slots)))
	}

	available := rankNewest
	if t.longLists > 0 {
		available = rankLongList
	} else if len(t.index) > len(t.subjects.ids) {
		available = rankShortList
	}
	for highest < available {
		t.cursor = (t.cursor + 1) % slots
		consider(t.slot(t.cursor))
	}
	return victim
}

func (t *table) evict(s *slot) {
	if list := &t.lists[s.subject]; t.isNewest(s) {
		t.lost = max(t.lost, s.last)
	} else {
		list.cut = max(list.cut, s.last)
	}

	t.dropped++
	t.remove(s)
}
