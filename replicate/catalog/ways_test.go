package catalog

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/property"
	"modmirror/replicate/replicatetest"
)

// universe draws commands, most of them valid, about a few modules of one database.
type universe struct {
	t    *rapid.T
	db   *replicatetest.Database
	fork *replicatetest.Database
	ms   []replicatetest.Module
	head int64 // newest committed tree head, after the commands applied so far
}

func newUniverse(tb testing.TB, t *rapid.T) *universe {
	u := &universe{t: t, db: replicatetest.NewDatabase(tb, "sum.example.org")}
	for i := range 12 {
		m := u.db.AddModule(fmt.Sprintf("example.com/m%d", i%3), fmt.Sprintf("v1.%d.0", i), fmt.Sprintf("module example.com/m%d\n", i%3))
		u.ms = append(u.ms, m)
		if i == 6 {
			u.fork = u.db.Fork()
		}
	}
	for u.fork.Size() < u.db.Size() {
		u.fork.Add(fmt.Sprintf("other %d\n", u.fork.Size()))
	}
	return u
}

func (u *universe) int(min, max int) int { return rapid.IntRange(min, max).Draw(u.t, "n") }

func (u *universe) command() Command {
	n := int64(u.int(1, int(u.db.Size())))
	switch u.int(0, 27) {
	case 25, 26, 27:
		return u.siteCommand()
	case 0:
		return TrustCommand{u.db.Key}
	case 1, 2, 3, 4:
		base := u.head
		if u.int(0, 7) == 0 {
			base = int64(u.int(0, int(u.db.Size())))
		}
		return HeadCommand{Database: u.db.Name, Note: u.db.Head(n), Base: base, Proof: u.db.Prove(max(n, base), min(n, base))}
	case 5:
		n := max(n, 8)
		return HeadCommand{Database: u.db.Name, Note: u.fork.Head(n), Base: u.head, Proof: u.fork.Prove(max(n, u.head), min(n, u.head))}
	case 6:
		return ForkCommand{artifact.Fork{Database: u.db.Name, A: u.db.Head(max(n, 8)), B: u.fork.Head(max(n, 8))}}
	case 7, 8:
		return AckForkCommand{u.db.Name}
	case 10:
		id := []string{"A", "B"}[u.int(0, 1)]
		return RegisterCommand{Peer{ID: id, Name: []string{"a", "b"}[u.int(0, 1)], Role: RoleVoter, Boot: []string{"x", "y"}[u.int(0, 1)], Starts: uint64(u.int(1, 3)), Level: u.int(0, newestLevel)}}
	case 11:
		return DemotionCommand{[]string{"A", "B"}[u.int(0, 1)], u.int(0, 1) == 0}
	case 12:
		return ForgetCommand{[]string{"A", "B"}[u.int(0, 1)]}
	case 14:
		return LevelCommand{Level: int64(u.int(1, newestLevel)), By: []string{"A", "B"}[u.int(0, 1)]}
	case 17:
		return ClusterCommand{"one"}
	case 15, 16:
		return ClockCommand{int64(u.int(0, 40))}
	case 13:
		return AuditCommand{Audit{Time: time.Unix(int64(u.int(1, 5)), 0), Actor: "root@host", Action: "recover", Reason: []string{"", "two disks are lost"}[u.int(0, 1)]}}
	case 9:
		l := artifact.Listing{Path: "example.com/m0", Listed: time.Unix(int64(u.int(1, 9)), 0).UTC()}
		for i := range u.int(0, 3) {
			l.Versions = append(l.Versions, fmt.Sprintf("v1.%d.0", i))
		}
		return ListingCommand{l}
	}
	if u.int(0, 3) == 0 {
		p := u.publication(n)
		p.Manifest.Record = artifact.NewOwnRecord(p.Manifest.Module, p.Manifest.ZipSum, p.Manifest.ModSum)
		return NewPublishCommand(p)
	}
	return PublishCommand{u.publication(n)}
}

// publication returns random artifacts of a random module. Sometimes they conflict with an earlier
// publication.
func (u *universe) publication(size int64) artifact.Publication {
	m := u.ms[u.int(0, int(size)-1)]
	p := u.db.Publication(m, size)
	parts := u.int(1, 7)
	if parts&1 == 0 {
		p.Info, p.Manifest.Info = nil, artifact.Ref{}
	} else if u.int(0, 3) == 0 {
		p.Info = fmt.Appendf(nil, `{"Version":"%s"}`, m.Version.Version)
		p.Manifest.Info = artifact.RefOf(p.Info)
	}
	if parts&2 == 0 {
		p.Mod, p.Manifest.Mod = nil, artifact.Ref{}
	} else if u.int(0, 5) == 0 {
		p.Mod = nil // fine if it is in the catalog
	}
	if parts&4 == 0 {
		p.Manifest.Zip = artifact.Ref{}
	} else if u.int(0, 3) == 0 {
		p.Manifest.Zip.Size++
	}
	return p
}

// snapshotInto replaces the catalog of another state machine with that of m.
func (m *machine) snapshotInto(to *machine) {
	m.tb.Helper()
	path, err := to.receive(m.sent(), uint64(m.at()))
	if err != nil {
		m.tb.Fatal(err)
	}
	if err := to.catalog.Replace(path); err != nil {
		m.tb.Fatal(err)
	}
}

// The final catalog does not depend on batching, repeated entries, restarts or snapshots.
func TestSameStateByEveryWay(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	property.Check(t, func(rt *rapid.T) {
		u := newUniverse(t, rt)
		a := newMachine(t)
		applied := 0
		a.apply(TrustCommand{u.db.Key})
		for range u.int(1, 40) {
			var cmds []Command
			for range u.int(1, 3) {
				cmds = append(cmds, u.command())
			}
			for _, r := range a.apply(cmds...) {
				if r.Err == nil {
					applied++
				}
			}
			if msg, err := a.catalog.TreeHead(t.Context(), u.db.Name, math.MaxInt64); err == nil {
				u.head = treeOf(t, u.db, msg)
			}
		}
		b := newMachine(t)
		for i := 0; i < len(a.logs); {
			from := max(0, i-u.int(0, 3))
			to := min(len(a.logs), i+u.int(1, 10))
			b.ApplyBatch(a.logs[from:to])
			i = to
			switch u.int(0, 5) {
			case 0:
				path := b.catalog.path
				if err := b.catalog.Close(); err != nil {
					rt.Fatal(err)
				}
				b.open(path)
			case 1:
				c := newMachine(t)
				b.snapshotInto(c)
				b = c
			}
		}
		if got, want := dump(t, b.catalog), dump(t, a.catalog); got != want {
			rt.Fatalf("after %d entries one catalog is\n%s\nthe other\n%s", len(a.logs), got, want)
		}
		for err := range b.catalog.Fsck(t.Context(), nil, nil) {
			rt.Errorf("Check: %v", err)
		}
		rt.Logf("%d commands applied", applied)
	})
}

// A flipped bit in a publication never changes what is committed. The exception is the zip's
// digest, which no record covers. The proposer verifies it, and the first publication fixes it.
func TestFlippedPublication(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	m := newMachine(t)
	db := replicatetest.NewDatabase(t, "sum.example.org")
	mod := db.AddModule("example.com/a", "v1.0.0", "module example.com/a\n")
	db.AddModule("example.com/a", "v1.1.0", "module example.com/a\n")
	db.AddModule("example.com/b", "v1.0.0", "module example.com/b\n")
	m.apply(TrustCommand{db.Key}, HeadCommand{Database: db.Name, Note: db.Head(3)})
	for _, withZip := range []bool{false, true} {
		p := db.Publication(mod, 3)
		if !withZip {
			p.Manifest.Zip = artifact.Ref{}
		}
		flipBits(t, m, PublishCommand{p}, func(_ Command, r Result) bool {
			got := r.Manifest
			got.Zip = p.Manifest.Zip
			a, _ := got.AppendBinary(nil)
			b, _ := p.Manifest.AppendBinary(nil)
			return withZip && string(a) == string(b)
		})
	}
}

func TestFlippedTreeHead(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	m := newMachine(t)
	db := replicatetest.NewDatabase(t, "sum.example.org")
	for i := range 7 {
		db.Add(fmt.Sprintf("record %d\n", i))
	}
	m.apply(TrustCommand{db.Key}, HeadCommand{Database: db.Name, Note: db.Head(4)})
	for _, n := range []int64{7, 3} {
		// The last base64 digit of a signature has unused bits. Flipping one gives another note of
		// the same tree.
		sameTree := func(c Command, _ Result) bool {
			tree, err := artifact.OpenTreeHead(verifierOf(t, db), c.(HeadCommand).Note)
			return err == nil && tree == db.Tree(n)
		}
		flipBits(t, m, HeadCommand{Database: db.Name, Note: db.Head(n), Base: 4, Proof: db.Prove(max(n, 4), min(n, 4))}, sameTree)
	}
}

// flipBits applies c to the same state once per flipped bit. Each must be refused, or be harmless.
func flipBits(t *testing.T, m *machine, c Command, harmless func(Command, Result) bool) {
	t.Helper()
	data := entryOf(t, c)
	if r := try(t, m, data); r == nil || r[0].Err != nil {
		t.Fatalf("the command itself is refused: %v", r)
	}
	for i := range len(data) * 8 {
		bad := slices.Clone(data)
		bad[i/8] ^= 1 << (i % 8)
		cmds, err := ParseEntry(bad)
		if err != nil {
			continue
		}
		for j, r := range try(t, m, bad) {
			if r.Err == nil && !harmless(cmds[j], r) {
				t.Fatalf("bit %d of byte %d (%q) turned: accepted as %+v", i%8, i/8, data[max(0, i/8-8):i/8+1], r.Manifest)
			}
		}
	}
}

// try applies an entry, and rolls it back.
func try(t *testing.T, m *machine, data []byte) (out []Result) {
	t.Helper()
	cmds, err := ParseEntry(data)
	if err != nil {
		t.Fatal(err)
	}
	undo := errors.New("undo")
	if err := m.catalog.Update(func(s Tx) error {
		for _, c := range cmds {
			r, err := s.apply(c)
			if err != nil {
				t.Fatal(err)
			}
			out = append(out, r)
		}
		return undo
	}); !errors.Is(err, undo) {
		t.Fatal(err)
	}
	return out
}

// A configuration moves the applied index, otherwise an idle cluster cannot take a snapshot.
func TestConfigurationIsApplied(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	conf := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "b"}}}
	m.ApplyBatch([]*raft.Log{{Index: 1, Term: 3, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(conf)}})
	if err := m.catalog.View(func(s Tx) error {
		index, term := s.Applied()
		if members, at := s.Members(); index != 1 || term != 3 || at != 1 || len(members.Servers) != 1 {
			t.Errorf("it ends at index %d, term %d, with %+v of index %d", index, term, members, at)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}
