package feed

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// These HTTP response headers are described in the package comment.
const (
	HeaderID      = "Modmirror-Feed-Id"
	HeaderThrough = "Modmirror-Feed-Through"
	HeaderBehind  = "Modmirror-Feed-Behind"
	HeaderPolicy  = "Modmirror-Feed-Policy"
)

// Entry is one line of a feed.
type Entry struct {
	Path      string
	Version   string
	Timestamp time.Time
	Parts     []string `json:",omitempty"` // info, mod, zip; nil if the feed does not list parts
}

// EntryOf returns the entry for a change. The entry lists the published artifacts (info, mod, zip)
// only if parts is set.
func EntryOf(c artifact.Change, parts bool) Entry {
	e := Entry{Path: c.Manifest.Module.Path, Version: c.Manifest.Module.Version, Timestamp: c.At.UTC()}
	for _, k := range kinds {
		if parts && !c.Manifest.Ref(k).IsZero() {
			e.Parts = append(e.Parts, k.String())
		}
	}
	return e
}

var kinds = []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip}

// AppendTo appends e to b as one line of JSON.
func (e Entry) AppendTo(b []byte) ([]byte, error) {
	line, err := json.Marshal(e)
	if err != nil {
		return b, err
	}
	return append(append(b, line...), '\n'), nil
}

// Module returns e's module path and version.
func (e Entry) Module() module.Version { return module.Version{Path: e.Path, Version: e.Version} }

// Kinds returns the kinds of the version's published artifacts, or all kinds if the feed does not
// list them.
func (e Entry) Kinds() (list []artifact.Kind) {
	if e.Parts == nil {
		return kinds
	}
	for _, k := range kinds {
		if slices.Contains(e.Parts, k.String()) {
			list = append(list, k)
		}
	}
	return list
}

const (
	maxLine  = 8 << 10
	maxParts = 16                 // maximum parts per entry, to bound a page's memory use
	maxPage  = MaxLimit * 4 << 10 // maximum response size; a path is at most 2 KiB, typically 50 bytes
)

// parsePage parses the response to q. If the feed is invalid, for example out of order, the error
// matches [artifact.ErrMalformed]. Continuing from such a page could skip entries.
func parsePage(body io.Reader, q Query) (list []Entry, err error) {
	s := bufio.NewScanner(body)
	s.Buffer(make([]byte, 0, 4<<10), maxLine)

	last := q.Since
	for s.Scan() {
		line := bytes.TrimSpace(s.Bytes())
		if len(line) == 0 {
			continue
		}

		var e Entry
		if err := json.Unmarshal(line, &e); err != nil {
			return nil, malformed("line %d of the feed, %.100q, is not an entry", len(list)+1, line)
		}
		if len(e.Parts) > maxParts {
			return nil, malformed("line %d of the feed has %d parts, more than %d", len(list)+1, len(e.Parts), maxParts)
		}

		e.Timestamp = e.Timestamp.UTC()
		if e.Timestamp.Before(last) {
			return nil, malformed("line %d of the feed is out of order: %s follows %s", len(list)+1,
				Format(e.Timestamp), Format(last))
		}
		last = e.Timestamp

		if len(list) == q.limit() {
			return nil, malformed("the feed has more than the %d entries that were requested", q.limit())
		}

		list = append(list, e)
	}

	if err := s.Err(); err != nil {
		return nil, fmt.Errorf("read the feed: %w", err)
	}
	return list, nil
}

// Format formats t as a feed timestamp: RFC 3339 in UTC, with fractional seconds.
func Format(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

// DisplayTime formats a time for display. The zero time is shown as "the beginning".
func DisplayTime(t time.Time) string {
	if t.IsZero() {
		return "the beginning"
	}
	return Format(t.Truncate(time.Second))
}
