//go:build long

package catalog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/mod/module"
	"pgregory.net/rapid"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
	"modmirror/mirror/mirrortest/memdir"
	"modmirror/mirror/mirrortest/property"
)

// For any sequence of commands, the catalog agrees with the model. Its bytes at an entry do not
// depend on batching, repeated entries, crashes or snapshots.
func TestStateMachine(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	w, dir := newWorld(t), memdir.New(t)
	property.Check(t, func(rt *rapid.T) {
		r := &run{t: t, rt: rt, dir: dir, model: newModel(w)}
		r.straight, r.crooked = r.machine(), r.machine()
		r.dumps = []string{dump(t, r.straight.catalog)}
		r.enter([]step{{"trust left", TrustCommand{w.dbs[left].Key}, func(m *model) verdict { return m.trust(w.dbs[left].Name, w.dbs[left].Key) }}})
		for range 2 {
			rt.Repeat(map[string]func(*rapid.T){
				"":                      r.check,
				"entry":                 r.entry,
				"another entry":         r.entry,
				"a third entry":         r.entry,
				"entry again":           r.entryAgain,
				"members":               r.members,
				"batch":                 r.batch,
				"crash":                 r.crash,
				"start again":           r.startAgain,
				"snapshot to the other": r.snapshot,
				"snapshot to a new one": r.replace,
			})
		}
		r.crooked.ApplyBatch(r.straight.logs)
		r.check(rt)
		if at := r.crooked.at(); at != len(r.straight.logs) {
			rt.Fatalf("the other machine ends at entry %d of %d", at, len(r.straight.logs))
		}
		for err := range r.crooked.catalog.Fsck(t.Context(), nil, nil) {
			rt.Errorf("Check: %v", err)
		}
	})
}

// run feeds one sequence of entries to two machines. It uses the log of the straight machine.
type run struct {
	t                 *testing.T
	rt                *rapid.T
	dir               string
	model             *model
	straight, crooked *machine
	steps             [][]step
	said              [][]Result // answers to each entry of the log
	dumps             []string   // the catalog after each entry; dumps[0] is the initial state
	conf              raft.Configuration
	confIndex         uint64 // index of the entry that set conf
}

// machine returns a machine that is closed at the end of the run, not only at the end of the test.
func (r *run) machine() *machine {
	dir, err := os.MkdirTemp(r.dir, "")
	if err != nil {
		r.t.Fatal(err)
	}
	path := filepath.Join(dir, "catalog.db")
	if err := Create(path); err != nil {
		r.t.Fatal(err)
	}
	m := &machine{tb: r.t}
	m.open(path)
	r.rt.Cleanup(func() {
		m.catalog.Close()
		os.RemoveAll(dir)
	})
	return m
}

// enter appends an entry and lets the straight machine and the model apply it.
func (r *run) enter(steps []step) {
	r.rt.Helper()
	index := len(r.straight.logs) + 1
	var cmds []Command
	var want []verdict
	for _, s := range steps {
		cmds = append(cmds, s.command)
		v := s.judge(r.model)
		want = append(want, v)
		r.rt.Logf("entry %d: %s: %v", index, s.text, v.err)
	}
	said := r.straight.apply(cmds...)
	for i, v := range want {
		if bad := v.differs(said[i]); bad != "" {
			r.rt.Fatalf("entry %d: %s: %s", index, steps[i].text, bad)
		}
	}
	r.steps, r.said = append(r.steps, steps), append(r.said, said)
	r.dumps = append(r.dumps, dump(r.t, r.straight.catalog))
}

func (r *run) entry(rt *rapid.T) {
	var steps []step
	for range rapid.SampledFrom([]int{1, 2, 3, 5, 8}).Draw(rt, "commands") {
		steps = append(steps, stepper{rt, r.model.w, r.model}.step())
	}
	r.enter(steps)
}

// entryAgain repeats an entry, like a proposer that missed the commit.
func (r *run) entryAgain(rt *rapid.T) {
	if again := r.steps[rapid.IntRange(0, len(r.steps)-1).Draw(rt, "entry")]; len(again) > 0 {
		r.enter(again)
	}
}

func (r *run) members(rt *rapid.T) {
	var conf raft.Configuration
	r.model.members = nil
	for i := range rapid.IntRange(1, 3).Draw(rt, "members") {
		conf.Servers = append(conf.Servers, raft.Server{ID: raft.ServerID("ABC"[i : i+1]), Address: "x"})
		r.model.members = append(r.model.members, "ABC"[i:i+1])
	}
	l := &raft.Log{Index: uint64(len(r.straight.logs) + 1), Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(conf)}
	rt.Logf("entry %d: %d members", l.Index, len(conf.Servers))
	r.straight.logs = append(r.straight.logs, l)
	r.straight.ApplyBatch([]*raft.Log{l})
	r.conf, r.confIndex = conf, l.Index
	r.steps, r.said = append(r.steps, nil), append(r.said, nil)
	r.dumps = append(r.dumps, dump(r.t, r.straight.catalog))
}

// next draws a range of the log. It may begin with entries that the crooked machine has already
// applied, and continue with new ones.
func (r *run) next(rt *rapid.T) (from, to int) {
	at := r.crooked.at()
	from = max(0, at-rapid.IntRange(0, 3).Draw(rt, "again"))
	return from, min(len(r.straight.logs), at+rapid.IntRange(0, 10).Draw(rt, "more"))
}

func (r *run) batch(rt *rapid.T) {
	before := r.crooked.at()
	from, to := r.next(rt)
	rt.Logf("the other machine, at %d, gets entries %d to %d", before, from+1, to)
	for i, got := range r.crooked.ApplyBatch(r.straight.logs[from:to]) {
		index := from + i + 1
		results, _ := got.([]Result)
		if want := r.said[index-1]; index <= before && got != nil || index > before && !sameAnswers(results, want) {
			rt.Fatalf("the other machine, at %d, answers %+v to entry %d, want %+v", before, got, index, want)
		}
	}
}

func sameAnswers(a, b []Result) bool {
	return slices.EqualFunc(a, b, func(a, b Result) bool {
		return fmt.Sprint(a.Err) == fmt.Sprint(b.Err) && verdict{classOf(b.Err), b.Manifest, b.Listed, b.Forked, b.Peers}.differs(a) == ""
	})
}

// crash ends the crooked machine's process at one of its commits while it applies a batch.
func (r *run) crash(rt *rapid.T) {
	from, to := r.next(rt)
	left := rapid.IntRange(0, 1).Draw(rt, "commits before the crash")
	rt.Logf("the other machine, at %d, gets entries %d to %d, and ends after %d commits", r.crooked.at(), from+1, to, left)
	r.crooked.catalog.BeforeCommit = func() error {
		if left--; left < 0 {
			return errors.New("the process ends here")
		}
		return nil
	}
	r.crooked.ApplyBatch(r.straight.logs[from:to])
	r.reopen()
}

func (r *run) startAgain(rt *rapid.T) {
	rt.Logf("the other machine starts again at %d", r.crooked.at())
	r.reopen()
}

func (r *run) reopen() {
	m, path := r.crooked, r.crooked.catalog.path
	if err := m.catalog.Close(); err != nil {
		r.t.Fatal(err)
	}
	m.open(path)
}

func (r *run) snapshot(rt *rapid.T) {
	rt.Logf("the other machine, at %d, gets a snapshot", r.crooked.at())
	r.straight.snapshotInto(r.crooked)
}

// replace installs the crooked machine's snapshot in a new machine, and continues with the new one.
func (r *run) replace(rt *rapid.T) {
	if r.crooked.at() == 0 {
		return // there is no snapshot yet
	}
	rt.Logf("a new machine gets a snapshot of the other one at %d", r.crooked.at())
	m := r.machine()
	r.crooked.snapshotInto(m)
	r.crooked = m
}

// check compares the straight machine with the model. It compares the crooked machine with the
// state that the straight one had at the same entry.
func (r *run) check(rt *rapid.T) {
	if at := r.crooked.at(); dump(r.t, r.crooked.catalog) != r.dumps[at] {
		rt.Fatalf("the other machine, at %d, holds\n%s\nwant\n%s", at, dump(r.t, r.crooked.catalog), r.dumps[at])
	}
	for _, what := range []struct {
		name      string
		got, want any
	}{
		{"status", r.status(), r.wantStatus()},
		{"manifests", r.manifests(), r.model.manifests},
		{"inline bytes", r.inline(), r.model.inline},
		{"tree heads", r.heads(), r.model.heads},
		{"times of tree heads", r.headTimes(), r.model.headTimes},
		{"own logs", r.logs(), r.model.logs},
		{"forks", r.forks(), r.wantForks()},
		{"conflicts", r.conflicts(), r.model.conflicts},
		{"listings", r.listings(), r.model.listings},
		{"nodes", r.nodes(), r.model.nodes},
		{"audit", r.audits(), r.model.audits},
		{"changes", r.changes(), r.model.changes()},
		{"the node to which a vote is on its way", r.vote(), r.model.vote},
	} {
		if !reflect.DeepEqual(what.got, what.want) {
			rt.Fatalf("%s: %+v, want %+v", what.name, what.got, what.want)
		}
	}
	for id := range r.model.gone {
		if !errors.Is(r.straight.catalog.Check(Peer{ID: id, Name: "x", Boot: "x", Starts: 9, Role: RoleVoter, Level: newestLevel}), ErrRemoved) {
			rt.Fatalf("node %s was removed, and may come back", id)
		}
	}
}

// status compares the counters and the root.
func (r *run) status() string {
	st, err := r.straight.catalog.Summary(r.t.Context())
	if err != nil {
		r.t.Fatal(err)
	}
	seq, root := r.straight.catalog.Root()
	var conf raft.Configuration
	var confIndex uint64
	level := 0
	r.View(func(s Tx) error { conf, confIndex = s.Members(); level = s.Level(); return nil })
	return fmt.Sprintln(level, r.straight.at(), conf, confIndex, st.Cluster, st.Manifests, st.Conflicts, st.Databases, st.Frozen, seq, root)
}

func (r *run) wantStatus() string {
	conflicts := 0
	for _, all := range r.model.conflicts {
		conflicts += len(all)
	}
	databases := slices.Sorted(maps.Keys(r.model.keys))
	frozen := slices.DeleteFunc(slices.Clone(databases), func(db string) bool { return !r.model.frozen(db) })
	return fmt.Sprintln(r.model.level, len(r.straight.logs), r.conf, r.confIndex, r.model.cluster, len(r.model.manifests), conflicts, databases, frozen, len(r.model.leaves), r.model.root())
}

// manifests and the following checks use the public reads where possible.
func (r *run) manifests() map[module.Version]artifact.Manifest {
	all := map[module.Version]artifact.Manifest{}
	for m, err := range r.straight.catalog.Manifests(r.t.Context()) {
		if err != nil {
			r.t.Fatal(err)
		}
		again, err := r.straight.catalog.Manifest(r.t.Context(), m.Module)
		if err != nil || !sameManifest(again, m) {
			r.t.Fatalf("Manifest(%v) = %+v, %v, and among all %+v", m.Module, again, err, m)
		}
		all[m.Module] = m
	}
	return all
}

func (r *run) View(f func(s Tx) error) {
	if err := r.straight.catalog.View(f); err != nil {
		r.t.Fatal(err)
	}
}

func (r *run) inline() map[artifact.Digest][]byte {
	all := map[artifact.Digest][]byte{}
	r.View(func(s Tx) error {
		return s.bucket(bucketInline).ForEach(func(k, _ []byte) (err error) {
			all[artifact.Digest(k)], err = r.straight.catalog.Inline(r.t.Context(), artifact.Digest(k))
			return err
		})
	})
	return all
}

func (r *run) heads() map[string]map[int64]tree {
	all := map[string]map[int64]tree{}
	for db := range r.model.keys {
		for below := int64(math.MaxInt64); ; {
			note, err := r.straight.catalog.TreeHead(r.t.Context(), db, below)
			if errors.Is(err, fs.ErrNotExist) {
				break
			}
			if err != nil {
				r.t.Fatal(err)
			}
			if all[db] == nil {
				all[db] = map[int64]tree{}
			}
			t := r.model.w.treeOf(r.t, note)
			all[db][t.n], below = t, t.n
		}
	}
	return all
}

// headTimes returns the times of all heads, by walking them with HeadBeyond.
func (r *run) headTimes() map[string]map[int64]int64 {
	all := map[string]map[int64]int64{}
	for db := range r.model.heads {
		all[db] = map[int64]int64{}
		for n := int64(0); ; {
			size, at, err := r.straight.catalog.HeadBeyond(r.t.Context(), db, n)
			if errors.Is(err, fs.ErrNotExist) {
				break
			}
			if err != nil || size <= n {
				r.rt.Fatalf("HeadBeyond(%s, %d) = %d, %v, %v", db, n, size, at, err)
			}
			if all[db][size] = 0; !at.IsZero() {
				all[db][size] = at.UnixMicro()
			}
			n = size
		}
	}
	return all
}

// logs returns the texts of the records in the cluster's own logs.
func (r *run) logs() map[string][]string {
	all := map[string][]string{}
	r.View(func(s Tx) error {
		if s.Level() < privateLevel {
			return nil
		}
		return s.bucket(bucketLog).ForEach(func(k, v []byte) error {
			if bytes.Equal(k, keyLogMeta) {
				return nil
			}
			log := s.ownDB().logName()
			row, err := parseLogRow(k, v)
			if err != nil || row.ID != int64(len(all[log])) {
				return fmt.Errorf("record %x: %v", k, err)
			}
			all[log] = append(all[log], string(row.Text()))
			return nil
		})
	})
	return all
}

// forks returns the evidence of each database, as text, and whether it was acknowledged.
func (r *run) forks() map[string]map[string]bool {
	all := map[string]map[string]bool{}
	r.View(func(s Tx) error {
		for db := range r.model.keys {
			all[db] = map[string]bool{}
			if err := s.checksums().eachFork(db, func(_ []byte, row forkRow) error {
				a, b := r.model.w.treeOf(r.t, row.A), r.model.w.treeOf(r.t, row.B)
				if a.n == b.n && a.history > b.history {
					a, b = b, a
				}
				all[db][fmt.Sprint(a, b)] = row.acked
				return nil
			}); err != nil {
				return err
			}
		}
		return nil
	})
	return all
}

func (r *run) wantForks() map[string]map[string]bool {
	all := map[string]map[string]bool{}
	for db := range r.model.keys {
		all[db] = map[string]bool{}
		for _, f := range r.model.forks[db] {
			all[db][fmt.Sprint(f.a, f.b)] = f.acked
		}
	}
	return all
}

func (r *run) conflicts() map[module.Version]map[string]bool {
	all := map[module.Version]map[string]bool{}
	r.View(func(s Tx) error {
		return s.bucket(bucketConflicts).ForEach(func(_, v []byte) error {
			d := codec.Decoder{Rest: v}
			var committed, refused artifact.Manifest
			if err := errors.Join(committed.UnmarshalBinary(d.Bytes()), refused.UnmarshalBinary(d.Bytes()), d.End()); err != nil {
				return err
			}
			if all[refused.Module] == nil {
				all[refused.Module] = map[string]bool{}
			}
			all[refused.Module][string(encoded(refused))] = true
			return nil
		})
	})
	return all
}

func (r *run) listings() map[string]artifact.Listing {
	all := map[string]artifact.Listing{}
	r.View(func(s Tx) error {
		return s.bucket(bucketListings).ForEach(func(k, _ []byte) (err error) {
			all[string(k)], err = r.straight.catalog.Listing(r.t.Context(), string(k))
			return err
		})
	})
	return all
}

func (r *run) nodes() map[string]Peer {
	all := map[string]Peer{}
	r.View(func(s Tx) error {
		rows, err := s.Peers()
		for _, p := range rows {
			all[p.ID] = p
		}
		return err
	})
	return all
}

// changes lists the changes, and also checks that each one is found by its time.
func (r *run) changes() (all []string) {
	ctx, c := r.t.Context(), r.straight.catalog
	last, total := time.Time{}, int64(len(r.model.leaves))
	for change, err := range c.Changes(ctx, 0) {
		if err != nil {
			r.t.Fatal(err)
		}
		for _, tt := range []struct {
			t    time.Time
			want int64
		}{{change.At, change.Seq}, {change.At.Add(1), change.Seq + 1}, {change.At.Add(-1), change.Seq}} {
			if got, err := c.SeqAt(ctx, tt.t); err != nil || got != tt.want {
				r.rt.Fatalf("SeqAt(%v) = %d, %v, want %d", tt.t, got, err, tt.want)
			}
		}
		if at, err := c.TimeAt(ctx, change.Seq); err != nil || !at.Equal(change.At) {
			r.rt.Fatalf("TimeAt(%d) = %v, %v, want %v", change.Seq, at, err, change.At)
		}
		if !change.At.After(last) {
			r.rt.Fatalf("change %d is of %v, after one of %v", change.Seq, change.At, last)
		}
		last = change.At
		all = append(all, fmt.Sprint(change.Seq, change.At.UnixMicro(), change.Manifest.Module))
	}
	before := time.Time{}
	for seq := range total { // including superseded leaves
		at, err := c.TimeAt(ctx, seq)
		if err != nil || !at.After(before) {
			r.rt.Fatalf("TimeAt(%d) = %v, %v, after one of %v", seq, at, err, before)
		}
		before = at
	}
	for _, seq := range []int64{-1, total} {
		if at, err := c.TimeAt(ctx, seq); !errors.Is(err, fs.ErrNotExist) {
			r.rt.Fatalf("TimeAt(%d) of %d leaves = %v, %v", seq, total, at, err)
		}
	}
	now, err := c.Clock(ctx)
	if err != nil || now.Before(last) {
		r.rt.Fatalf("Clock() = %v, %v, and the last change is of %v", now, err, last)
	}
	if got, err := c.SeqAt(ctx, now.Add(time.Microsecond)); err != nil || got != total {
		r.rt.Fatalf("SeqAt(behind the clock) = %d, %v, want %d", got, err, total)
	}
	return all
}

func (r *run) vote() (to string) {
	r.View(func(s Tx) error { to = s.Rebalancing(); return nil })
	return to
}

func (r *run) audits() (all []Audit) {
	r.View(func(s Tx) (err error) { all, err = s.searchAudits(context.Background(), AuditFilter{}); return err })
	return all
}
