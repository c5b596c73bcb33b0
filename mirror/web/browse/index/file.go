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

// A file keeps the package lists of public modules, so that a restart reads no zip again. It has
// lines of JSON, compressed with gzip, whose checksum finds damage. It only saves work, so errors
// are ignored.
const (
	fileFormat = "modmirror-search-1" // the comment in the gzip header
	saveAfter  = 100                  // the file is written after this many zips were read from the disk
)

// saved is a row of the file.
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

// load reads the file before the first pass.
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

// save writes the file after a pass, if that saves enough work.
func (x *Index) save(ctx context.Context, s *state, sh *shelf) {
	var unvisited map[uint64]saved
	if ctx.Err() != nil { // the node is stopping, so keep the rows that the pass has not reached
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
