package catalog

import (
	"hash/maphash"
	"sync/atomic"
)

// ModuleEpoch returns a number that rises with each change of the manifests, the listing or the
// ownership of a module path. Changes of a few other paths raise it too. It does not block.
//
// A cached result about all versions of a module stays valid while the epoch is the same as before
// its first read. The number is odd while a change is being committed.
func (c *Reader) ModuleEpoch(path string) uint64 {
	return c.modules.of(path).Load() + 2*c.generation.Load()
}

// moduleEpochs counts the changes of modules.
type moduleEpochs struct {
	byHash   [1024]atomic.Uint64
	changing []*atomic.Uint64 // the odd counters; guarded by Reader.writing
}

var pathSeed = maphash.MakeSeed()

func (e *moduleEpochs) of(path string) *atomic.Uint64 {
	return &e.byHash[maphash.String(pathSeed, path)%uint64(len(e.byHash))]
}

// begin notes that the write transaction changes a module. e is nil for a file without readers.
func (e *moduleEpochs) begin(path string) {
	if e == nil {
		return
	}

	if epoch := e.of(path); epoch.Load()%2 == 0 {
		epoch.Add(1)
		e.changing = append(e.changing, epoch)
	}
}

// end notes that the write transaction is committed or rolled back.
func (e *moduleEpochs) end() {
	for _, epoch := range e.changing {
		epoch.Add(1)
	}
	e.changing = e.changing[:0]
}

// TokenChanges returns a number that rises once a change of the tokens is readable, for caches.
func (c *Reader) TokenChanges() uint64 { return c.tokens.Load() + c.generation.Load() }

// countChanges raises the counters of [Reader.TokenChanges], [Own.Epoch] and [Retention.Epoch].
func (c *DB) countChanges(out []any) {
	for _, results := range out {
		results, _ := results.([]Result)
		for _, r := range results {
			if r.Tokens {
				c.tokens.Add(1)
			}
			if r.Names {
				c.names.Add(1)
			}
			if r.Retention {
				c.retention.Add(1)
			}
		}
	}
}
