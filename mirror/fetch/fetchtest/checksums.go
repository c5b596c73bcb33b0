package fetchtest

import (
	"context"
	"fmt"
	"io/fs"
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Checksums is a checksum database in memory.
type Checksums struct {
	Mu      sync.Mutex
	Records map[module.Version]artifact.Record
	Asked   []module.Version
	Down    error
}

func (c *Checksums) Record(_ context.Context, m module.Version) (artifact.Record, error) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.Asked = append(c.Asked, m)
	if c.Down != nil {
		return artifact.Record{}, c.Down
	}
	r, ok := c.Records[m]
	if !ok {
		return r, fmt.Errorf("lookup %s: %w", m, fs.ErrNotExist)
	}
	return r, nil
}

// Set records the sums of a version.
func (c *Checksums) Set(m module.Version, zip, mod string) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	text := fmt.Sprintf("%s %s %s\n%s %s/go.mod %s\n", m.Path, m.Version, zip, m.Path, m.Version, mod)
	c.Records[m] = artifact.Record{Database: "sum.example", ID: int64(len(c.Records)), Text: []byte(text), TreeSize: 1000}
}

// Count returns the number of lookups so far.
func (c *Checksums) Count() int {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return len(c.Asked)
}
