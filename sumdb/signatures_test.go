package sumdb

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/sumdb/sumdbtest"
)

// growAndPoll adds n records to the database, and has the DB request the newest head.
func (l *lab) growAndPoll(t *testing.T, n int) {
	t.Helper()
	l.src.Grow(n)
	if err := l.advancer.refresh(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// inOutage restarts the DB without a source. Unlike [lab.offline], it leaves Config.Offline unset.
func (l *lab) inOutage(t *testing.T) *DB { return l.reopen(t, func(*Config) {}) }

// wantNewerClient fails the test unless a client that has the database's newest tree verifies m with db.
func (l *lab) wantNewerClient(t *testing.T, db *DB, key string, m module.Version) {
	t.Helper()
	newest := mv(fmt.Sprintf("example.com/newest@v1.0.%d", l.src.Size()))
	l.add(newest)
	client := newGoClient(t, l.src, key, nil)
	wantLines(t, client, newest)

	client.Get = getFrom(db)
	wantLines(t, client, m)
}

// wantBothKeys fails the test unless new clients verify m with the configured key and with second,
// also after a restart without a source.
func (l *lab) wantBothKeys(t *testing.T, second string, m module.Version) {
	t.Helper()
	for _, db := range []*DB{l.DB, l.inOutage(t)} {
		wantLines(t, newGoClient(t, db, l.src.Key(), nil), m)
		wantLines(t, newGoClient(t, db, second, nil), m)
	}
}

// The file is the /latest of sum.golang.org on 2027-01-01.
func TestRealHeadKeepsBothSignatures(t *testing.T) {
	t.Parallel()
	msg, err := os.ReadFile("testdata/two-signatures")
	if err != nil {
		t.Fatal(err)
	}

	l, _ := newReal(t)
	if h, err := l.history.openHead(msg); err != nil || !bytes.Equal(h.note, msg) {
		t.Errorf("openHead = %q, %v, want the note unchanged", h.note, err)
	}
}

func TestServedSignatures(t *testing.T) {
	t.Parallel()
	const name, small = "sum.example.com", "— sum.example.com AAAACUFB\n"
	large := sumdbtest.LargeSignature
	a, b, c, witness := large(name, 1), large(name, 2), large(name, 3), large("witness.example", 4)

	for what, tt := range map[string]struct{ sent, want string }{
		"a second key":             {a, a},
		"one signature per key":    {a + large(name, 1) + b, a + b},
		"those that fit in 8 KiB":  {a + b + c + small, a + b + small},
		"none with a similar name": {large(name+"/2", 1), ""},
		"no witnesses in 125 KiB":  {strings.Repeat(witness, 38) + a, a},
	} {
		t.Run(what, func(t *testing.T) {
			l := newLab(t, 3, nil)
			l.add(hello)
			want := string(l.src.Head(4)) + tt.want
			l.src.Lie(sumdbtest.Lies{Junk: tt.sent})

			for _, path := range []string{"/latest", lookupPath(hello)} {
				if got := get(t, l, path).Body.String(); !strings.HasSuffix(got, want) {
					t.Errorf("%s = %q, want the head %q", path, got, want)
				}
			}
		})
	}
}

func TestRefusedHeadsWithOtherSignatures(t *testing.T) {
	t.Parallel()
	for what, lies := range map[string]sumdbtest.Lies{
		"without the configured key": {WrongKey: true},
		"above 128 KiB":              {Junk: strings.Repeat(sumdbtest.LargeSignature("witness.example", 1), 41)},
		"text above 8 KiB":           {HeadLines: strings.Repeat("x", artifact.MaxTreeHead) + "\n"},
	} {
		t.Run(what, func(t *testing.T) {
			l := newLab(t, 3, nil)
			l.src.AddKey()
			l.seed(t, "kept")

			l.add(hello)
			l.src.Lie(lies)
			if _, err := l.Record(t.Context(), hello); !errors.Is(err, artifact.ErrVerification) {
				t.Errorf("Record: %v, want a failed verification", err)
			}
		})
	}
}

func TestDifferentSignaturesAreNoFork(t *testing.T) {
	t.Parallel()
	l := newLab(t, 3, nil)
	for _, keyID := range []uint32{1, 1, 2} {
		l.src.Lie(sumdbtest.Lies{Junk: sumdbtest.LargeSignature(l.name, keyID)})
		l.growAndPoll(t, 0)
		drain(t, l.DB)
	}

	if err := l.Frozen(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestEarlierVersionGetsNewSignature(t *testing.T) {
	t.Parallel()
	for what, learn := range map[string]func(*testing.T, *lab){
		"poll of a larger tree":   func(t *testing.T, l *lab) { l.growAndPoll(t, 1) },
		"poll of the same tree":   func(t *testing.T, l *lab) { l.growAndPoll(t, 0) },
		"lookup in a larger tree": func(t *testing.T, l *lab) { l.seed(t, "new") },
		"lookup in the same tree": func(t *testing.T, l *lab) { want(t, l.DB, hello) },
		"bundle of the same tree": func(t *testing.T, l *lab) {
			if err := l.OfferTiles(t.Context(), l.src.Head(l.src.Size()), nil); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(what, func(t *testing.T) {
			l := newLab(t, 3, nil)
			l.add(hello)
			kept := l.seed(t, "kept")
			l.growAndPoll(t, 1<<anchorBits)
			wantLines(t, newGoClient(t, l, l.src.Key(), nil), kept) // caches a reply with the anchor

			second := l.src.AddKey()
			learn(t, l)
			l.wantBothKeys(t, second, kept)
		})
	}
}

func TestDamagedLateNoteIsReplaced(t *testing.T) {
	t.Parallel()
	l := newLab(t, 3, nil)
	kept := l.seed(t, "kept")
	second := l.src.AddKey()
	if err := l.tiles.writeStateFile(lateNoteFile, l.src.Head(4)[1:]); err != nil {
		t.Fatal(err)
	}

	l.DB = l.reopen(t, func(c *Config) { c.Direct = l.src })
	wantLines(t, newGoClient(t, l, l.src.Key(), nil), kept)
	l.growAndPoll(t, 0)
	l.wantBothKeys(t, second, kept)
}

func TestNewerClientVerifiesInOutageWithEitherKey(t *testing.T) {
	t.Parallel()
	for what, growth := range map[string]int{"before the next anchor": tileWidth, "after it": 1 << anchorBits} {
		t.Run(what, func(t *testing.T) {
			l := newLab(t, 3, nil)
			kept := l.seed(t, "kept")
			l.growAndPoll(t, 1<<anchorBits)
			second := l.src.AddKey()
			l.growAndPoll(t, 1)
			l.growAndPoll(t, growth)

			l.src.Grow(growth)
			for _, key := range []string{l.src.Key(), second} {
				l.wantNewerClient(t, l.inOutage(t), key, kept)
			}
		})
	}
}

func TestOfflineMirrorKeepsItsAnchorUntilOneHasTheNewKey(t *testing.T) {
	t.Parallel()
	l := newLab(t, 3, nil)
	kept := l.seed(t, "kept")
	second := l.src.AddKey()
	offline := l.offline(t)

	l.growAndPoll(t, 1)
	wantLines(t, newGoClient(t, offline, second, nil), kept) // there is no anchor to keep

	third := l.src.AddKey()
	l.growAndPoll(t, 1<<anchorBits)
	l.src.Grow(1 << anchorBits)
	l.wantNewerClient(t, offline, l.src.Key(), kept)
	if got := get(t, offline, lookupPath(kept)).Header().Get("Cache-Control"); got != cacheLookup[0] {
		t.Errorf("Cache-Control = %q, want %q", got, cacheLookup[0])
	}

	l.growAndPoll(t, 0)
	l.src.Grow(1 << anchorBits)
	for _, key := range []string{l.src.Key(), second, third} {
		l.wantNewerClient(t, offline, key, kept)
	}
}

// A node of an older release commits the last head before the boundary.
func TestEarlierHeadReplacesAnchorWithDroppedSignature(t *testing.T) {
	t.Parallel()
	l := newLab(t, 3, nil)
	second := l.src.AddKey()
	kept := l.seed(t, "kept")

	l.src.Grow(10)
	if err := l.OfferTiles(t.Context(), withoutOtherKeys(l.name, l.src.Head(14)), nil); err != nil {
		t.Fatal(err)
	}
	l.growAndPoll(t, 1<<anchorBits)

	l.src.Grow(1 << anchorBits)
	for _, db := range []*DB{l.inOutage(t), l.offline(t)} {
		l.wantNewerClient(t, db, l.src.Key(), kept)
		l.wantNewerClient(t, db, second, kept)
	}
}

func TestHeadWithDroppedSignatureIsAvoided(t *testing.T) {
	t.Parallel()
	l := newLab(t, 3, nil)
	second := l.src.AddKey()
	kept := l.seed(t, "kept")

	l.src.Grow(10)
	if err := l.OfferTiles(t.Context(), withoutOtherKeys(l.name, l.src.Head(14)), nil); err != nil {
		t.Fatal(err)
	}
	l.wantBothKeys(t, second, kept)
}

func TestAnchorIsNotReplacedByOneWithFewerSignatures(t *testing.T) {
	t.Parallel()
	l := newLab(t, 3, nil)
	l.src.AddKey()
	l.growAndPoll(t, 0)
	l.growAndPoll(t, 1<<anchorBits)

	h, err := l.history.openHead(withoutOtherKeys(l.name, l.src.Head(100)))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := l.forkWatch.check(t.Context(), h); err != nil || got != "consistent" {
		t.Errorf("check = %q, %v, want consistent", got, err)
	}
}

// A node that lacks the newest tiles serves an older head, but only until it has them.
func TestReplyWithFewerSignaturesIsNotCached(t *testing.T) {
	t.Parallel()
	l := newLab(t, 3, nil)
	kept := l.seed(t, "kept")
	behind := l.DB

	second := l.src.AddKey()
	l.DB = open(t, Config{Key: l.src.Key(), Catalog: l.cat, Direct: l.src})
	l.growAndPoll(t, 10)
	if got := get(t, behind, lookupPath(kept)).Header().Get("Cache-Control"); got != "no-store" {
		t.Errorf("Cache-Control = %q, want no-store", got)
	}

	get(t, behind, "/tile/8/0/000.p/14")
	wantLines(t, newGoClient(t, behind, second, nil), kept)
}

func TestCachedRepliesShareTheirNote(t *testing.T) {
	t.Parallel()
	l := newLab(t, 3, nil)
	l.src.Lie(sumdbtest.Lies{Junk: sumdbtest.LargeSignature(l.name, 1)})
	for i := range 3 {
		get(t, l, lookupPath(l.seed(t, fmt.Sprint("m", i))))
	}

	if count, size := l.server.replies.Size(); count != 1 || size > 1000 {
		t.Errorf("%d replies take %d bytes, want only that for the newest head, in under 1000", count, size)
	}
}

func TestProofHasOnlyTheVerifiedSignature(t *testing.T) {
	t.Parallel()
	p, _, db, key := madeProof(t)
	want := p.TreeHead
	text, signature, _ := strings.Cut(want, "\n\n")
	h, err := parseHead(key, []byte(text+"\n\n"+sumdbtest.LargeSignature(db.Name(), 1)+signature))
	if err != nil {
		t.Fatal(err)
	}

	manifest := artifact.Manifest{Record: artifact.Record{Database: db.Name()}}
	if got := newProof(manifest, h.note).TreeHead; got != want {
		t.Errorf("tree head = %q, want %q", got, want)
	}
}
