package mirror

import (
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/lru"
	"modmirror/mirror/guard"
)

// maxHot bounds an artifact in the hot cache. Half of all zips are smaller. Opening, seeking and
// closing a file costs three times as much as an answer from the cache.
const maxHot = 64 << 10

// hotCache has committed artifacts that are ready to be sent, by hotKey.
type hotCache struct {
	*lru.Cache[string, *hotAnswer]
	guard     *guard.Guard
	requested func(module.Version) // Config.Requested
}

type hotAnswer struct {
	answer
	class class
	epoch uint64          // the answer is valid only in this epoch of the guard
	zip   *module.Version // nil for an info or go.mod
}

// hotKey returns the cache key of an escaped path. Keys of modules that need a right have a prefix
// that no request path has. So a client reaches such an entry only after the guard's check.
func hotKey(audience guard.Audience, path string) string {
	if audience == guard.Readers {
		return "private " + path
	}
	return path
}

func (c hotCache) get(key string) (*hotAnswer, bool) {
	a, ok := c.Get(key)
	if !ok || a.epoch != c.guard.Epoch() {
		return nil, false
	}

	if a.zip != nil {
		c.requested(*a.zip)
	}
	return a, true
}

// put adds an artifact of mv whose checks began in epoch.
func (c hotCache) put(key string, a *answer, of class, mv module.Version, epoch uint64) {
	const overhead = 256 // approximate bytes of a hotAnswer with its length and ETag

	hot := &hotAnswer{answer: *a, class: of, epoch: epoch}
	cost := int64(cap(a.body)) + overhead
	if of == classZip { // mv may be a part of a long request line
		hot.zip = &module.Version{Path: strings.Clone(mv.Path), Version: strings.Clone(mv.Version)}
		cost += 2 * int64(len(key)) // about the size of hot.zip
	}

	c.Put(key, hot, cost, 0)
}
