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
	// saveAfter is the number of newly indexed zips after which the file is rewritten.
	saveAfter = 100
)

// cacheRow is one line of the cache file: a zip's shortDigest and its package list.
type cacheRow struct {
	Zip  uint64 `json:"zip"`
	Text string `json:"text"`
}

// isValid reports whether each line of the package list is complete and has three fields.
func (row cacheRow) isValid() bool {
	for l := range strings.Lines(row.Text) {
		if strings.Count(l, "\t") != 2 || !strings.HasSuffix(l, "\n") {
			return false
		}
	}
	return true
}

// loadCache reads the cache file into part.cacheRows. Only the first call has any effect.
func (x *Index) loadCache(part *partition) {
	if part.isLoaded {
		return
	}
	part.isLoaded = true

	f, err := os.Open(x.cacheFile)
	if err != nil {
		return
	}
	defer f.Close()

	in, err := gzip.NewReader(f)
	if err != nil || in.Comment != fileFormat {
		return
	}

	rows := map[uint64]cacheRow{}
	decoder := json.NewDecoder(io.LimitReader(in, 4*int64(part.maxBytes)))
	for {
		var row cacheRow
		err := decoder.Decode(&row)
		if err == io.EOF {
			// Use the rows only now that gzip has verified the checksum at the end of the file.
			part.cacheRows = rows
			return
		}
		if err != nil || !row.isValid() {
			return
		}
		rows[row.Zip] = row
	}
}

// saveCache rewrites the cache file if at least saveAfter zips were indexed since the last write.
// In any case it releases the rows that loadCache read.
func (x *Index) saveCache(ctx context.Context, s *state, part *partition) {
	var unvisited map[uint64]cacheRow
	// If a shutdown interrupted indexing, some loaded rows have not been used yet. Write them back,
	// so that their zips need not be read after the restart.
	if ctx.Err() != nil {
		unvisited = part.cacheRows
	}

	part.cacheRows = nil
	if part.unsavedZips < saveAfter {
		return
	}
	part.unsavedZips = 0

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
		if n := e.packages.Load(); n != noPackages && !n.truncated && !e.private.Load() {
			_ = encoder.Encode(cacheRow{Zip: n.zip, Text: n.text(0, len(n.lower))})
		}
	}

	_ = out.Close()
	_ = disk.Replace(x.cacheFile, data.Bytes())
}
