package upkeep

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/store"
)

// cursor is the contents of follow.json: {"next":123,"node":"…"}.
type cursor struct {
	Format int    `json:"format,omitempty"` // a missing value means format 1
	Next   int64  `json:"next"`
	Node   string `json:"node,omitempty"` // the node that wrote it
	// Doubt is true if another node wrote the stored blobs, so their digests must be verified
	// again.
	Doubt bool `json:"doubt,omitempty"`

	// Databases is the value of [SyncerConfig.Databases]. If it changes, the catalog is read again
	// from the start, because changes that were skipped may now be visible.
	Databases string `json:"databases,omitempty"`
	// Origin identifies the storage, such as a bucket, that holds the zips this node does not keep.
	Origin string `json:"origin,omitempty"`
}

// OriginOf returns the [SyncerConfig.Origin] of the last process that used a store. It is empty if
// that process stored all zips.
func OriginOf(s *store.Store) string {
	var c cursor
	if err := s.ReadJSON(cursorFile, maxCursor, &c); err != nil || c.Format > 1 {
		return ""
	}
	return c.Origin
}

// load reads follow.json. If it is not valid for this node and configuration, the puller starts at 0.
func (p *puller) load() {
	var c cursor
	err := p.syncer.config.Store.ReadJSON(cursorFile, maxCursor, &c)
	if err == nil && c.Format > 1 {
		err = fmt.Errorf("it has format %d, and this version knows format 1", c.Format)
	}
	if err == nil && c.Next < 0 {
		err = fmt.Errorf("next is %d", c.Next)
	}
	if err == nil && c.Node != p.syncer.config.Node {
		err = fmt.Errorf("it belongs to node %q", artifact.Truncate(c.Node, 100))
	}
	if err != nil {
		c.Next = 0
		c.Doubt = c.Doubt || c.Node != "" && c.Node != p.syncer.config.Node
		if !errors.Is(err, fs.ErrNotExist) {
			p.syncer.log.Warn("cannot use the cursor of the blob puller; checking all blobs again",
				"file", cursorFile, "err", err)
		}
	}

	if c.Databases != p.syncer.config.Databases {
		c.Next = 0
	}
	moved := c.Origin != p.syncer.config.Origin
	if moved && c.Origin != "" {
		c.Next = 0
	}

	p.next, p.saved = c.Next, c.Next
	p.rehash = c.Doubt
	// The previous process may have evicted any zip before the cursor, so assume that none of them
	// is stored locally.
	p.checked = Placement{Elsewhere: c.Next}
	if moved {
		// Make the next save write the file even if the position is unchanged, so that the new
		// origin is recorded.
		p.saved = -1
	}
	p.report()
}

// save writes the watermark to follow.json if it has changed. Writes are at least saveCursor apart,
// unless the argument forces an immediate one.
func (p *puller) save(now bool) {
	if p.watermark() == p.saved || !now && time.Now().Before(p.saveAt) {
		return
	}
	p.saveAt = time.Now().Add(saveCursor)

	w := p.watermark()
	b, err := json.Marshal(cursor{Next: w, Node: p.syncer.config.Node, Doubt: p.rehash, Databases: p.syncer.config.Databases,
		Origin: p.syncer.config.Origin})
	if err == nil {
		fault.Point(fault.CursorSave)
		err = p.syncer.config.Store.WriteFile(cursorFile, b)
	}
	if err != nil {
		p.syncer.log.Warn("cannot save the cursor of the blob puller", "err", err)
		return
	}

	fault.Point(fault.CursorSaved)
	p.saved = w
}
