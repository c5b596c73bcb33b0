package ledger

import (
	"iter"
	"math"
	"math/rand/v2"
	"strings"
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// This file stores the rows of a ledger compactly. A row counts the requests of one client for one
// subject, which is a module version plus the rule that refused it, if any. Clients and subjects
// (both called "names" here) are interned, so a row holds only two IDs and its counters.
//
// When the table exceeds its memory limit, it evicts old rows. Each row has a weight, which is the
// size of its subject. A client with more than a quarter of the total weight loses its rows first.

// subject is a requested version, and the outcome of the request.
type subject struct {
	mod     module.Version
	refused string
}

func (s subject) size() int { return len(s.mod.Path) + len(s.mod.Version) + len(s.refused) }

// usage holds the counters of a row. Times are in Unix seconds.
type usage struct {
	first, last uint32
	count       uint32 // the number of requests; 0 marks an unused slot
	saved       uint32 // how many of the counted requests have been written to the file
}

func (u *usage) merge(v usage) {
	u.first, u.last = min(u.first, v.first), max(u.last, v.last) // the clock may step back
	u.count += min(v.count, math.MaxUint32-u.count)
	u.saved += min(v.saved, u.count-u.saved)
}

// slot is a row in memory. It has no pointers, so that a million rows cost the garbage collector
// nothing.
type slot struct {
	key
	usage
}

// key identifies a row by the interned IDs of its client and subject; see nameTable.
type key struct{ client, subject uint32 }

// entry is a row whose client and subject IDs have been resolved to their values.
type entry struct {
	client string
	subject
	usage
}

const (
	// pageSlots is the number of rows that are allocated together as a page. Table scans release
	// the lock after each page.
	pageSlots = 256
	slotCost  = 52  // memory used by a slot and its index entry, in bytes
	nameCost  = 200 // memory overhead of an interned value, in bytes
	maxText   = 512
)

// table is a bounded set of rows.
type table struct {
	kind  Kind
	limit int64

	mu       sync.Mutex // guards the fields below
	clients  nameTable[string]
	subjects nameTable[subject]
	index    map[key]uint32
	pages    []*[pageSlots]slot
	free     []uint32
	// weight is the total size charged to all clients for their rows. A client with more than a
	// quarter of it has its rows evicted first.
	weight int64
	// lost is the Unix time up to which the table may be incomplete because rows were evicted or
	// damaged. It is 0 if nothing was lost.
	lost    uint32
	dropped int64
	unsent  map[key]bool // rows queued for [Ledger.Send]; nil until MarkUnsent is called
}

func newTable(kind Kind, limit int64) *table {
	return &table{kind: kind, limit: limit, index: map[key]uint32{},
		clients: nameTable[string]{ids: map[string]uint32{}}, subjects: nameTable[subject]{ids: map[subject]uint32{}}}
}

func (t *table) size() int64 { return int64(len(t.index))*slotCost + t.clients.size + t.subjects.size }

func (t *table) slot(i uint32) *slot { return &t.pages[i/pageSlots][i%pageSlots] }

func (t *table) add(client string, s subject, u usage) { t.put(client, s, u, (*usage).merge) }

// put adds a row, or combines it with the existing row for the same client and subject.
func (t *table) put(client string, s subject, u usage, combine func(*usage, usage)) {
	t.mu.Lock()
	defer t.mu.Unlock()

	var k key
	var ok bool
	if k.client, ok = t.clients.ids[client]; !ok {
		client = clean(client)
		k.client = t.clients.intern(client, len(client))
	}
	if k.subject, ok = t.subjects.ids[s]; !ok {
		s = subject{module.Version{Path: clean(s.mod.Path), Version: clean(s.mod.Version)}, clean(s.refused)}
		k.subject = t.subjects.intern(s, s.size())
	}

	if t.unsent != nil {
		t.unsent[k] = true
	}
	if i, ok := t.index[k]; ok {
		combine(&t.slot(i).usage, u)
		return
	}

	if len(t.free) == 0 {
		t.pages = append(t.pages, new([pageSlots]slot))
		for i := range pageSlots {
			t.free = append(t.free, uint32(len(t.pages)*pageSlots-1-i))
		}
	}
	added := t.free[len(t.free)-1]
	t.free = t.free[:len(t.free)-1]
	t.index[k] = added
	*t.slot(added) = slot{k, u}
	t.charge(k, 1)

	// Evict rows until the table is within its memory limit. It was within the limit before, so at
	// worst the loop ends by evicting the new row.
	for t.size() > t.limit {
		victim := t.victim(t.slot(added))
		t.lost = max(t.lost, victim.last)
		t.dropped++
		t.remove(victim)
	}
}

// clean returns a truncated copy of s that is safe to write to the ledger file or a terminal.
func clean(s string) string { return strings.Clone(artifact.PlainText(artifact.Truncate(s, maxText))) }

// charge updates the size accounting when a row is added (sign 1) or removed (sign -1). A row's
// weight is the memory used by its module version and rule name.
func (t *table) charge(k key, sign int64) {
	w := sign * t.subjects.all[k.subject].size
	t.weight += w
	t.clients.charge(k.client, w)
	t.subjects.charge(k.subject, w)
}

func (t *table) remove(s *slot) {
	t.free = append(t.free, t.index[s.key])
	delete(t.index, s.key)
	delete(t.unsent, s.key)
	t.charge(s.key, -1)
	*s = slot{}
}

// victim chooses the row to drop. To take constant time, it compares only the added row and a
// random sample.
func (t *table) victim(added *slot) *slot {
	greedy := func(s *slot) bool { return t.clients.all[s.client].weight > t.weight/4 }
	goesFirst := func(a, b *slot) bool {
		if greedy(a) != greedy(b) {
			return greedy(a)
		}
		return a.last <= b.last
	}

	worst := added
	for range 32 {
		s := t.slot(rand.Uint32N(uint32(len(t.pages) * pageSlots)))
		if s.count > 0 && goesFirst(s, worst) {
			worst = s
		}
	}
	return worst
}

// scan yields the rows for which pick returns true. The callback runs with the lock held and may
// modify or remove the row; the yielded counters are those from before it ran.
func (t *table) scan(pick func(*slot) bool) iter.Seq[entry] {
	return func(yield func(entry) bool) {
		var batch []entry
		for page, more := 0, true; more; page++ {
			batch, more = t.scanPage(page, pick, batch[:0])
			for _, e := range batch {
				if !yield(e) {
					return
				}
			}
		}
	}
}

func (t *table) scanPage(page int, pick func(*slot) bool, batch []entry) (_ []entry, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if page >= len(t.pages) {
		return nil, false
	}
	for i, s := range t.pages[page] {
		if s.count > 0 && pick(&t.pages[page][i]) {
			batch = append(batch, entry{t.clients.all[s.client].value, t.subjects.all[s.subject].value, s.usage})
		}
	}
	return batch, true
}

// lose records that rows up to the given time may be missing.
func (t *table) lose(upTo uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lost = max(t.lost, upTo)
}

// lostUntil returns the time up to which rows may be missing, or 0.
func (t *table) lostUntil() uint32 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.lost
}

// nameTable interns values that many rows share, assigning each a numeric ID.
type nameTable[T comparable] struct {
	ids  map[T]uint32
	all  []name[T]
	free []uint32
	size int64
}

type name[T any] struct {
	value T
	size  int64
	// weight is the total size charged for the rows that refer to this value. The value is freed
	// when it reaches zero.
	weight int64
}

func (n *nameTable[T]) intern(v T, textSize int) uint32 {
	id, ok := n.ids[v]
	if ok {
		return id
	}

	if last := len(n.free) - 1; last >= 0 {
		id, n.free = n.free[last], n.free[:last]
	} else {
		id = uint32(len(n.all))
		n.all = append(n.all, name[T]{})
	}

	n.ids[v] = id
	n.all[id] = name[T]{value: v, size: int64(nameCost + textSize)}
	n.size += n.all[id].size
	return id
}

// charge adjusts the weight of an interned value. The weight acts as a reference count: at zero, no
// row uses the value and it is freed.
func (n *nameTable[T]) charge(id uint32, weight int64) {
	e := &n.all[id]
	e.weight += weight
	if e.weight == 0 {
		delete(n.ids, e.value)
		n.size -= e.size
		n.free = append(n.free, id)
		*e = name[T]{}
	}
}
