package catalog

import (
	"bytes"
	"errors"
	"io/fs"
	"math"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/replicate/replicatetest"
)

// privateMachine has three private modules, and a row in every bucket up to privateLevel, except
// the bucket of tokens.
func privateMachine(tb testing.TB) *machine {
	tb.Helper()
	m, db := fullMachine(tb)
	db.Add("more\n")
	m.apply(AckForkCommand{db.Name}, LevelCommand{privateLevel, "ID1"}, ClockCommand{1_700_000_000_000_000})
	m.log("v1.0.0", "v1.1.0", "v1.2.0")
	if err := m.one(HeadCommand{Database: db.Name, Note: db.Head(5), Base: 3, Proof: db.Prove(5, 3)}); err != nil {
		tb.Fatal(err)
	}
	return m
}

// log commits versions of a private module.
func (m *machine) log(versions ...string) (all []artifact.Manifest) {
	m.tb.Helper()
	for _, v := range versions {
		r := m.apply(LoggedCommand{replicatetest.Private(m.tb, "corp.example.com/p", v, "module corp.example.com/p\n")})[0]
		if r.Err != nil {
			m.tb.Fatal(r.Err)
		}
		all = append(all, r.Manifest)
	}
	return all
}

func newPrivateMachine(tb testing.TB, cluster string) *machine {
	tb.Helper()
	m := newMachine(tb)
	for _, r := range m.apply(ClusterCommand{cluster}, LevelCommand{privateLevel, "ID1"}) {
		if r.Err != nil {
			tb.Fatal(r.Err)
		}
	}
	return m
}

// The first publication of a private version gets a record and a proof in the own log. Later ones
// with the same sums add their parts, and one with other sums changes nothing.
func TestOwnLog(t *testing.T) {
	t.Parallel()
	m := newPrivateMachine(t, "one")
	for i, man := range m.log("v1.0.0", "v1.1.0", "v1.2.0", "v1.3.0") {
		r := man.Record
		root, err := m.catalog.LogRoot(t.Context(), int64(i)+1)
		if r.Database != "cluster+one" || r.ID != int64(i) || r.TreeSize != r.ID+1 || err != nil || r.Check(root) != nil {
			t.Errorf("record %+v, root %v, %v", r, root, err)
		}
		if err := m.catalog.Proven(t.Context(), man); err != nil {
			t.Errorf("Proven = %v", err)
		}
	}
	before := dump(t, m.catalog)
	same := replicatetest.Private(t, "corp.example.com/p", "v1.0.0", "module corp.example.com/p\n")
	if r := m.apply(LoggedCommand{same})[0]; r.Err != nil || r.Manifest.Record.TreeSize != 1 {
		t.Errorf("the same again: %+v", r)
	}
	if now := dump(t, m.catalog); stripApplied(now) != stripApplied(before) {
		t.Errorf("the same again has changed\n%s\nto\n%s", before, now)
	}
	moved := replicatetest.Private(t, "corp.example.com/p", "v1.0.0", "module corp.example.com/p // moved\n")
	r := m.apply(LoggedCommand{moved})[0]
	if !errors.Is(r.Err, artifact.ErrConflict) || r.Manifest.ModSum != same.Manifest.ModSum {
		t.Errorf("other sums: %+v", r)
	}
	if err := m.catalog.Proven(t.Context(), moved.Manifest); !errors.Is(err, artifact.ErrConflict) {
		t.Errorf("Proven of other sums = %v", err)
	}
	if have, err := m.catalog.Manifest(t.Context(), moved.Manifest.Module); err != nil || have.ModSum != same.Manifest.ModSum {
		t.Errorf("after a conflict, %+v, %v are committed", have, err)
	}
	if st, err := m.catalog.Summary(t.Context()); err != nil || st.OwnLog == nil || st.OwnLog.Size != 4 || st.Conflicts != 1 {
		t.Errorf("Summary = %+v, %v", st, err)
	}
	if got := problems(t, m); len(got) > 0 {
		t.Errorf("Check says %q", got)
	}
}

// An invalid record is refused, and leaves no trace.
func TestOwnLogRefuses(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		change func(m *artifact.Manifest)
		want   error
	}{
		"of another log": {func(m *artifact.Manifest) { m.Record.Database = "cluster+one" }, artifact.ErrVerification},
		"with an id":     {func(m *artifact.Manifest) { m.Record.ID = 1 }, artifact.ErrVerification},
		"with a proof":   {func(m *artifact.Manifest) { m.Record.Proof = tlog.RecordProof{{}} }, artifact.ErrVerification},
		"with another line": {func(m *artifact.Manifest) {
			m.Record.Text = append(m.Record.Text, "corp.example.com/q v1.0.0 h1:x\n"...)
		}, artifact.ErrVerification},
		"with other sums":    {func(m *artifact.Manifest) { m.ZipSum = m.ModSum }, artifact.ErrVerification},
		"of another version": {func(m *artifact.Manifest) { m.Module.Version = "v1.0.1" }, artifact.ErrVerification},
	} {
		m := newPrivateMachine(t, "one")
		before := dump(t, m.catalog)
		p := replicatetest.Private(t, "corp.example.com/p", "v1.0.0", "module corp.example.com/p\n")
		tt.change(&p.Manifest)
		if err := m.one(LoggedCommand{p}); !errors.Is(err, tt.want) {
			t.Errorf("%s: %v, want %v", name, err, tt.want)
		}
		if err := m.catalog.Proven(t.Context(), p.Manifest); err == nil {
			t.Errorf("%s: proven", name)
		}
		if now := dump(t, m.catalog); stripApplied(now) != stripApplied(before) {
			t.Errorf("%s: the catalog changed to\n%s", name, now)
		}
	}
}

// A record that claims to be in the log is checked against the log's root.
func TestOwnRecordIsProven(t *testing.T) {
	t.Parallel()
	m := newPrivateMachine(t, "one")
	all := m.log("v1.0.0", "v1.1.0", "v1.2.0")
	part := func(change func(m *artifact.Manifest)) artifact.Publication {
		p := replicatetest.Private(t, "corp.example.com/p", "v1.2.0", "module corp.example.com/p\n")
		p.Manifest.Record = all[2].Record
		p.Manifest.Record.Proof = append(tlog.RecordProof{}, p.Manifest.Record.Proof...)
		change(&p.Manifest)
		return p
	}
	if err := m.one(PublishCommand{part(func(*artifact.Manifest) {})}); err != nil {
		t.Errorf("the record as it is committed: %v", err)
	}
	for name, change := range map[string]func(m *artifact.Manifest){
		"a hash of the proof": func(m *artifact.Manifest) { m.Record.Proof[0][0] ^= 1 },
		"another id":          func(m *artifact.Manifest) { m.Record.ID = 1 },
		"a smaller log":       func(m *artifact.Manifest) { m.Record.TreeSize = 2 },
		"a larger log":        func(m *artifact.Manifest) { m.Record.TreeSize = 4 },
		"another version": func(m *artifact.Manifest) {
			m.Module.Version = "v1.3.0"
			m.Record.Text = artifact.NewOwnRecord(m.Module, m.ZipSum, m.ModSum).Text
		},
	} {
		p := part(change)
		if err := m.one(PublishCommand{p}); !errors.Is(err, artifact.ErrVerification) {
			t.Errorf("%s: %v", name, err)
		}
		if err := m.catalog.Proven(t.Context(), p.Manifest); err == nil {
			t.Errorf("%s: proven", name)
		}
	}
}

// The own log exists only from its feature level on, and only in a cluster.
func TestOwnLogNeedsLevel(t *testing.T) {
	t.Parallel()
	p := replicatetest.Private(t, "corp.example.com/p", "v1.0.0", "module corp.example.com/p\n")
	for _, first := range [][]Command{
		{ClusterCommand{"one"}, LevelCommand{clockLevel, "ID1"}},
		{LevelCommand{privateLevel, "ID1"}},
	} {
		m := newMachine(t)
		m.apply(first...)
		if err := m.one(LoggedCommand{p}); !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("after %+v: %v", first, err)
		}
	}
	m := newMachine(t)
	if err := m.catalog.Proven(t.Context(), p.Manifest); !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("Proven = %v", err)
	}
	if NeededLevel(LoggedCommand{p}) != privateLevel || NeededLevel(PublishCommand{p}) != firstLevel {
		t.Error("the wrong level is needed")
	}
}

// A cluster that is founded from the catalog of another one continues its log. The old records stay, and are checked.
func TestNewClusterContinuesLog(t *testing.T) {
	t.Parallel()
	recovery := Recovery{Self: Peer{ID: "ID1", Name: "one", Role: RoleVoter}, From: "one", To: "two", Index: 99, Term: 1,
		Audit: Audit{Time: time.Unix(1, 0).UTC(), Actor: "a", Action: "recover", Reason: "lost"}}
	for name, found := range map[string]func(m *machine) error{
		"recovered": func(m *machine) error { return m.catalog.Update(func(s Tx) error { return s.Recover(recovery) }) },
		"restored": func(m *machine) error {
			path := m.catalog.path
			if err := m.catalog.Close(); err != nil {
				return err
			}
			_, _, err := Refound(path, "ID1", "two", nil)
			m.open(path)
			return err
		},
	} {
		m := newPrivateMachine(t, "one")
		old := m.log("v1.0.0", "v1.1.0")
		if err := found(m); err != nil {
			t.Fatal(err)
		}
		if st, err := m.catalog.Summary(t.Context()); err != nil || st.OwnLog == nil || st.OwnLog.Size != 2 {
			t.Errorf("%s: Summary = %+v, %v", name, st.OwnLog, err)
		}
		for len(m.logs) < int(recovery.Index) { // both catalogs continue after their last index
			m.entry(AckForkCommand{"x"})
		}
		if r := m.log("v1.2.0")[0].Record; r.Database != "cluster+two" || r.ID != 2 || r.TreeSize != 3 {
			t.Errorf("%s: the next record is %+v", name, r)
		}
		for _, man := range old {
			if err := m.catalog.Proven(t.Context(), man); err != nil {
				t.Errorf("%s: an old record: %v", name, err)
			}
		}
		if _, err := m.catalog.LogRoot(t.Context(), 4); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: LogRoot of what was never committed: %v", name, err)
		}
		if got := problems(t, m); len(got) > 0 {
			t.Errorf("%s: Check says %q", name, got)
		}
	}
}

// Check reports damage in any row of the log, and no damaged hash gets into a manifest.
func TestOwnLogDamaged(t *testing.T) {
	t.Parallel()
	var keys [][]byte
	if err := privateMachine(t).catalog.View(func(s Tx) error {
		return s.bucket(bucketLog).ForEach(func(k, _ []byte) error { keys = append(keys, bytes.Clone(k)); return nil })
	}); err != nil {
		t.Fatal(err)
	}
	if len(keys) != 3+1 {
		t.Fatalf("%d rows", len(keys))
	}
	for _, k := range keys {
		for name, change := range map[string]func(s Tx) error{
			"turned": func(s Tx) error {
				v := bytes.Clone(s.bucket(bucketLog).Get(k))
				v[len(v)-1] ^= 1
				return s.bucket(bucketLog).Put(k, v)
			},
			"lost": func(s Tx) error { return s.bucket(bucketLog).Delete(k) },
		} {
			m := privateMachine(t)
			if err := m.catalog.Update(change); err != nil {
				t.Fatal(err)
			}
			if got := problems(t, m); len(got) == 0 {
				t.Errorf("row %q is %s, and Check finds nothing", k, name)
			}
			right := privateMachine(t).log("v1.3.0")[0].Record
			p := replicatetest.Private(t, "corp.example.com/p", "v1.3.0", "module corp.example.com/p\n")
			if r, ok := m.Apply(m.entry(LoggedCommand{p})).([]Result); ok && !sameManifest(artifact.Manifest{Record: r[0].Manifest.Record}, artifact.Manifest{Record: right}) {
				t.Errorf("row %q is %s, and a record is committed as %+v", k, name, r[0].Manifest.Record)
			}
		}
	}
}

// A flipped bit is reported as this node's damage, not as a fault of a valid record.
func TestTurnedLogIsDamage(t *testing.T) {
	t.Parallel()
	m := newPrivateMachine(t, "one")
	last := m.log("v1.0.0", "v1.1.0", "v1.2.0")[2]
	found := 0
	if err := m.catalog.Update(func(s Tx) error {
		var keys [][]byte
		if err := s.bucket(bucketLog).ForEach(func(k, _ []byte) error { keys = append(keys, bytes.Clone(k)); return nil }); err != nil {
			return err
		}
		for _, k := range keys {
			v := bytes.Clone(s.bucket(bucketLog).Get(k))
			for _, at := range []int{0, len(v) / 2, len(v) - 1} {
				bad := bytes.Clone(v)
				bad[at] ^= 1
				if err := s.bucket(bucketLog).Put(k, bad); err != nil {
					return err
				}
				if err := s.ownDB().verifyRecord(last); err != nil {
					found++
					if !errors.Is(err, artifact.ErrDamaged) || errors.Is(err, artifact.ErrVerification) {
						t.Errorf("row %q, byte %d: %v", k, at, err)
					}
				}
			}
			if err := s.bucket(bucketLog).Put(k, v); err != nil {
				return err
			}
		}
		return s.ownDB().verifyRecord(last)
	}); err != nil || found == 0 {
		t.Errorf("%d damaged rows are found, %v", found, err)
	}
}

// No --sumdb setting makes the own log's records foreign. The scrub covers the log too.
func TestOwnLogIsNeverForeign(t *testing.T) {
	t.Parallel()
	m := privateMachine(t)
	m.catalog.Accept(Databases{}) // none of the public databases counts
	p := replicatetest.Private(t, "corp.example.com/p", "v1.0.0", "module corp.example.com/p\n").Manifest
	if _, err := m.catalog.Manifest(t.Context(), p.Module); err != nil {
		t.Errorf("Manifest = %v", err)
	}
	if got, err := m.catalog.Held(t.Context(), p.Module.Path, nil); err != nil || len(got) != 3 {
		t.Errorf("Held = %v, %v", got, err)
	}
	changes := 0
	for _, err := range m.catalog.Changes(t.Context(), 0) {
		if changes++; err != nil {
			t.Error(err)
		}
	}
	if changes != 3 {
		t.Errorf("%d changes, want those of the private module", changes)
	}
	if err := m.catalog.Scrub(t.Context()); err != nil || m.catalog.Damaged() != nil {
		t.Fatalf("Scrub = %v, %v", err, m.catalog.Damaged())
	}
	if err := m.catalog.Update(func(s Tx) error { return s.bucket(bucketLog).Delete(bigEndian(1)) }); err != nil {
		t.Fatal(err)
	}
	if err := m.catalog.Scrub(t.Context()); err != nil || m.catalog.Damaged() == nil {
		t.Errorf("Scrub of a log that lacks a record = %v, %v", err, m.catalog.Damaged())
	}
}

// A received catalog must contain this node's own log, apart from rows that are damaged here.
func TestReceivedCatalogHasOwnLog(t *testing.T) {
	t.Parallel()
	have, got := newPrivateMachine(t, "one"), newPrivateMachine(t, "one")
	have.log("v1.0.0", "v1.1.0")
	got.log("v1.0.0", "v1.1.0", "v1.2.0")
	forked := newPrivateMachine(t, "one")
	forked.log("v1.1.0", "v1.0.0", "v1.2.0")
	if err := receiveFrom(forked, have); err == nil || !strings.Contains(err.Error(), "record of the log of private versions") {
		t.Errorf("another log: %v", err)
	}
	if err := receiveFrom(got, have); err != nil {
		t.Errorf("a longer log: %v", err)
	}
	if err := have.catalog.Update(func(s Tx) error {
		k, v := s.bucket(bucketLog).Cursor().First()
		k, v = bytes.Clone(k), bytes.Clone(v)
		v[0] ^= 1
		return s.bucket(bucketLog).Put(k, v)
	}); err != nil {
		t.Fatal(err)
	}
	if err := receiveFrom(got, have); err != nil {
		t.Errorf("a longer log, and this one is damaged: %v", err)
	}
}

// A tree head has its commit time. A smaller head that is committed later gets the time of the next
// larger head.
func TestTreeHeadTimes(t *testing.T) {
	t.Parallel()
	m, db := newMachine(t), records(t, 9)
	head := func(n, base int64) HeadCommand {
		return HeadCommand{Database: db.Name, Note: db.Head(n), Base: base, Proof: db.Prove(max(n, base), min(n, base))}
	}
	at := func(n int64) ClockCommand { return ClockCommand{n * 1_000_000} }
	for _, r := range m.apply(TrustCommand{db.Key}, LevelCommand{clockLevel, "ID1"}, at(10), head(2, 0), LevelCommand{privateLevel, "ID1"},
		at(20), head(4, 2), at(30), head(8, 4), at(40), head(6, 8), at(50), head(1, 8)) {
		if r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	for _, tt := range []struct{ n, size, seconds int64 }{{0, 1, 0}, {1, 2, 0}, {2, 4, 20}, {3, 4, 20}, {4, 6, 30}, {6, 8, 30}, {7, 8, 30}} {
		size, at, err := m.catalog.HeadBeyond(t.Context(), db.Name, tt.n)
		if seconds := at.Unix(); err != nil || size != tt.size || tt.seconds == 0 && !at.IsZero() || tt.seconds > 0 && seconds != tt.seconds {
			t.Errorf("HeadBeyond(%d) = %d, %v, %v, want %d after %d s", tt.n, size, at, err, tt.size, tt.seconds)
		}
	}
	for _, n := range []int64{8, math.MaxInt64} {
		if _, _, err := m.catalog.HeadBeyond(t.Context(), db.Name, n); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("HeadBeyond(%d): %v", n, err)
		}
	}
	if got := problems(t, m); len(got) > 0 {
		t.Errorf("Check says %q", got)
	}
	if err := m.catalog.Update(func(s Tx) error {
		h, _, err := s.checksums().head(db.Name, 8)
		h.stamp, h.note = append([]byte{0}, bigEndian(1)...), bytes.Clone(h.note)
		return errors.Join(err, s.checksums().putHead(db.Name, h))
	}); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(problems(t, m), "\n"); !strings.Contains(got, "and the one before it, with 6 records") {
		t.Errorf("Check of a head that is too old says %q", got)
	}
}
