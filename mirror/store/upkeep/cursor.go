package upkeep

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/store"
)

const (
	cursorFile         = "follow.json"
	maxCursor          = 4 << 10         // size limit of cursorFile, in bytes
	cursorSaveInterval = 5 * time.Second // the shortest time between two periodic writes of cursorFile

	maxLoggedNodeID = 100 // a node ID from a state file is truncated to this length in the log
)

// cursor is the position in the catalog at which the puller resumes after a restart. It is saved in
// follow.json, for example as {"next":123,"node":"…"}.
type cursor struct {
	Format int    `json:"format,omitempty"` // a missing value means format 1
	Next   int64  `json:"next"`             // see [Progress.Watermark]
	Node   string `json:"node,omitempty"`   // the node that wrote the file
	// Rehash is true if another node wrote the stored blobs, so their digests must be verified
	// again.
	Rehash bool `json:"doubt,omitempty"`

	// Databases identifies the checksum databases that this node uses ([SyncerConfig.Databases]).
	// Versions from other databases are skipped, so if the value changes, the catalog is read again
	// from the start.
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

// validate returns an error if the given node cannot resume from c.
func (c cursor) validate(node string) error {
	switch {
	case c.Format > 1:
		return fmt.Errorf("it has format %d, and this version knows format 1", c.Format)
	case c.Next < 0:
		return fmt.Errorf("next is %d", c.Next)
	case c.Node != node:
		return fmt.Errorf("it belongs to node %q", printable.Truncate(c.Node, maxLoggedNodeID))
	}
	return nil
}

// loadCursor reads follow.json. If the cursor is not valid for this node and configuration, the
// puller starts at the beginning of the catalog.
func (p *puller) loadCursor() {
	config := &p.syncer.config

	var c cursor
	err := config.Store.ReadJSON(cursorFile, maxCursor, &c)
	if err == nil {
		err = c.validate(config.Node)
	}
	if err != nil {
		c.Next = 0
		if c.Node != "" && c.Node != config.Node {
			c.Rehash = true
		}
		if !errors.Is(err, fs.ErrNotExist) {
			p.syncer.log.Warn("cannot use the cursor of the blob puller; checking all blobs again",
				"file", cursorFile, "err", err)
		}
	}

	if c.Databases != config.Databases {
		c.Next = 0
	}
	originChanged := c.Origin != config.Origin
	if originChanged && c.Origin != "" {
		// Zips that were skipped because the old origin had them may now be needed.
		c.Next = 0
	}

	p.nextSeq, p.savedSeq = c.Next, c.Next
	p.rehash = c.Rehash
	// The previous process may have evicted any zip before the cursor, so assume that none of them
	// is stored locally.
	p.scanPlacement = Placement{Elsewhere: c.Next}
	if originChanged {
		// Make the next save write the file even if the position is unchanged, so that the new
		// origin is recorded.
		p.savedSeq = -1
	}
	p.updateProgress()
}

// saveCursorIfDue is like saveCursor, but does nothing within cursorSaveInterval of the last write.
func (p *puller) saveCursorIfDue() {
	if !time.Now().Before(p.saveAt) {
		p.saveCursor()
	}
}

// saveCursor writes the watermark to follow.json if it has changed.
func (p *puller) saveCursor() {
	if p.watermark() == p.savedSeq {
		return
	}
	p.saveAt = time.Now().Add(cursorSaveInterval)

	w := p.watermark()
	b, err := json.Marshal(cursor{
		Next:      w,
		Node:      p.syncer.config.Node,
		Rehash:    p.rehash,
		Databases: p.syncer.config.Databases,
		Origin:    p.syncer.config.Origin,
	})
	if err == nil {
		fault.Point(fault.CursorSave)
		err = p.syncer.config.Store.WriteFile(cursorFile, b)
	}
	if err != nil {
		p.syncer.log.Warn("cannot save the cursor of the blob puller", "err", err)
		return
	}

	fault.Point(fault.CursorSaved)
	p.savedSeq = w
}
