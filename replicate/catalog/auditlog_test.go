package catalog

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
)

func auditMachine(tb testing.TB, level int64) *machine {
	m := newMachine(tb)
	m.apply(ClusterCommand{"C"}, LevelCommand{level, "N"})
	return m
}

func auditMinute(i int) time.Time { return time.Unix(1_700_000_000+60*int64(i), 0).UTC() }

func auditAt(minute int, action, reason string) Audit {
	return Audit{Time: auditMinute(minute), Actor: "token ops", Action: action, Reason: reason}
}

// addAudits appends n entries with the action, one a minute.
func (m *machine) addAudits(n int, action string) {
	first := int(m.auditSummary().Last)
	var commands []Command
	for i := range n {
		commands = append(commands, AuditCommand{auditAt(first+i, action, fmt.Sprintf("deploy%d reads example.com, expires soon", i))})
	}
	for batch := range slices.Chunk(commands, 500) {
		m.apply(batch...)
	}
}

func (m *machine) searchAudits(f AuditFilter) []Audit {
	m.tb.Helper()
	page, err := m.catalog.SearchAudits(m.tb.Context(), f)
	if err != nil {
		m.tb.Fatal(err)
	}
	return page
}

func (m *machine) auditSummary() AuditSummary {
	m.tb.Helper()
	sum, err := m.catalog.AuditSummary(m.tb.Context())
	if err != nil {
		m.tb.Fatal(err)
	}
	return sum
}

func (m *machine) mustUpdate(f func(Tx) error) {
	m.tb.Helper()
	if err := m.catalog.Update(f); err != nil {
		m.tb.Fatal(err)
	}
}

func (m *machine) wantValidRows() {
	m.tb.Helper()
	if err := m.catalog.View(checkRows); err != nil {
		m.tb.Errorf("check of the catalog: got %v, want no problem", err)
	}
}

func TestAuditSearchFindsThePoliciesThatChangedARule(t *testing.T) {
	t.Parallel()
	const (
		ruleA   = "  - deny: example.com/a\n    versions: v1.0.0\n"
		editedA = "  - deny: example.com/a\n    versions: v1.1.0\n"
		ruleB   = "  - {deny: example.com/B}\n"
	)
	m := auditMachine(t, auditLevel)
	m.apply(ClockCommand{1e15})
	var version int64
	install := func(rules string) {
		version++
		m.apply(PolicyCommand{Version: version, By: "root", Text: "rules:\n" + rules})
	}
	want := func(text string, want ...int64) {
		t.Helper()
		var got []int64
		for _, a := range m.searchAudits(AuditFilter{Text: text}) {
			got = append(got, a.Number)
			if strings.Contains(a.Reason, "example.com") {
				t.Errorf("got the reason %q, want the stored one, which names no module", a.Reason)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("search for %q: got the entries %v, want %v", text, got, want)
		}
	}

	for _, rules := range []string{ruleA, ruleA + ruleB, ruleB + ruleA, ruleB + editedA, editedA} {
		install(rules)
	}
	want("example.com/a", 1, 4)
	want("example.com/b", 2, 5)
	want("example.com/c")
	want("version 3,", 3)

	for range keptPolicies {
		install(editedA)
	}
	want("example.com/a")
	want("example.com/b")
	want("version 3,", 3)
}

func TestAuditIndexFindsWhatAScanFinds(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	oneOf := func(texts ...string) string { return texts[r.IntN(len(texts))] }

	const n = 1500
	m := auditMachine(t, auditLevel)
	var all []Audit
	var commands []Command
	for i := range n {
		a := auditAt(i/2, oneOf(ActionTokenAdd, ActionTokenRevoke, ActionTokenRevokeOwn, ActionRemove), fmt.Sprint("row ", i))
		a.Actor, a.Number = oneOf("token ci", "person ci", "person Ann@example.com", "root@host"), int64(i+1)
		if r.IntN(200) == 0 { // a wrong clock
			a.Time = auditMinute(r.IntN(n) - n/4)
		}
		all, commands = append(all, a), append(commands, AuditCommand{a})
	}
	m.apply(commands...)
	m.apply(ExpireAuditsCommand{auditMinute(150)})
	all = slices.DeleteFunc(all, func(a Audit) bool { return a.Time.Before(auditMinute(150)) && a.Number <= n-auditsAlwaysKept })
	m.wantValidRows()

	for range 600 {
		f := AuditFilter{
			After:   r.Int64N(2) * r.Int64N(n+9),
			Before:  r.Int64N(2) * r.Int64N(n+9),
			Actor:   oneOf("", "", "ci", "token ci", "ann@example.com", "nobody"),
			Action:  oneOf("", "", "token", "token revoke", "remove", "tok"),
			Text:    oneOf("", "", "", "ROW 7"),
			Limit:   r.IntN(2) * r.IntN(50),
			Forward: r.IntN(2) == 0,
		}
		if r.IntN(2) == 0 {
			f.Since = auditMinute(r.IntN(n / 2))
		}
		if r.IntN(2) == 0 {
			f.Until = auditMinute(r.IntN(n))
		}

		if got, want := m.searchAudits(f), f.Select(slices.Clone(all)); !slices.Equal(got, want) {
			t.Fatalf("%+v: got %d entries up to %v, want %d up to %v", f, len(got), lastOf(got), len(want), lastOf(want))
		}
	}
}

// A search fails if it reads one of the damaged entries, so success shows that it has skipped them.
func TestAuditSearchSkipsOtherEntries(t *testing.T) {
	t.Parallel()
	m := auditMachine(t, auditLevel)
	m.apply(AuditCommand{Audit{Time: auditMinute(0), Actor: "person Ann", Action: ActionRemove, Reason: "leak"}})
	m.addAudits(3*auditSpan, ActionTokenAdd)
	m.mustUpdate(func(tx Tx) error { return tx.bucket(bucketAudit).Put(bigEndian(2*auditSpan), []byte("damaged")) })

	for _, f := range []AuditFilter{{Actor: "ann"}, {Action: ActionRemove}, {Until: auditMinute(1)}, {Before: 2}, {Limit: 1}} {
		if got := m.searchAudits(f); len(got) != 1 {
			t.Errorf("%+v: got %d entries, want 1", f, len(got))
		}
	}
	if _, err := m.catalog.SearchAudits(t.Context(), AuditFilter{}); !errors.Is(err, artifact.ErrDamaged) {
		t.Errorf("search of all entries: got %v, want %v", err, artifact.ErrDamaged)
	}
}

func TestActionAtItsLimitDropsOnlyItsOwnEntries(t *testing.T) {
	t.Parallel()
	for _, action := range []string{ActionTokenRevokeOwn, ActionUpload, ActionTokenAdd} {
		t.Run(action, func(t *testing.T) {
			m := auditMachine(t, auditLevel)
			m.addAudits(1, ActionRemove)
			m.addAudits(2, action)
			m.mustUpdate(func(tx Tx) error { return auditLog{tx.rows}.putPair(countKey(action), AuditLimit(action)-1, 3) })

			m.addAudits(3, action)

			var got []int64
			for _, a := range m.searchAudits(AuditFilter{}) {
				got = append(got, a.Number)
			}
			if want := []int64{1, 4, 5, 6}; !slices.Equal(got, want) {
				t.Errorf("got the entries %v, want %v", got, want)
			}
		})
	}
}

func TestFactsAndLastNumbersOutliveEntries(t *testing.T) {
	t.Parallel()
	m := auditMachine(t, auditLevel)
	want := Facts{Trees: []ExportedTree{{"sum.example.org", 7}}}
	export := FactsCommand{auditAt(0, ActionExport, "any words, tree other=9"), want}
	m.apply(export, export)
	m.addAudits(auditsAlwaysKept+5, ActionTokenAdd)

	m.apply(ExpireAuditsCommand{auditMinute(1e6)})

	counts := []ActionCount{{ActionExport, 0, 1}, {ActionTokenAdd, auditsAlwaysKept, auditsAlwaysKept + 6}}
	if got := m.auditSummary().Actions; !slices.Equal(got, counts) {
		t.Errorf("counts: got %v, want %v", got, counts)
	}
	if got, err := m.catalog.Facts(t.Context(), ActionExport); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("facts: got %+v, %v, want %+v", got, err, want)
	}
	m.wantValidRows()
}

// oldSentences has the wording of the releases, and their facts.
var oldSentences = []struct {
	action, reason string
	want           Facts
}{
	{"export", "bundle B with 212 versions, tree a.example=66385784, tree b.example=3; private modules of c.example",
		Facts{Trees: []ExportedTree{{"a.example", 66385784}, {"b.example", 3}}}},
	{"import", "bundle B part 1 of 2, without the exporter's key", Facts{Parts: []ImportedPart{{"B", 1, 2, true}}}},
	{"bucket move", "s3://old/prefix", Facts{Addresses: []string{"s3://old/prefix"}}},
	{"restore", "from a backup of cluster A at entry 9, root 1:x", Facts{Clusters: []string{"A"}}},
	{"recover", "[cluster X became slow] [cluster B became C on n (N) at index 3]", Facts{Clusters: []string{"B"}}},
	{"remove", "bundle B part 1 of 2", Facts{}},
}

func TestAuditMigration(t *testing.T) {
	t.Parallel()
	last := auditAt(50, ActionRestoreOlderHead, "test")
	for _, tt := range []struct {
		name      string
		level     int64
		ancestors []string
		change    func(m *machine) // adds the entry last
	}{
		{"below the level", claimsLevel, []string{"A"}, func(m *machine) { m.apply(AuditCommand{last}) }},
		{"old commands at the level", auditLevel, []string{"A"}, func(m *machine) { m.apply(AuditCommand{last}) }},
		{"upgrade with a retried command", clockLevel, []string{"A"}, func(m *machine) {
			m.apply(AuditCommand{last}, LevelCommand{auditLevel, "N"}, AuditCommand{last})
		}},
		{"recover", claimsLevel, []string{"A", "C"}, func(m *machine) {
			r := Recovery{Self: Peer{ID: "N", Address: "a"}, From: "C", To: "D", Index: 99, Term: 1, Audit: last}
			m.mustUpdate(func(tx Tx) error { return tx.Recover(r) })
		}},
		{"restore", claimsLevel, []string{"A", "C"}, func(m *machine) {
			m.catalog.Close()
			if _, _, err := Refound(m.catalog.path, "N", "D", []Audit{last}); err != nil {
				m.tb.Fatal(err)
			}
			m.open(m.catalog.path)
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := auditMachine(t, tt.level)
			for i, s := range oldSentences {
				m.apply(AuditCommand{auditAt(i, s.action, s.reason)})
			}
			want := append(m.searchAudits(AuditFilter{}), last)
			want[len(want)-1].Number = int64(len(want))
			if isNewCluster := slices.Contains(tt.ancestors, "C"); isNewCluster {
				want[len(want)-1].Number = last.Time.UnixMilli() + 1
			}

			tt.change(m)

			if got := m.searchAudits(AuditFilter{}); !slices.Equal(got, want) {
				t.Errorf("entries: got %v, want %v", got, want)
			}
			for _, s := range oldSentences {
				if got, err := m.catalog.Facts(t.Context(), s.action); err != nil || !reflect.DeepEqual(got, s.want) {
					t.Errorf("facts of %s: got %+v, %v, want %+v", s.action, got, err, s.want)
				}
			}
			if got, err := m.catalog.Ancestors(t.Context()); err != nil || !slices.Equal(got, tt.ancestors) {
				t.Errorf("ancestors: got %v, %v, want %v", got, err, tt.ancestors)
			}
			m.wantValidRows()
		})
	}
}

func TestMigrationKeepsNumbersOfShortenedLog(t *testing.T) {
	t.Parallel()
	m := auditMachine(t, claimsLevel)
	m.addAudits(maxOldSelfService+3, ActionTokenRevokeOwn)
	want := AuditSummary{Last: 103, Unknown: 3, Actions: []ActionCount{{ActionTokenRevokeOwn, 100, 103}}}

	for _, level := range []int64{claimsLevel, auditLevel} {
		m.apply(LevelCommand{level, "N"})
		if got := m.auditSummary(); !reflect.DeepEqual(got, want) {
			t.Errorf("level %d: got %+v, want %+v", level, got, want)
		}
	}
}

func TestCheckFindsDamagedAuditRows(t *testing.T) {
	t.Parallel()
	m := auditMachine(t, auditLevel)
	m.apply(AuditCommand{auditAt(0, ActionBucketMove, "s3://old")})

	m.mustUpdate(func(tx Tx) error {
		for _, name := range [][]byte{bucketAudit, bucketAuditIndex, bucketFacts} {
			b, stored := tx.bucket(name), map[string][]byte{}
			for key, value := range withPrefix(b, nil) {
				stored[string(key)] = bytes.Clone(value)
			}

			for key, value := range stored {
				if err := b.Put([]byte(key), append([]byte{value[0] ^ 2}, value[1:]...)); err != nil || checkRows(tx) == nil {
					t.Errorf("changed row %s %q: got no problem (%v), want one", name, key, err)
				}
				if err := b.Delete([]byte(key)); err != nil || checkRows(tx) == nil && !bytes.Equal(name, bucketFacts) {
					t.Errorf("missing row %s %q: got no problem (%v), want one", name, key, err)
				}
				if err := b.Put([]byte(key), value); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

func BenchmarkAudit(b *testing.B) {
	for _, n := range []int{1000, 100_000} {
		m := auditMachine(b, auditLevel)
		m.addAudits(100, ActionRemove)
		m.addAudits(n-100, ActionTokenAdd)
		run := func(name string, f func()) {
			b.Run(fmt.Sprintf("%s/%d", name, n), func(b *testing.B) {
				for b.Loop() {
					f()
				}
			})
		}

		run("newest", func() { m.searchAudits(AuditFilter{Limit: 100}) })
		run("after", func() { m.searchAudits(AuditFilter{Limit: 100, After: 500, Forward: true}) })
		run("actor+action", func() { m.searchAudits(AuditFilter{Limit: 100, Actor: "ops", Action: ActionRemove}) })
		run("time", func() { m.searchAudits(AuditFilter{Limit: 100, Until: auditMinute(100)}) })
		run("text", func() { m.searchAudits(AuditFilter{Limit: 100, Text: "absent"}) })
		run("summary", func() { m.auditSummary() }) // status, cluster view and edges read only this
		run("segment", func() { _, _, _ = m.catalog.PointWithAudit(b.Context()) })
		run("copy", func() { _ = m.catalog.Send(b.Context(), io.Discard) })
		run("check", m.wantValidRows)
		run("append", func() { m.addAudits(1, ActionTokenAdd) })
	}
}
