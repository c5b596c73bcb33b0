package sumdbtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// Lies describes how a Database misbehaves. The zero value is honest.
type Lies struct {
	Down        bool  // fail every request (with status 503 over HTTP)
	Unsupported bool  // return 404 for /supported
	NoLatest    bool  // return 404 for /latest
	Missing     bool  // return 404 for every lookup, as if the version were too new
	FrozenAt    int64 // if nonzero, /latest never reports a tree larger than this
	RollBack    int64 // if nonzero, pretend to have only this many records
	WrongKey    bool  // sign heads with a different key that has the same name
	// Silent selects one class of requests ("latest", "lookup" or "tile") that hang until their
	// context is done.
	Silent       string
	TilesDown    bool // tile requests fail as if Down were set
	TilesMissing bool // return 404 for all tiles

	Records map[module.Version]string // forged record text to return for these versions
	IDs     map[module.Version]string // forged record id to return for these versions
	Tiles   map[string][]byte         // forged tile contents, by path ("tile/8/0/000")

	HeadLines string // extra lines to add to each tree head before signing it
	Between   string // text to insert between a lookup's record and its tree head
	Junk      string // text to append to each tree head after signing it
	NoHead    bool   // omit the tree head from lookup responses
	HugeBody  bool   // every response is 64 MiB long
}

// Lie makes d misbehave from now on as l describes. A zero l makes d honest.
func (d *Database) Lie(l Lies) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lies = l
}

// Hang makes every request wait until its context is done or release is called. It is safe to call
// release more than once.
func (d *Database) Hang() (release func()) {
	ch := make(chan struct{})
	d.mu.Lock()
	defer d.mu.Unlock()
	d.release = ch

	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.release == ch {
			d.release = nil
			close(ch)
		}
	}
}

// AnswerAs forwards all requests to another database, typically one from [Database.Fork]. Passing
// nil restores normal behavior.
func (d *Database) AnswerAs(other *Database) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.delegate = other
}

// Count returns the number of requests received in a class ("supported", "latest", "lookup" or
// "tile"). An empty class counts all requests.
func (d *Database) Count(class string) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	if class != "" {
		return d.counts[class]
	}

	n := 0
	for _, c := range d.counts {
		n += c
	}
	return n
}

// String describes the source in error messages.
func (d *Database) String() string { return "test database " + d.name }

// Get implements sumdb.Source.
func (d *Database) Get(ctx context.Context, path string, limit int64) ([]byte, error) {
	b, err := d.answer(ctx, path)
	if err == nil && int64(len(b)) > limit {
		err = fmt.Errorf("%s has more than %d bytes: %w", path, limit, artifact.ErrMalformed)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", d, err)
	}
	return b, nil
}

// ServeHTTP serves the checksum database protocol, with or without the path prefix /sumdb/<name>.
func (d *Database) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	b, err := d.answer(r.Context(), strings.TrimPrefix(r.URL.Path, "/sumdb/"+d.name))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		http.Error(w, err.Error(), http.StatusNotFound)
	case err != nil:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		w.Write(b)
	}
}

func (d *Database) answer(ctx context.Context, path string) ([]byte, error) {
	class, rest, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	d.mu.Lock()
	d.counts[class]++
	release := d.release
	delegate := d.delegate
	silent := d.lies.Silent == class && class != ""
	d.mu.Unlock()

	if silent {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if release != nil {
		select {
		case <-release:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if delegate != nil {
		return delegate.answer(ctx, path)
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case d.lies.Down || d.lies.TilesDown && class == "tile":
		return nil, fmt.Errorf("%s: 503 Service Unavailable: %w", path, artifact.ErrUnavailable)
	case d.lies.HugeBody:
		return bytes.Repeat([]byte("a"), 64<<20), nil
	}

	switch class {
	case "supported":
		if d.lies.Unsupported {
			return nil, fs.ErrNotExist
		}
		return nil, nil
	case "latest":
		if d.lies.NoLatest {
			return nil, fs.ErrNotExist
		}
		return d.head(capAt(d.size(), d.lies.FrozenAt)), nil
	case "lookup":
		return d.lookup(rest)
	case "tile":
		return d.tile(class + "/" + rest)
	}
	return nil, fs.ErrNotExist
}

// size returns the number of records that d claims to have. The caller holds mu.
func (d *Database) size() int64 { return capAt(int64(len(d.records)), d.lies.RollBack) }

// capAt returns n, but at most limit. A limit of 0 means no limit.
func capAt(n, limit int64) int64 {
	if limit > 0 {
		return min(n, limit)
	}
	return n
}

// lookup returns the record and tree head for an escaped MODULE@VERSION. The caller holds mu.
func (d *Database) lookup(escaped string) ([]byte, error) {
	escPath, escVersion, _ := strings.Cut(escaped, "@")
	p, err := module.UnescapePath(escPath)
	if err != nil {
		return nil, err
	}
	v, err := module.UnescapeVersion(escVersion)
	if err != nil {
		return nil, err
	}

	m := module.Version{Path: p, Version: v}
	id, ok := d.ids[m]
	if !ok || id >= d.size() || d.lies.Missing {
		return nil, fmt.Errorf("not found: %s: %w", m, fs.ErrNotExist)
	}

	text := string(d.records[id])
	if forged, ok := d.lies.Records[m]; ok {
		text = forged
	}
	number := fmt.Sprint(id)
	if forged, ok := d.lies.IDs[m]; ok {
		number = forged
	}

	msg := []byte(number + "\n" + text + "\n" + d.lies.Between)
	if !d.lies.NoHead {
		msg = append(msg, d.head(d.size())...)
	}
	return msg, nil
}

// tile answers a tile request. The caller must hold mu.
func (d *Database) tile(path string) ([]byte, error) {
	if b, ok := d.lies.Tiles[path]; ok {
		return b, nil
	}

	t, err := tlog.ParseTilePath(path)
	if err != nil {
		return nil, err
	}

	validShape := t.H == tileHeight && t.L >= 0 && t.L <= maxTileLevel
	hashesNeeded := t.N*tileWidth + int64(t.W)
	exists := validShape && hashesNeeded <= d.size()>>(tileHeight*t.L)
	if d.lies.TilesMissing || !exists {
		return nil, fmt.Errorf("%s: %w", path, fs.ErrNotExist)
	}
	return tlog.ReadTileData(t, d.hashes)
}
