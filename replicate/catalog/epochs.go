package catalog

import (
	"hash/maphash"
	"sync/atomic"
)

// ModuleEpoch returns a counter that increases whenever a module's manifests, listing or ownership
// change. Modules share counters, so it may also increase for unrelated changes. It does not block.
//
// To cache a result about a module, read the epoch before computing it. The result is valid as long
// as the epoch stays the same. The epoch is odd while a change is being committed.
func (c *Reader) ModuleEpoch(path string) uint64 {
	return c.moduleEpochs.counter(path).Load() + 2*c.generation.Load()
}

// moduleEpochs holds the counters that tell caches when a module has changed. See
// [Reader.ModuleEpoch].
type moduleEpochs struct {
	byHash   [1024]atomic.Uint64
	changing []*atomic.Uint64 // counters that the current transaction has made odd; guarded by Reader.writeMu
}

var pathSeed = maphash.MakeSeed()

func (e *moduleEpochs) counter(path string) *atomic.Uint64 {
	return &e.byHash[maphash.String(pathSeed, path)%uint64(len(e.byHash))]
}

// begin makes a module's counter odd, to signal that the current write transaction is changing the
// module. It does nothing on a nil receiver, which is used when there are no readers to notify.
func (e *moduleEpochs) begin(path string) {
	if e == nil {
		return
	}

	if epoch := e.counter(path); epoch.Load()%2 == 0 {
		epoch.Add(1)
		e.changing = append(e.changing, epoch)
	}
}

// end signals that the modules passed to [moduleEpochs.begin] are no longer changing, by making
// their counters even again. It is called after the write transaction has been committed or rolled
// back.
func (e *moduleEpochs) end() {
	for _, epoch := range e.changing {
		epoch.Add(1)
	}
	e.changing = e.changing[:0]
}

// TokenChanges returns a counter for invalidating token caches. It increases after a change to the
// tokens has become visible to reads.
func (c *Reader) TokenChanges() uint64 { return c.tokenEpoch.Load() + c.generation.Load() }

// advanceEpochs increments the counters behind [Reader.TokenChanges], [Own.Epoch] and
// [Retention.Epoch] for each command that changed the corresponding data. out holds the results of
// the Raft entries that were just applied.
func (c *DB) advanceEpochs(out []any) {
	for _, results := range out {
		results, _ := results.([]Result)
		for _, r := range results {
			if r.Tokens {
				c.tokenEpoch.Add(1)
			}
			if r.Names {
				c.namesEpoch.Add(1)
			}
			if r.Retention {
				c.retentionEpoch.Add(1)
			}
		}
	}
}
