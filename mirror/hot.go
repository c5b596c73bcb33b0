package mirror

import (
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/lru"
	"modmirror/mirror/guard"
)

// maxHot is the size limit for artifacts in the hot cache. Half of all zips are smaller. Opening,
// seeking and closing a file costs three times as much as serving from the cache.
const maxHot = 64 << 10

// hotCache holds ready-made responses for small committed artifacts, indexed by hotKey.
type hotCache struct {
	lru.Cache[string, *hotAnswer]
	guard        *guard.Guard
	onZipRequest func(module.Version) // called when a zip is served from the cache
}

type hotAnswer struct {
	answer
	class class
	// epoch is the value of [guard.Guard.Epoch] when the request was checked against the rules.
	// Once that counter changes, the version may be refused, so the entry is stale.
	epoch uint64
	zip   *module.Version // the version, if the artifact is a zip
}

// hotKey returns the cache key for an escaped URL path. The keys of restricted modules have a
// prefix that no request path can have, so the lookup before the access check cannot find them.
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
		c.onZipRequest(*a.zip)
	}
	return a, true
}

// put caches the response for an artifact of mv. The caller must have read epoch from
// [guard.Guard.Epoch] before checking the request against the rules, so that a rule change during
// the check invalidates the entry.
func (c hotCache) put(key string, a *answer, requestClass class, mv module.Version, epoch uint64) {
	const overhead = 256 // approximate size of a hotAnswer, including its headers

	hot := &hotAnswer{answer: *a, class: requestClass, epoch: epoch}
	cost := int64(cap(a.body)) + overhead
	// Clone the strings, which could otherwise keep a long request line in memory.
	if requestClass == classZip {
		hot.zip = &module.Version{Path: strings.Clone(mv.Path), Version: strings.Clone(mv.Version)}
		cost += 2 * int64(len(key)) // approximate memory use of the cloned strings
	}

	const noExpiry = 0
	c.Put(key, hot, cost, noExpiry)
}
