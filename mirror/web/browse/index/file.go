package index

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"io"
	"os"
	"strings"

	"modmirror/mirror/base/disk"
)

// The package lists of public modules are cached in a file, so that their zips need not be read
// again after a restart. The format is gzipped JSON lines, and gzip's checksum detects corruption.
// The file is only an optimization, so errors are ignored.
const (
	// fileFormat identifies the cache file's format. It is stored as the comment in the gzip
	// header.
	fileFormat = "modmirror-search-1"
	// saveAfter is how many zips must have been indexed before rewriting the file is worthwhile.
	saveAfter = 100
)

// saved is one line of the cache file: a zip's shortDigest and its package list.
type saved struct {
	Zip  uint64 `json:"zip"`
	Text string `json:"text"`
}

func (row saved) isValid() bool {
	for l := range strings.Lines(row.Text) {
		if strings.Count(l, "\t") != 2 || !strings.HasSuffix(l, "\n") {
			return false
		}
	}
	return true
}

// load reads the cache file into sh.saved. Only the first call has any effect.
func (x *Index) load(sh *shelf) {
	if sh.isLoaded {
		return
	}
	sh.isLoaded = true

	f, err := os.Open(x.file)
	if err != nil {
		return
	}
	defer f.Close()

	in, err := gzip.NewReader(f)
	if err != nil || in.Comment != fileFormat {
		return
	}

	rows := map[uint64]saved{}
	decoder := json.NewDecoder(io.LimitReader(in, 4*int64(sh.maxBytes)))
	for {
		var row saved
		err := decoder.Decode(&row)
		if err == io.EOF {
			sh.saved = rows
		}
		if err != nil || !row.isValid() {
			return
		}
		rows[row.Zip] = row
	}
}

// save rewrites the cache file, if enough zips have been read since the last write to justify it.
func (x *Index) save(ctx context.Context, s *state, sh *shelf) {
	var unvisited map[uint64]saved
	if ctx.Err() != nil { // interrupted by shutdown, so preserve the cached rows that were not used yet
		unvisited = sh.saved
	}

	sh.saved = nil
	if sh.unsaved < saveAfter {
		return
	}
	sh.unsaved = 0

	x.mu.Lock()
	entries := s.entries
	x.mu.Unlock()

	var data bytes.Buffer
	out, _ := gzip.NewWriterLevel(&data, gzip.BestSpeed) // the level is valid
	out.Comment = fileFormat
	encoder := json.NewEncoder(out)
	for _, row := range unvisited {
		_ = encoder.Encode(row) // a write to memory cannot fail
	}
	for _, e := range entries {
		if n := e.names.Load(); n != noNames && !n.cut && !e.private.Load() {
			_ = encoder.Encode(saved{n.zip, n.text(0, len(n.lower))})
		}
	}

	_ = out.Close()
	_ = disk.Replace(x.file, data.Bytes())
}
