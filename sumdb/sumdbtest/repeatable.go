package sumdbtest

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"maps"
	"slices"

	"golang.org/x/mod/module"
)

// NewRepeatable is like [New], but derives the key from the name. With the same records, a later
// test run then has the same database.
func NewRepeatable(name string) *Database {
	seed := sha256.Sum256([]byte(name))
	d := New(name)
	d.signer, d.key = signerFrom(bytes.NewReader(seed[:]), name)
	return d
}

// Versions returns the added versions, in the order of their records.
func (d *Database) Versions() []module.Version {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.SortedFunc(maps.Keys(d.ids), func(a, b module.Version) int { return cmp.Compare(d.ids[a], d.ids[b]) })
}
