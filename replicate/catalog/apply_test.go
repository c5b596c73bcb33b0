package catalog

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/replicate/replicatetest"
)

// one applies one command and returns its error.
func (m *machine) one(c Command) error {
	m.tb.Helper()
	return m.apply(c)[0].Err
}

func records(tb testing.TB, n int) *replicatetest.Database {
	db := replicatetest.NewDatabase(tb, "sum.example.org")
	for i := range n {
		db.Add(fmt.Sprintf("record %d\n", i))
	}
	return db
}

// A tree head needs the database's signature, and a consistency proof against the largest stored
// head, which the command names as its base.
func TestTreeHeadNeedsConsistencyProof(t *testing.T) {
	t.Parallel()
	db := records(t, 10)
	impostor := records(t, 10) // the same name, another key

	unproven := func(size, base int64) HeadCommand {
		return HeadCommand{Database: db.Name, Note: db.Head(size), Base: base}
	}
	withProof := func(c HeadCommand, larger, smaller int64) HeadCommand {
		c.Proof = db.Prove(larger, smaller)
		return c
	}
	proven := func(size, base int64) HeadCommand {
		return withProof(unproven(size, base), max(size, base), min(size, base))
	}

	unknownDatabase := HeadCommand{Database: "other.example.org", Note: db.Head(5)}
	wrongKey := HeadCommand{Database: db.Name, Note: impostor.Head(5)}
	malformed := HeadCommand{Database: db.Name, Note: []byte("x")}
	upTo5 := []HeadCommand{proven(5, 0)}
	upTo8 := []HeadCommand{proven(5, 0), proven(8, 5)}

	for _, tt := range []struct {
		name   string
		stored []HeadCommand
		head   HeadCommand
		want   error // nil: committed
	}{
		{"first", nil, proven(5, 0), nil},
		{"first with a base", nil, proven(5, 4), artifact.ErrStale},
		{"first with a proof", nil, withProof(unproven(5, 0), 5, 4), artifact.ErrVerification},
		{"first of an empty tree", nil, unproven(0, 0), artifact.ErrVerification},
		{"first of an unknown database", nil, unknownDatabase, artifact.ErrVerification},
		{"first signed by another key", nil, wrongKey, artifact.ErrVerification},
		{"first with a malformed note", nil, malformed, artifact.ErrVerification},

		{"known", upTo5, proven(5, 0), nil},
		{"known with a wrong base", upTo5, proven(5, 3), nil},

		{"larger", upTo5, proven(8, 5), nil},
		{"larger without a base", upTo5, unproven(8, 0), artifact.ErrStale},
		{"larger with an old base", upTo5, proven(8, 4), artifact.ErrStale},
		{"larger without a proof", upTo5, unproven(8, 5), artifact.ErrVerification},
		{"larger with a proof of another pair", upTo5, withProof(unproven(8, 5), 9, 5), artifact.ErrVerification},

		{"smaller", upTo8, proven(3, 8), nil},
		{"smaller with an old base", upTo8, proven(3, 5), artifact.ErrStale},
		{"smaller without a proof", upTo8, unproven(3, 8), artifact.ErrVerification},
		{"between two stored heads", upTo8, proven(6, 8), nil},
		{"empty tree", upTo8, unproven(0, 8), artifact.ErrVerification},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := newMachine(t)
			if err := m.one(TrustCommand{db.Key}); err != nil {
				t.Fatal(err)
			}
			for _, head := range tt.stored {
				if err := m.one(head); err != nil {
					t.Fatal(err)
				}
			}
			before := stripApplied(dump(t, m.catalog))

			if got := m.one(tt.head); !errors.Is(got, tt.want) {
				t.Errorf("apply the head: got %v, want %v", got, tt.want)
			}
			if got := stripApplied(dump(t, m.catalog)); tt.want != nil && got != before {
				t.Errorf("catalog after a refused head: got\n%s\nwant it unchanged:\n%s", got, before)
			}
		})
	}
}

func TestPublicationWithHeadNeedsConsistencyProof(t *testing.T) {
	t.Parallel()
	db := records(t, 7)
	a := db.AddModule("example.com/a", "v1.0.0", "module example.com/a\n")

	for name, tt := range map[string]struct {
		head artifact.NewHead
		want error
	}{
		"proven":          {artifact.NewHead{Note: db.Head(8), Base: 5, Proof: db.Prove(8, 5)}, nil},
		"old base":        {artifact.NewHead{Note: db.Head(8), Base: 4, Proof: db.Prove(8, 4)}, artifact.ErrStale},
		"without a proof": {artifact.NewHead{Note: db.Head(8), Base: 5}, artifact.ErrVerification},
		"another head":    {artifact.NewHead{Note: db.Head(7), Base: 5, Proof: db.Prove(7, 5)}, artifact.ErrVerification},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t)
			m.apply(TrustCommand{db.Key}, HeadCommand{Database: db.Name, Note: db.Head(5)}, LevelCommand{Level: withHeadLevel})

			p := db.Publication(a, 8)
			p.Head = &tt.head
			if got := m.one(NewPublishCommand(p)); !errors.Is(got, tt.want) {
				t.Errorf("apply: got %v, want %v", got, tt.want)
			}
			if _, err := m.catalog.Manifest(t.Context(), p.Manifest.Module); (err == nil) != (tt.want == nil) {
				t.Errorf("read the manifest: %v; want it only after a success", err)
			}
		})
	}
}

// A signed head whose size would make package tlog loop forever is refused before its proof is
// checked.
func TestTreeHeadsOfAbsurdSize(t *testing.T) {
	t.Parallel()
	db := records(t, 4)
	huge := db.Sign(tlog.Tree{N: 1<<63 - 1, Hash: tlog.Hash{1}})
	m := newMachine(t)
	m.apply(TrustCommand{db.Key}, HeadCommand{Database: db.Name, Note: db.Head(4)})
	for what, c := range map[string]Command{
		"head":     HeadCommand{Database: db.Name, Note: huge, Base: 4, Proof: db.Prove(4, 3)},
		"evidence": ForkCommand{artifact.Fork{Database: db.Name, A: db.Head(4), B: huge, Derived: tlog.Hash{1}, Proof: db.Prove(4, 3)}},
	} {
		if err := m.one(c); !errors.Is(err, artifact.ErrVerification) {
			t.Errorf("%s: %v, want ErrVerification", what, err)
		}
	}
}

// stripApplied leaves the applied index out of a dump.
func stripApplied(dump string) string {
	var b strings.Builder
	for line := range strings.Lines(dump) {
		if !strings.HasPrefix(line, `cfg "applied"`) {
			b.WriteString(line)
		}
	}
	return b.String()
}

func TestNewestTreeHead(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	db := records(t, 300)
	for _, neighbour := range []string{"sum.example.oa", "sum.example.orga"} { // in the bucket
		z := replicatetest.NewDatabase(t, neighbour)
		z.Add("x\n")
		m.apply(TrustCommand{z.Key}, HeadCommand{Database: z.Name, Note: z.Head(1)})
	}
	m.apply(TrustCommand{db.Key}, HeadCommand{Database: db.Name, Note: db.Head(300)})
	for _, n := range []int64{2, 255, 256} {
		if err := m.one(HeadCommand{Database: db.Name, Note: db.Head(n), Base: 300, Proof: db.Prove(300, n)}); err != nil {
			t.Fatal(err)
		}
	}
	for below, want := range map[int64]int64{1 << 62: 300, 301: 300, 300: 256, 256: 255, 255: 2, 3: 2} {
		msg, err := m.catalog.TreeHead(t.Context(), db.Name, below)
		if err != nil || treeOf(t, db, msg) != want {
			t.Errorf("TreeHead(below %d): %v, want %d", below, err, want)
		}
	}
	if _, err := m.catalog.TreeHead(t.Context(), db.Name, 2); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("TreeHead(below 2) = %v, want fs.ErrNotExist", err)
	}
}

func TestForkFreezes(t *testing.T) {
	t.Parallel()
	db := records(t, 4)
	mod := db.AddModule("example.com/a", "v1.0.0", "module example.com/a\n")
	db.Add("record 5\n")
	f := records(t, 4)
	*f = *db.Fork()
	db.Add("left\n")
	f.Add("right\n")
	db.Add("left\n")
	f.Add("right\n")
	sameSize := artifact.Fork{Database: db.Name, A: db.Head(7), B: f.Head(7)}
	otherSizes := artifact.Fork{Database: db.Name, A: f.Head(7), B: db.Head(8), Derived: db.Tree(7).Hash, Proof: db.Prove(8, 7)}
	for name, start := range map[string]func(m *machine) error{
		"evidence of one size":  func(m *machine) error { return m.one(ForkCommand{sameSize}) },
		"evidence of two sizes": func(m *machine) error { return m.one(ForkCommand{otherSizes}) },
		"a head of known size": func(m *machine) error {
			m.one(HeadCommand{Database: db.Name, Note: db.Head(7), Base: 6, Proof: db.Prove(7, 6)})
			if err := m.one(HeadCommand{Database: db.Name, Note: f.Head(7), Base: 7}); !errors.Is(err, artifact.ErrVerification) || !strings.Contains(err.Error(), "SECURITY ERROR") {
				return fmt.Errorf("head of another history: %v, want ErrVerification with the evidence", err)
			}
			return nil
		},
	} {
		m := newMachine(t)
		m.apply(TrustCommand{db.Key}, HeadCommand{Database: db.Name, Note: db.Head(6)})
		if err := start(m); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if ev, err := m.catalog.Fork(t.Context(), db.Name); err != nil || ev.Check(verifierOf(t, db)) != nil {
			t.Errorf("%s: Fork() = %v, %v, want evidence", name, ev, err)
		}
		publish := PublishCommand{db.Publication(mod, 6)}
		advance := HeadCommand{Database: db.Name, Note: db.Head(8), Base: 6, Proof: db.Prove(8, 6)}
		if name == "a head of known size" {
			advance = HeadCommand{Database: db.Name, Note: db.Head(8), Base: 7, Proof: db.Prove(8, 7)}
		}
		for what, c := range map[string]Command{"publish": publish, "advance": advance} {
			if err := m.one(c); !errors.Is(err, artifact.ErrUnavailable) {
				t.Errorf("%s: %s while frozen: %v, want ErrUnavailable", name, what, err)
			}
		}
		if err := m.one(AckForkCommand{db.Name}); err != nil {
			t.Errorf("%s: AckFork: %v", name, err)
		}
		if err := m.one(AckForkCommand{db.Name}); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: second AckFork: %v, want fs.ErrNotExist", name, err)
		}
		start(m) // the same evidence again
		for what, c := range map[string]Command{"publish": publish, "advance": advance} {
			if err := m.one(c); err != nil {
				t.Errorf("%s: %s after the fork was acknowledged: %v", name, what, err)
			}
		}
		later := artifact.Fork{Database: db.Name, A: db.Head(8), B: f.Head(8)}
		if err := m.one(ForkCommand{later}); err != nil {
			t.Error(err)
		}
		if _, err := m.catalog.Fork(t.Context(), db.Name); err != nil {
			t.Errorf("%s: another fork does not freeze again: %v", name, err)
		}
	}
}

// An acknowledged fork does not freeze the database again after the committed head advances. A
// further head of the foreign history does.
func TestForkAcknowledged(t *testing.T) {
	t.Parallel()
	db := records(t, 6)
	f := db.Fork()
	for range 10 {
		db.Add("left\n")
		f.Add("right\n")
	}
	against := func(n int64, g *replicatetest.Database, other int64) artifact.Fork { // fork between our head of size n and g's head of size other
		ev := artifact.Fork{Database: db.Name, A: db.Head(n), B: g.Head(other)}
		if n < other {
			ev.Derived, ev.Proof = g.Tree(n).Hash, g.Prove(other, n)
		}
		if n > other {
			ev.A, ev.B, ev.Derived, ev.Proof = ev.B, ev.A, db.Tree(other).Hash, db.Prove(n, other)
		}
		return ev
	}
	for _, tt := range []struct {
		name   string
		f      artifact.Fork
		freeze bool
	}{
		{"the same", against(8, f, 10), false},
		{"a smaller head of ours", against(7, f, 10), false},
		{"a head of ours of that size", against(10, f, 10), false},
		{"a larger head of ours", against(12, f, 10), false},
		{"a further head of the other history", against(12, f, 11), true},
		{"an older head of the other history", against(8, f, 7), true},
		{"two heads that are not committed", artifact.Fork{Database: db.Name, A: f.Head(9), B: db.Head(11), Derived: db.Tree(9).Hash, Proof: db.Prove(11, 9)}, true},
		{"the acknowledged head against one that is not committed", against(11, f, 10), true},
	} {
		m := newMachine(t)
		m.apply(TrustCommand{db.Key}, HeadCommand{Database: db.Name, Note: db.Head(8)}, ForkCommand{against(8, f, 10)}, AckForkCommand{db.Name})
		for _, n := range []int64{7, 10, 12} {
			base, newer := int64(8), max(n, 8)
			if n == 12 {
				base = 10
			}
			if err := m.one(HeadCommand{Database: db.Name, Note: db.Head(n), Base: base, Proof: db.Prove(max(newer, base), min(n, base))}); err != nil {
				t.Fatal(err)
			}
		}
		m.one(ForkCommand{tt.f})
		if _, err := m.catalog.Fork(t.Context(), db.Name); errors.Is(err, fs.ErrNotExist) == tt.freeze {
			t.Errorf("%s: Fork() = %v, want frozen %v", tt.name, err, tt.freeze)
		}
	}
}

func TestForkWithoutProof(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	db, other := records(t, 4), records(t, 4)
	m.apply(TrustCommand{db.Key}, HeadCommand{Database: db.Name, Note: db.Head(4)})
	for name, f := range map[string]artifact.Fork{
		"the same head twice":      {Database: db.Name, A: db.Head(4), B: db.Head(4)},
		"signed by somebody else":  {Database: db.Name, A: db.Head(4), B: other.Head(4)},
		"consistent":               {Database: db.Name, A: db.Head(3), B: db.Head(4), Derived: db.Tree(3).Hash, Proof: db.Prove(4, 3)},
		"made-up derived root":     {Database: db.Name, A: db.Head(3), B: db.Head(4), Derived: tlog.Hash{1}, Proof: db.Prove(4, 3)},
		"of an untrusted database": {Database: "other.example.org", A: db.Head(4), B: db.Head(4)},
	} {
		if err := m.one(ForkCommand{f}); !errors.Is(err, artifact.ErrVerification) {
			t.Errorf("%s: %v, want ErrVerification", name, err)
		}
	}
	if _, err := m.catalog.Fork(t.Context(), db.Name); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Fork() = %v, want fs.ErrNotExist", err)
	}
}

func TestTrust(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	a, b := records(t, 1), records(t, 1)
	for range 2 {
		if err := m.one(TrustCommand{a.Key}); err != nil {
			t.Error(err)
		}
	}
	for name, key := range map[string]string{"another key": b.Key, "no key": "x", "empty": "", "control character": strings.Replace(a.Key, "sum", "s\x01m", 1)} {
		if err := m.one(TrustCommand{key}); !errors.Is(err, artifact.ErrVerification) {
			t.Errorf("%s: %v, want ErrVerification", name, err)
		}
	}
	if key, err := m.catalog.DatabaseKey(t.Context(), a.Name); err != nil || key != a.Key {
		t.Errorf("DatabaseKey() = %q, %v, want %q", key, err, a.Key)
	}
	if _, err := m.catalog.DatabaseKey(t.Context(), "other.example.org"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("DatabaseKey(unknown) = %v, want fs.ErrNotExist", err)
	}
}

func TestPublicationRefused(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	db := replicatetest.NewDatabase(t, "sum.example.org")
	mod := db.AddModule("example.com/a", "v1.0.0", "module example.com/a\n")
	twin := db.AddModule("example.com/b", "v1.0.0", "module example.com/b\n")
	db.Add("last\n")
	m.apply(TrustCommand{db.Key}, HeadCommand{Database: db.Name, Note: db.Head(3)})
	big := bytes.Repeat([]byte("x"), artifact.MaxInline+1)
	before := stripApplied(dump(t, m.catalog))
	for name, spoil := range map[string]func(p *artifact.Publication){
		"head not committed":       func(p *artifact.Publication) { p.Manifest.Record = db.Record(mod.ID, 2) },
		"record of another module": func(p *artifact.Publication) { p.Manifest.Record = db.Record(twin.ID, 3) },
		"other record id":          func(p *artifact.Publication) { p.Manifest.Record.ID = 1 },
		"untrusted database":       func(p *artifact.Publication) { p.Manifest.Record.Database = "other.example.org" },
		"no database":              func(p *artifact.Publication) { p.Manifest.Record.Database = "" },
		"no record":                func(p *artifact.Publication) { p.Manifest.Record = artifact.Record{} },
		"forged text": func(p *artifact.Publication) {
			p.Manifest.Record.Text = bytes.Replace(p.Manifest.Record.Text, []byte("h1:"), []byte("h1:A"), 1)
		},
		"other go.mod": func(p *artifact.Publication) {
			p.Mod = []byte("module evil\n")
			p.Manifest.Mod = artifact.RefOf(p.Mod)
		},
		"go.mod of other digest": func(p *artifact.Publication) { p.Mod = []byte("module example.com/b\n") },
		"go.mod without bytes":   func(p *artifact.Publication) { p.Mod = nil },
		"info without bytes":     func(p *artifact.Publication) { p.Info = nil },
		"bytes without a ref":    func(p *artifact.Publication) { p.Manifest.Info = artifact.Ref{} },
		"info of other version": func(p *artifact.Publication) {
			p.Info = []byte(`{"Version":"v1.0.1"}`)
			p.Manifest.Info = artifact.RefOf(p.Info)
		},
		"info not canonical": func(p *artifact.Publication) {
			p.Info = []byte(`{"Version": "v1.0.0"}`)
			p.Manifest.Info = artifact.RefOf(p.Info)
		},
		"inline above the limit": func(p *artifact.Publication) { p.Mod, p.Manifest.Mod = big, artifact.RefOf(big) },
		"nothing": func(p *artifact.Publication) {
			p.Info, p.Mod = nil, nil
			p.Manifest.Info, p.Manifest.Mod, p.Manifest.Zip = artifact.Ref{}, artifact.Ref{}, artifact.Ref{}
		},
		"zip above the limit": func(p *artifact.Publication) { p.Manifest.Zip.Size = artifact.MaxZip + 1 },
	} {
		p := db.Publication(mod, 3)
		spoil(&p)
		if err := m.one(PublishCommand{p}); !errors.Is(err, artifact.ErrVerification) {
			t.Errorf("%s: %v, want ErrVerification", name, err)
		}
		if after := stripApplied(dump(t, m.catalog)); after != before {
			t.Fatalf("%s: refused, but the catalog changed from\n%s\nto\n%s", name, before, after)
		}
	}
}

// If a version gets two infos, the first wins, and the bytes of the second are not kept.
func TestSecondInfoLoses(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	db := replicatetest.NewDatabase(t, "sum.example.org")
	mod := db.AddModule("example.com/a", "v1.0.0", "module example.com/a\n")
	m.apply(TrustCommand{db.Key}, HeadCommand{Database: db.Name, Note: db.Head(1)})
	first := db.Publication(mod, 1)
	first.Manifest.Zip = artifact.Ref{}
	second := db.Publication(mod, 1)
	second.Info = []byte(`{"Version":"v1.0.0"}`)
	second.Manifest.Info = artifact.RefOf(second.Info)
	r := m.apply(PublishCommand{first}, PublishCommand{second})
	if r[1].Err != nil || r[1].Manifest.Info != first.Manifest.Info || r[1].Manifest.Zip != second.Manifest.Zip {
		t.Errorf("second publication: %+v, want the first info and the new zip", r[1])
	}
	if _, err := m.catalog.Inline(t.Context(), second.Manifest.Info.Digest); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Inline(second info) = %v, want fs.ErrNotExist", err)
	}
	if again := m.apply(PublishCommand{second})[0]; again.Err != nil || again.Manifest.Info != first.Manifest.Info {
		t.Errorf("the same publication again: %+v, want what is committed", again)
	}
	if seq, _ := m.catalog.Root(); seq != 2 {
		t.Errorf("%d changes, want 2", seq)
	}
}

// A go.mod that is too large for the log is a blob: its digest is published, its bytes are elsewhere.
func TestLargeGoModIsBlob(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	db := replicatetest.NewDatabase(t, "sum.example.org")
	mod := db.AddModule("example.com/a", "v1.0.0", "module example.com/a\n//"+strings.Repeat("x", artifact.MaxInline)+"\n")
	m.apply(TrustCommand{db.Key}, HeadCommand{Database: db.Name, Note: db.Head(1)})
	p := db.Publication(mod, 1)
	p.Mod = nil
	if err := m.one(PublishCommand{p}); err != nil {
		t.Fatal(err)
	}
	if _, err := m.catalog.Inline(t.Context(), p.Manifest.Mod.Digest); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Inline() = %v, want fs.ErrNotExist", err)
	}
}

// If a database has two records for one version, the first stays, and both are kept as evidence.
func TestConflict(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	db := replicatetest.NewDatabase(t, "sum.example.org")
	first := db.AddModule("example.com/a", "v1.0.0", "module example.com/a\n")
	second := db.AddModule("example.com/a", "v1.0.0", "module example.com/a // other\n")
	m.apply(TrustCommand{db.Key}, HeadCommand{Database: db.Name, Note: db.Head(2)}, PublishCommand{db.Publication(first, 2)})
	before, _ := m.catalog.Manifest(t.Context(), first.Version)
	for range 2 {
		r := m.apply(PublishCommand{db.Publication(second, 2)})[0]
		if !errors.Is(r.Err, artifact.ErrConflict) || r.Manifest.ModSum != before.ModSum {
			t.Errorf("publish another go.mod: %+v, want ErrConflict and what is committed", r)
		}
	}
	st, err := m.catalog.Summary(t.Context())
	if err != nil || st.Conflicts != 1 || st.Seq != 1 {
		t.Errorf("Summary = %+v, %v, want 1 conflict, kept once", st, err)
	}
	if got := dump(t, m.catalog); !strings.Contains(got, "\nc \"example.com/a@v1.0.0\\x00") {
		t.Errorf("no evidence in\n%s", got)
	}
	for i := range 2 * maxConflicts {
		db.AddModule("example.com/a", "v1.0.0", fmt.Sprintf("module example.com/a // %d\n", i))
	}
	m.apply(HeadCommand{Database: db.Name, Note: db.Head(db.Size()), Base: 2, Proof: db.Prove(db.Size(), 2)})
	for i := range 2 * maxConflicts {
		mod := second
		mod.ID, mod.Mod = int64(2+i), fmt.Appendf(nil, "module example.com/a // %d\n", i)
		m.one(PublishCommand{db.Publication(mod, db.Size())})
	}
	if st, _ := m.catalog.Summary(t.Context()); st.Conflicts != maxConflicts {
		t.Errorf("%d conflicts are kept, want %d", st.Conflicts, maxConflicts)
	}
}

func TestListing(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	when := time.Unix(1_700_000_000, 0).UTC()
	info := []byte(`{"Version":"v1.2.0"}`)
	l := artifact.Listing{Path: "example.com/a", Versions: []string{"v1.0.0", "v1.2.0"}, Listed: when}
	if err := m.one(ListingCommand{l}); err != nil {
		t.Fatal(err)
	}
	if err := m.one(ListingCommand{artifact.Listing{Path: l.Path, Latest: info, LatestAt: when.Add(time.Hour)}}); err != nil {
		t.Fatal(err)
	}
	got, err := m.catalog.Listing(t.Context(), l.Path)
	if err != nil || len(got.Versions) != 2 || !got.Listed.Equal(when) || !bytes.Equal(got.Latest, info) || !got.LatestAt.Equal(when.Add(time.Hour)) {
		t.Errorf("Listing() = %+v, %v, want both halves", got, err)
	}
	later := l
	later.Listed = when.Add(time.Minute)
	before := stripApplied(dump(t, m.catalog))
	if err := m.one(ListingCommand{later}); err != nil || stripApplied(dump(t, m.catalog)) != before {
		t.Errorf("a later listing that says the same is written (%v)", err)
	}
	if err := m.one(ListingCommand{artifact.Listing{Path: l.Path, Listed: later.Listed}}); err != nil {
		t.Error(err)
	}
	if got, _ := m.catalog.Listing(t.Context(), l.Path); len(got.Versions) != 0 || !bytes.Equal(got.Latest, info) {
		t.Errorf("after an empty list: %+v", got)
	}
	for name, bad := range map[string]artifact.Listing{
		"no path":            {Versions: l.Versions, Listed: when},
		"bad path":           {Path: "../x", Listed: when},
		"not sorted":         {Path: "example.com/a", Versions: []string{"v1.2.0", "v1.0.0"}, Listed: when},
		"twice":              {Path: "example.com/a", Versions: []string{"v1.2.0", "v1.2.0"}, Listed: when},
		"pseudo-version":     {Path: "example.com/a", Versions: []string{"v0.0.0-20200101000000-abcdefabcdef"}, Listed: when},
		"not canonical":      {Path: "example.com/a", Versions: []string{"v1.2"}, Listed: when},
		"empty version":      {Path: "example.com/a", Versions: []string{""}, Listed: when},
		"never seen list":    {Path: "example.com/a", Versions: l.Versions},
		"never seen latest":  {Path: "example.com/a", Latest: info},
		"latest is no info":  {Path: "example.com/a", Latest: []byte("{}"), LatestAt: when},
		"not a whole second": {Path: "example.com/a", Listed: when.Add(1)},
		"before 1970":        {Path: "example.com/a", Listed: time.Unix(-5, 0)},
	} {
		if err := checkListing(bad); !errors.Is(err, artifact.ErrMalformed) {
			t.Errorf("%s: %v, want ErrMalformed", name, err)
		}
	}
}

func BenchmarkApply(b *testing.B) {
	m, all := datedMachine(b, firstLevel, 1)
	entry := entryOf(b, PublishCommand{all[0]})
	undo := fmt.Errorf("undo")
	for b.Loop() {
		m.catalog.Update(func(s Tx) error {
			cmds, err := ParseEntry(entry)
			if err != nil {
				b.Fatal(err)
			}
			if r, err := s.apply(cmds[0]); err != nil || r.Err != nil {
				b.Fatal(r.Err, err)
			}
			return undo
		})
	}
}

// Entries and the applied index are one transaction. Otherwise a crash would repeat or skip
// entries.
func TestIndexIsOneTransactionWithTheData(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.apply(ClusterCommand{"c"})
	number := func() (n int) {
		if err := m.catalog.View(func(s Tx) error { n = s.bolt.ID(); return nil }); err != nil {
			t.Fatal(err)
		}
		return n
	}
	before := number()
	m.ApplyBatch([]*raft.Log{m.entry(RegisterCommand{somePeer()}), m.entry(DemotionCommand{"ID1", true})})
	if n := number() - before; n != 1 {
		t.Errorf("%d transactions, want 1", n)
	}
	if err := m.catalog.View(func(s Tx) error {
		if index, _ := s.Applied(); index != uint64(len(m.logs)) {
			t.Errorf("applied %d, want %d", index, len(m.logs))
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}

// No read returns inline bytes that do not match their digest.
func TestInlineChecksTheDigest(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	d := artifact.DigestOf([]byte("right"))
	if err := m.catalog.Update(func(s Tx) error {
		return s.bucket(bucketInline).Put(d[:], append([]byte{0, 0}, "wrong"...))
	}); err != nil {
		t.Fatal(err)
	}
	if b, err := m.catalog.Inline(t.Context(), d); !errors.Is(err, artifact.ErrDamaged) || len(b) > 0 {
		t.Errorf("Inline = %q, %v", b, err)
	}
}

// Inline bytes keep the seq of their first publication, even if they are published again.
func TestInlineRowStays(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	data := []byte("module example.com/a\n")
	d := artifact.DigestOf(data)
	if err := m.catalog.Update(func(s Tx) error {
		return errors.Join(s.putInline(d, 1, data), s.putInline(d, 2, data))
	}); err != nil {
		t.Fatal(err)
	}
	if err := m.catalog.View(func(s Tx) error {
		row, ok, err := s.inline(d)
		if !ok || row.seq != 1 || !bytes.Equal(row.data, data) {
			t.Errorf("inline = %+v, %v", row, ok)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
}
