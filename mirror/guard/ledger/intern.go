package ledger

// internTable interns values that many rows share, assigning each a numeric ID.
type internTable[T comparable] struct {
	ids  map[T]uint32
	all  []internedValue[T] // indexed by ID
	free []uint32           // the IDs that can be reused
	size int64              // the estimated memory use of all values, in bytes
	// serial is the number of values added so far.
	serial uint64
}

type internedValue[T any] struct {
	value T
	size  int64
	// weight is the sum of [table.weightOf] over the ledger rows that refer to this value. It
	// doubles as a reference count: the value is freed when it reaches zero.
	weight int64
	serial uint64 // tells the value from an earlier one with the same ID
}

// intern returns the ID of v, adding v to the table if necessary. textSize is the total length of
// the strings in v.
func (n *internTable[T]) intern(v T, textSize int) uint32 {
	id, ok := n.ids[v]
	if ok {
		return id
	}

	if last := len(n.free) - 1; last >= 0 {
		id, n.free = n.free[last], n.free[:last]
	} else {
		id = uint32(len(n.all))
		n.all = append(n.all, internedValue[T]{})
	}

	n.serial++
	n.ids[v] = id
	n.all[id] = internedValue[T]{value: v, size: int64(internCost + textSize), serial: n.serial}
	n.size += n.all[id].size
	return id
}

// charge adjusts the weight of an interned value. The weight acts as a reference count: at zero, no
// row uses the value and it is freed.
func (n *internTable[T]) charge(id uint32, weight int64) {
	e := &n.all[id]
	e.weight += weight
	if e.weight == 0 {
		delete(n.ids, e.value)
		n.size -= e.size
		n.free = append(n.free, id)
		*e = internedValue[T]{}
	}
}
