package pages

import (
	"bytes"
	"context"
	"encoding/json"
	"io/fs"
	"iter"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/guard/licence"
	"modmirror/mirror/web/browse/index"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
	"modmirror/mirror/web/stored/storedtest"
)

const corp = storedtest.Private

// node is the pages with a real index over a fake catalog.
type node struct {
	t      *testing.T
	pages  http.Handler
	stored *storedtest.Fake
	file   string // of the index

	inventory stored.Inventory

	mu       sync.Mutex // guards the fields below
	changes  []artifact.Change
	blobs    map[artifact.Digest][]byte
	refused  map[module.Version]bool
	removals []artifact.Removal
	epoch    uint64
	clock    int64
	reads    int // calls of Changes and Open

	inBucket    map[artifact.Digest]bool // set before the first query
	bucketReads int
}

func newNode(t *testing.T) *node {
	n := &node{t: t, stored: storedtest.New(), blobs: map[artifact.Digest][]byte{}, refused: map[module.Version]bool{}}
	n.file = t.TempDir() + "/search.gz"
	n.start()
	return n
}

// start gives the node a new index, as a restart does.
func (n *node) start() {
	x := index.New(n, n.file, func() uint64 { return 0 })
	n.t.Cleanup(x.Close)
	n.pages = NewSearch(SearchConfig{Site: layout.New(layout.Config{}), Stored: n.stored.Modules(), Index: x,
		Wait: time.Hour, Who: who,
		Advised: func(*http.Request, string) (Advised, error) { return Advised{}, nil },
		Licence: func(context.Context, module.Version) (licence.Expression, error) { return "", nil }, Inventory: func(*http.Request) (stored.Inventory, error) { return n.inventory, nil }})
}

func who(r *http.Request, mv module.Version) (ledger.Answer, error) {
	if r.Header.Get("Authorization") == "" {
		return ledger.Answer{}, artifact.ErrLogin
	}
	path := mv.String()
	return ledger.Answer{Rows: []ledger.Row{{Client: "ci", Module: path}, {Client: "other", Module: path + "/sub"}}}, nil
}

func parse(pathVersion string) module.Version {
	path, version, _ := strings.Cut(pathVersion, "@")
	return module.Version{Path: path, Version: version}
}

// add stores a version with files, given as pairs of a name and a text.
func (n *node) add(pathVersion string, pairs ...string) *storedtest.Version {
	files := map[string]string{}
	for i := 0; i < len(pairs); i += 2 {
		files[pairs[i]] = pairs[i+1]
	}
	v := n.stored.Add(pathVersion, files)
	man := artifact.Manifest{Module: parse(pathVersion), Mod: artifact.RefOf(v.Mod), Zip: artifact.RefOf(v.Zip)}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.blobs[man.Mod.Digest], n.blobs[man.Zip.Digest] = v.Mod, v.Zip
	n.clock++
	n.changes = append(n.changes, artifact.Change{Seq: int64(len(n.changes)), At: time.Unix(n.clock, 0), Manifest: man})
	return v
}

// change runs f under the lock.
func (n *node) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
}

func (n *node) remove(pathVersion string) {
	n.change(func() {
		n.removals, n.epoch = append(n.removals, artifact.Removal{Module: parse(pathVersion)}), n.epoch+1
	})
}

func (n *node) ask(login, url string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest("GET", url, nil), httptest.NewRecorder()
	r.Header.Set("Accept", "text/html")
	if login != "" {
		r.Header.Set("Authorization", "Bearer "+login)
	}
	n.pages.ServeHTTP(w, r)
	return w
}

func askJSON[T any](n *node, login, url string) (v T) {
	n.t.Helper()
	w := n.ask(login, url+"&format=json")
	if err := json.Unmarshal(w.Body.Bytes(), &v); err != nil {
		n.t.Fatalf("%s: %d %s", url, w.Code, w.Body)
	}
	return v
}

func (n *node) Len() (count int64) {
	n.change(func() { count = int64(len(n.changes)) })
	return count
}

func (n *node) Changes(_ context.Context, seq int64) iter.Seq2[artifact.Change, error] {
	var list []artifact.Change
	n.change(func() { list, n.reads = n.changes[seq:], n.reads+1 })
	return func(yield func(artifact.Change, error) bool) {
		for i := 0; i < len(list) && yield(list[i], nil); i++ {
		}
	}
}

func (n *node) TimeAt(_ context.Context, seq int64) (time.Time, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if seq >= int64(len(n.changes)) {
		return time.Time{}, fs.ErrNotExist
	}
	return n.changes[seq].At, nil
}

func (n *node) Epoch() (epoch uint64) {
	n.change(func() { epoch = n.epoch })
	return epoch
}

func (n *node) PrivateEpoch() uint64 { return 0 }

func (n *node) RulesEpoch(context.Context) uint64 { return n.Epoch() }

func (n *node) TagsEpoch(string) uint64 { return 0 }

func (n *node) Latest(_ context.Context, path string, stored, candidates []string) (string, error) {
	return n.stored.BestStored(path, stored, candidates), nil
}

func (n *node) Removals(context.Context) (list []artifact.Removal, err error) {
	n.change(func() { list = n.removals })
	return list, nil
}

func (n *node) IsPrivate(man artifact.Manifest) bool { return strings.HasPrefix(man.Module.Path, corp) }

func (n *node) Served(_ context.Context, mv module.Version) (man artifact.Manifest, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.changes {
		if c.Manifest.Module == mv && !n.refused[mv] {
			man = c.Manifest
		}
	}
	return man, nil
}

func (n *node) Open(_ context.Context, ref artifact.Ref) (index.File, error) {
	if n.inBucket[ref.Digest] {
		return nil, index.ErrInBucket
	}
	return n.open(ref)
}

func (n *node) open(ref artifact.Ref) (index.File, error) {
	var data []byte
	if n.change(func() { data, n.reads = n.blobs[ref.Digest], n.reads+1 }); data == nil {
		return nil, fs.ErrNotExist
	}
	return file{bytes.NewReader(data)}, nil
}

func (n *node) OpenInBucket(_ context.Context, ref artifact.Ref) (index.File, error) {
	n.change(func() { n.bucketReads++ })
	return n.open(ref)
}

type file struct{ *bytes.Reader }

func (file) Close() error { return nil }
