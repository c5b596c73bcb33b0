package fetchtest

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Checksums is a checksum database in memory. The zero value is empty.
type Checksums struct {
	mu      sync.Mutex
	records map[module.Version]artifact.Record
	asked   []module.Version
	down    error
}

func (c *Checksums) Record(_ context.Context, m module.Version) (artifact.Record, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.asked = append(c.asked, m)
	if c.down != nil {
		return artifact.Record{}, c.down
	}
	r, ok := c.records[m]
	if !ok {
		return r, fmt.Errorf("lookup %s: %w", m, fs.ErrNotExist)
	}
	return r, nil
}

// Set records the sums of a version.
func (c *Checksums) Set(m module.Version, zip, mod string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.records == nil {
		c.records = map[module.Version]artifact.Record{}
	}
	text := fmt.Sprintf("%s %s %s\n%s %s/go.mod %s\n", m.Path, m.Version, zip, m.Path, m.Version, mod)
	c.records[m] = artifact.Record{Database: "sum.example", ID: int64(len(c.records)), Text: []byte(text), TreeSize: 1000}
}

// Count returns the number of lookups so far.
func (c *Checksums) Count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.asked)
}

// Asked returns the versions of all lookups so far.
func (c *Checksums) Asked() []module.Version {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.asked)
}

// Records returns a copy of all records. It does not count as a lookup.
func (c *Checksums) Records() map[module.Version]artifact.Record {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.records)
}

// Replace replaces the record of a version that the database has.
func (c *Checksums) Replace(m module.Version, r artifact.Record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.records[m] = r
}

// Delete removes the record of a version.
func (c *Checksums) Delete(m module.Version) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.records, m)
}

// Fail makes lookups fail with err, or work again if err is nil.
func (c *Checksums) Fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.down = err
}
