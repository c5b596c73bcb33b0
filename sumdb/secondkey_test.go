package sumdb

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/sumdb/sumdbtest"
)

// uuid is the version in testdata/two-keys.
var uuid = mv("github.com/google/uuid@v1.6.0")

// twoKeys is a lab on the recorded responses that have both signatures.
type twoKeys struct {
	*lab
	files        *sumdbtest.Files
	record       string // the lookup response for uuid, without its head
	older, newer signedTree
}

// signedTree is a recorded head, in parts from which a test builds other notes for the same tree.
type signedTree struct {
	first  string // the text and the first signature
	second string // the line of the second signature
}

func (s signedTree) both() string { return s.first + s.second }

func (s signedTree) damaged() string { return s.first + wrongSecond() }

func wrongSecond() string { return sumdbtest.LargeSignature(realName, 0xc987407f) }

func newTwoKeys(t *testing.T) *twoKeys {
	t.Helper()
	k := &twoKeys{files: &sumdbtest.Files{FS: os.DirFS("testdata/two-keys/sumdb/" + realName)}}
	read := func(path string) string {
		b, err := k.files.Get(t.Context(), path, maxLookup)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	split := func(msg string) signedTree {
		i := strings.LastIndex(msg, "— ")
		return signedTree{first: msg[:i], second: msg[i:]}
	}

	record, older, _ := strings.Cut(read(lookupPath(uuid)), "\n\n")
	k.record, k.older, k.newer = record+"\n\n", split(older), split(read("/latest"))
	k.lab = &lab{cat: sumdbtest.NewCatalog(publicKey), tiles: openTiles(t, t.TempDir())}
	k.DB = k.start(t, Config{Direct: k.files})
	return k
}

// start opens a DB on the lab's catalog and tiles, as a restart does.
func (k *twoKeys) start(t *testing.T, c Config) *DB {
	t.Helper()
	c.Key, c.Catalog, c.Tiles = publicKey, k.cat, k.tiles
	return open(t, c)
}

// show sets the heads that the source sends.
func (k *twoKeys) show(latest, inLookup string) {
	k.files.Replace("latest", []byte(latest))
	k.files.Replace(lookupPath(uuid)[1:], []byte(k.record+inLookup))
}

// store publishes uuid while the source sends only the given head.
func (k *twoKeys) store(t *testing.T, head string) {
	t.Helper()
	k.show(head, head)
	r, err := k.Record(t.Context(), uuid)
	if err == nil {
		err = k.cat.Publish(uuid, r)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// pollHead has the DB request the newest head, while the source sends the given one.
func (k *twoKeys) pollHead(t *testing.T, head string) {
	t.Helper()
	k.files.Replace("latest", []byte(head))
	if err := k.advancer.refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// wantBothSignatures fails the test unless new clients verify uuid with each of the real keys.
func wantBothSignatures(t *testing.T, db *DB) {
	t.Helper()
	for _, key := range []string{strings.TrimSpace(publicSecondKey), publicKey} {
		wantLines(t, newGoClient(t, db, key, nil), uuid)
	}
}

// wantOnlyFirstSignature fails the test unless db serves one signature, and knows that it does.
func wantOnlyFirstSignature(t *testing.T, db *DB) {
	t.Helper()
	wantLines(t, newGoClient(t, db, publicKey, nil), uuid)
	for _, path := range []string{"/latest", lookupPath(uuid)} {
		if body := get(t, db, path).Body.String(); strings.Contains(body, realName+" yYdAf") {
			t.Errorf("%s = %.400q, want no signature with the second key's id", path, body)
		}
	}
	if !db.LacksSecondSignature(t.Context()) {
		t.Error("LacksSecondSignature = false, want true")
	}
}

func TestOnlyValidSecondSignatureIsKept(t *testing.T) {
	t.Parallel()
	k := newTwoKeys(t)
	h, junk := k.newer, sumdbtest.LargeSignature(realName, 1)
	text, first, _ := strings.Cut(h.first, "\n\n")

	for what, tt := range map[string]struct{ sent, want string }{
		"valid":                  {h.both(), h.both()},
		"missing":                {h.first, h.first},
		"damaged":                {h.damaged(), h.first},
		"of another tree":        {h.first + k.older.second, h.first},
		"truncated":              {h.first + "— " + realName + " yYdAfwAA\n", h.first},
		"before the first":       {text + "\n\n" + h.second + first, h.both()},
		"after a wrong one":      {h.damaged() + h.second, h.both()},
		"before a wrong one":     {h.both() + wrongSecond(), h.both()},
		"after 8 KiB of unknown": {h.first + junk + sumdbtest.LargeSignature(realName, 2) + h.second, h.both() + junk},
	} {
		t.Run(what, func(t *testing.T) {
			got, err := parseHead(defaultVerifier(), []byte(tt.sent))
			if err != nil || string(got.note) != tt.want {
				t.Errorf("parseHead = %q, %v, want %q", got.note, err, tt.want)
			}

			want := !strings.Contains(tt.want, h.second)
			if got := LacksSecondSignature(publicKey, []byte(tt.sent)); got != want {
				t.Errorf("LacksSecondSignature = %t, want %t", got, want)
			}
		})
	}
}

// The catalog takes any second signature, as from an older release, its backup or its bucket.
func TestStoredWrongSignatureIsNotServed(t *testing.T) {
	t.Parallel()
	k := newTwoKeys(t)
	if err := k.cat.CommitTreeHead(t.Context(), realName, []byte(k.older.damaged()), 0, nil); err != nil {
		t.Fatal(err)
	}
	k.store(t, k.older.damaged())
	if err := k.tiles.writeStateFile(lateNoteFile, []byte(k.older.damaged())); err != nil {
		t.Fatal(err)
	}

	wantOnlyFirstSignature(t, k.start(t, Config{Offline: true}))
}

func TestHeadWithSecondSignatureIsServedAtOnce(t *testing.T) {
	t.Parallel()
	ways := map[string]func(*testing.T, *twoKeys, string) error{
		"search": func(t *testing.T, k *twoKeys, msg string) error {
			k.files.Replace("latest", []byte(msg))
			current, err := k.history.committed(t.Context())
			if err != nil {
				return err
			}
			return k.advancer.searchSecondSignature(t.Context(), current)
		},
		"bundle": func(t *testing.T, k *twoKeys, msg string) error {
			return k.OfferTiles(t.Context(), []byte(msg), nil)
		},
		"lookup": func(t *testing.T, k *twoKeys, msg string) error {
			_, err := k.records.verify(t.Context(), k.sources.upstreams[0], uuid, []byte(k.record+msg))
			return err
		},
	}

	r, junk := newTwoKeys(t), sumdbtest.LargeSignature(realName, 1)
	trees := map[string]struct {
		committed, arrives string
		newestLacksIt      bool
	}{
		"newer tree":                 {committed: r.older.damaged(), arrives: r.newer.both()},
		"same tree":                  {committed: r.older.damaged(), arrives: r.older.both()},
		"same tree with unknown key": {committed: r.older.first + junk, arrives: r.older.both()},
		"older tree":                 {committed: r.newer.damaged(), arrives: r.older.both(), newestLacksIt: true},
	}

	for way, learn := range ways {
		for what, tt := range trees {
			t.Run(way+"/"+what, func(t *testing.T) {
				k := newTwoKeys(t)
				k.store(t, tt.committed)
				wantOnlyFirstSignature(t, k.DB) // caches a reply

				if err := learn(t, k, tt.arrives); err != nil {
					t.Fatal(err)
				}
				wantBothSignatures(t, k.DB)
				wantBothSignatures(t, k.start(t, Config{Offline: true}))
				if got := k.LacksSecondSignature(t.Context()); got != tt.newestLacksIt {
					t.Errorf("LacksSecondSignature = %t, want %t", got, tt.newestLacksIt)
				}
			})
		}
	}
}

func TestWrongSignatureDoesNotDisplaceValidOne(t *testing.T) {
	t.Parallel()
	r := newTwoKeys(t)
	junk := sumdbtest.LargeSignature(realName, 1) + sumdbtest.LargeSignature(realName, 2)

	for what, later := range map[string]string{
		"same tree":                    r.older.damaged(),
		"same tree with unknown keys":  r.older.first + junk,
		"newer tree":                   r.newer.damaged(),
		"newer tree with unknown keys": r.newer.first + junk,
	} {
		t.Run(what, func(t *testing.T) {
			k := newTwoKeys(t)
			k.store(t, r.older.first)
			k.pollHead(t, r.older.both())

			k.pollHead(t, later)
			wantBothSignatures(t, k.DB)
			wantBothSignatures(t, k.start(t, Config{Offline: true}))
		})
	}
}

func TestPollCommitsNoteWithSecondSignature(t *testing.T) {
	t.Parallel()
	k := newTwoKeys(t)
	k.store(t, k.older.both())
	proxy := &sumdbtest.Files{FS: k.files.FS}
	proxy.Replace("latest", []byte(k.newer.first+sumdbtest.LargeSignature(realName, 1)))

	k.DB = k.start(t, Config{Proxies: []Source{proxy}, Direct: k.files})
	k.pollHead(t, k.newer.both())
	if got, err := k.cat.TreeHead(t.Context(), realName, maxTree); err != nil || string(got) != k.newer.both() {
		t.Errorf("committed note = %.300q, %v, want that with the second signature", got, err)
	}
}

func TestRunningNodeFindsSecondSignatureWithinAMinute(t *testing.T) {
	t.Parallel()
	for what, config := range map[string]func(Source) Config{
		"at a source": func(s Source) Config { return Config{Direct: s} },
		"at a peer": func(s Source) Config {
			return Config{Offline: true, Peers: func() []Source { return []Source{s} }}
		},
	} {
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				k := newTwoKeys(t)
				k.store(t, k.older.damaged())
				db := k.start(t, config(k.files))
				background(t, db)
				time.Sleep(5 * time.Minute)
				wantOnlyFirstSignature(t, db)

				k.show(k.older.both(), k.older.both())
				time.Sleep(time.Minute + time.Second)
				wantBothSignatures(t, db)
			})
		})
	}
}

func TestNodeFetchesTilesForHeadWithSecondSignature(t *testing.T) {
	t.Parallel()
	k := newTwoKeys(t)
	k.store(t, k.older.first)
	behind := k.DB

	k.DB = open(t, Config{Key: publicKey, Catalog: k.cat, Direct: k.files})
	k.pollHead(t, k.newer.both())
	wantBothSignatures(t, behind)
}

func TestOtherDatabasesNeedNoSecondSignature(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"sum.example.com", realName} {
		src := sumdbtest.New(name)
		add(src, hello)
		db := open(t, Config{Key: src.Key(), Catalog: sumdbtest.NewCatalog(src.Key()), Direct: src})
		want(t, db, hello)

		if db.LacksSecondSignature(t.Context()) || LacksSecondSignature(src.Key(), src.Head(1)) {
			t.Errorf("%s lacks a second signature, want none to be required", src.Key())
		}
	}
}

// countingVerifier counts the signatures that it checks.
type countingVerifier struct {
	note.Verifier
	count int
}

func (v *countingVerifier) Verify(msg, sig []byte) bool {
	v.count++
	return v.Verifier.Verify(msg, sig)
}

// Both signatures are checked in one step, so a count of the first stands for the second.
func TestLookupsCheckNoSignatureAgain(t *testing.T) {
	t.Parallel()
	k := newTwoKeys(t)
	k.store(t, k.older.both())
	k.pollHead(t, k.newer.both())
	wantBothSignatures(t, k.DB)

	counter := &countingVerifier{Verifier: k.history.verifier}
	k.history.verifier = counter
	k.server.replies.Delete(lookupPath(uuid))
	wantBothSignatures(t, k.DB)
	if counter.count > 0 {
		t.Errorf("lookups checked %d signatures, want 0", counter.count)
	}
}
