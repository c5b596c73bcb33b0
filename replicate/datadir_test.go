package replicate

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"unicode/utf8"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
	"modmirror/replicate/raftadapter"
)

// lived returns the directory of a node that has published a module, and a copy from before the
// publication.
func lived(t *testing.T) (dir, early string) {
	t.Helper()
	dir = t.TempDir()
	n := openNode(t, Config{Dir: dir})
	db := trusting(t, n)
	publish(t, n, db, "example.com/a", "v1.0.0")
	n.Close()
	early = copyDir(t, dir)
	n = openNode(t, Config{Dir: dir})
	publish(t, n, db, "example.com/b", "v1.0.0")
	n.Close()
	return dir, early
}

// changeDB changes rows of a bbolt file.
func changeDB(path string, f func(tx *bbolt.Tx) error) error {
	db, err := bbolt.Open(path, 0o600, nil)
	if err != nil {
		return err
	}
	return errors.Join(db.Update(f), db.Close())
}

func setRow(path, bucket string, key, value []byte) error {
	return changeDB(path, func(tx *bbolt.Tx) error {
		if value == nil {
			return tx.Bucket([]byte(bucket)).Delete(key)
		}
		return tx.Bucket([]byte(bucket)).Put(key, value)
	})
}

func copyFile(from, to string) error {
	b, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	return os.WriteFile(to, b, 0o600)
}

// If files are lost, outdated or damaged, Open explains the problem and changes nothing. The
// offline check reports it too.
func TestLostAndOldFiles(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	catalogOf := func(dir string) string { return filepath.Join(dir, "catalog.db") }
	jsonOf := func(dir string) string { return filepath.Join(dir, "node.json") }
	entry := func(dir string, f func(logs *bbolt.Bucket, last []byte) error) error {
		return changeDB(logPath(dir), func(tx *bbolt.Tx) error {
			logs := tx.Bucket([]byte("logs"))
			last, _ := logs.Cursor().Last()
			return f(logs, bytes.Clone(last))
		})
	}
	const either = "either" // the start does not read this entry
	for name, tt := range map[string]struct {
		spoil func(dir, early string) error
		start string // text of Open's error; "": the node starts
		check string // text of the check's problem; "-": nothing to check
	}{
		"log lost":           {func(dir, _ string) error { return os.RemoveAll(filepath.Dir(logPath(dir))) }, "there is no raft log", "there is no raft log"},
		"log empty":          {func(dir, _ string) error { return os.Truncate(logPath(dir), 0) }, "it is empty", "it is empty"},
		"log cut":            {func(dir, _ string) error { return os.Truncate(logPath(dir), 4*4096) }, "truncated", "truncated"},
		"log cut in header":  {func(dir, _ string) error { return os.Truncate(logPath(dir), 100) }, "raft.db", "raft.db"},
		"older log":          {func(dir, early string) error { return copyFile(logPath(early), logPath(dir)) }, "older than the catalog", "older than the catalog"},
		"new log":            {newLogIn, "the raft log", "the raft log"},
		"log without a term": {func(dir, _ string) error { return setRow(logPath(dir), "conf", raftadapter.KeyCurrentTerm, nil) }, "knows of no term", "knows of no term"},
		"log of an older term": {func(dir, _ string) error {
			return setRow(logPath(dir), "conf", raftadapter.KeyCurrentTerm, bigEndian(1))
		}, "no term after 1", "no term after 1"},
		"malformed term": {func(dir, _ string) error { return setRow(logPath(dir), "conf", raftadapter.KeyCurrentTerm, []byte{1}) }, "malformed", "malformed"},
		"last entry lost": {func(dir, _ string) error {
			return entry(dir, func(logs *bbolt.Bucket, last []byte) error { return logs.Delete(last) })
		}, "older than the catalog", "older than the catalog"},
		"all entries lost": {func(dir, _ string) error {
			return changeDB(logPath(dir), func(tx *bbolt.Tx) error {
				if err := tx.DeleteBucket([]byte("logs")); err != nil {
					return err
				}
				_, err := tx.CreateBucket([]byte("logs"))
				return err
			})
		}, "older than the catalog", "older than the catalog"},
		"last entry damaged": {func(dir, _ string) error {
			return entry(dir, func(logs *bbolt.Bucket, last []byte) error { return logs.Put(last, []byte{0xff, 0xfe}) })
		}, either, "raft log: entry"},
		"entry lost": {func(dir, _ string) error {
			return setRow(logPath(dir), "logs", bigEndian(3), nil)
		}, either, "entries between 2 and 4 are missing"},
		"entry of the future": {func(dir, _ string) error { return badEntry(logPath(dir), raft.LogCommand, "\x02") }, either, "the entry has format 2"},
		"entry of a later term": {func(dir, _ string) error {
			return changeEntry(logPath(dir), &raft.Log{Index: 3, Term: 9, Type: raft.LogNoop})
		}, either, "entry 3: its term is 9"},
		"entry of an older term": {func(dir, _ string) error {
			return changeEntry(logPath(dir), &raft.Log{Index: 4, Term: 1, Type: raft.LogNoop})
		}, either, "entry 4: its term is 1"},
		"entry under another index": {func(dir, _ string) error {
			return entry(dir, func(logs *bbolt.Bucket, last []byte) error {
				return logs.Put(last, bytes.Clone(logs.Get(bigEndian(3))))
			})
		}, "it is entry 3", "it is entry 3"},
		"entry of no type": {func(dir, _ string) error { return badEntry(logPath(dir), 77, "") }, either, "unknown type 77"},
		"configuration damaged": {func(dir, _ string) error {
			return badEntry(logPath(dir), raft.LogConfiguration, "\xff")
		}, either, "raft log: entry 3"},
		"catalog lost": {func(dir, _ string) error { return os.Remove(catalogOf(dir)) }, "there is no catalog", "-"},
		"new log, catalog lost": {func(dir, early string) error {
			return errors.Join(newLogIn(dir, early), os.Remove(catalogOf(dir)))
		}, "there is no catalog", "-"},
		"catalog empty": {func(dir, _ string) error { return os.Truncate(catalogOf(dir), 0) }, "it is empty", "-"},
		"older catalog": {func(dir, early string) error { return copyFile(catalogOf(early), catalogOf(dir)) }, "", ""},
		"catalog of the future": {func(dir, _ string) error {
			return setRow(catalogOf(dir), "cfg", []byte("format"), []byte{2})
		}, "has format 2, and this version of modmirror knows up to 1", "-"},
		"level of the future": {func(dir, _ string) error {
			return setRow(catalogOf(dir), "cfg", []byte("level"), []byte{catalog.NewestLevel + 1})
		}, fmt.Sprintf("the cluster is at feature level %d, and this version of modmirror knows up to %d: start the version", catalog.NewestLevel+1, catalog.NewestLevel), fmt.Sprintf("feature level %d", catalog.NewestLevel+1)},
		"level damaged": {func(dir, _ string) error {
			return setRow(catalogOf(dir), "cfg", []byte("level"), []byte{0x82, 0})
		}, `"level": malformed`, `"level": malformed`},
		"log and catalog lost": {func(dir, _ string) error {
			return errors.Join(os.RemoveAll(filepath.Dir(logPath(dir))), os.Remove(catalogOf(dir)))
		}, "there is no raft log", "-"},
		"node.json lost": {func(dir, _ string) error { return os.Remove(jsonOf(dir)) }, "there is no node.json", "there is no node.json"},
		"node.json and log lost": {func(dir, _ string) error {
			return errors.Join(os.Remove(jsonOf(dir)), os.RemoveAll(filepath.Dir(logPath(dir))))
		}, "there is no node.json", "there is no node.json"},
		"node.json and catalog lost": {func(dir, _ string) error {
			return errors.Join(os.Remove(jsonOf(dir)), os.Remove(catalogOf(dir)))
		}, "there is no node.json", "-"},
		"node.json damaged": {func(dir, _ string) error { return os.WriteFile(jsonOf(dir), []byte{0xff}, 0o600) }, `"\xff"`, `"\xff"`},
		"node.json with a letter changed": {func(dir, _ string) error {
			id, err := readIdentity(jsonOf(dir))
			id.Node = "x" + id.Node[1:] // no random id begins with this
			return errors.Join(err, id.write(jsonOf(dir)))
		}, `is of node "x`, `is of node "x`},
		"node.json of the future": {func(dir, _ string) error {
			return os.WriteFile(jsonOf(dir), []byte(`{"format":2,"name":"x"}`), 0o600)
		}, "node.json has format 2, and this version of modmirror knows up to 1", "node.json has format 2"},
		"node.json of another cluster": {otherCluster, "of cluster y", "of cluster y"},
		"applied lost":                 {func(dir, _ string) error { return setRow(catalogOf(dir), "cfg", []byte("applied"), nil) }, "does not say at which index", "does not say at which index"},
		"applied damaged": {func(dir, _ string) error {
			return setRow(catalogOf(dir), "cfg", []byte("applied"), []byte("x"))
		}, `"applied" = 78 is malformed`, `"applied" = 78 is malformed`},
		"applied of another term": {func(dir, _ string) error {
			return setRow(catalogOf(dir), "cfg", []byte("applied"), append(bigEndian(4), bigEndian(1)...))
		}, "they are from different nodes", "they are from different nodes"},
		"members lost": {func(dir, _ string) error { return setRow(catalogOf(dir), "cfg", []byte("members"), nil) }, "", "who the members"},
		"members damaged": {func(dir, _ string) error {
			return setRow(catalogOf(dir), "cfg", []byte("members"), []byte("damaged row"))
		}, "malformed", "malformed"},
		"members short":    {func(dir, _ string) error { return setRow(catalogOf(dir), "cfg", []byte("members"), []byte("x")) }, "malformed", "malformed"},
		"members too new":  {futureMembers, "its members are those of index 99", "its members are those of index 99"},
		"cluster lost":     {func(dir, _ string) error { return setRow(catalogOf(dir), "cfg", []byte("cluster"), nil) }, "", "which cluster it belongs to"},
		"cluster changed":  {func(dir, _ string) error { return setRow(catalogOf(dir), "cfg", []byte("cluster"), []byte("\xff")) }, `of cluster \xff`, `of cluster \xff`},
		"unknown row":      {func(dir, _ string) error { return setRow(catalogOf(dir), "cfg", []byte("new"), []byte("x")) }, "is not known", "is not known"},
		"count damaged":    {func(dir, _ string) error { return setRow(catalogOf(dir), "cfg", []byte("manifests"), []byte{0x80}) }, "malformed", "malformed"},
		"nothing is wrong": {func(string, string) error { return nil }, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, early := lived(t)
			if err := tt.spoil(dir, early); err != nil {
				t.Fatal(err)
			}
			checkSays(t, dir, tt.check)
			before := filesOf(t, dir)
			n, err := Open(t.Context(), Config{Dir: dir})
			if err == nil {
				n.Close()
			}
			if tt.start == either {
				return
			}
			if (err == nil) != (tt.start == "") {
				t.Fatalf("Open: %v, want %q", err, tt.start)
			}
			if tt.start == "" {
				return
			}
			if !strings.Contains(err.Error(), tt.start) || strings.Contains(err.Error(), "\n") || !utf8.ValidString(err.Error()) {
				t.Errorf("Open: %q, want one line with %q", err, tt.start)
			}
			if !strings.Contains(err.Error(), restoreAdvice) && !errors.Is(err, catalog.ErrNewer) {
				t.Errorf("Open: %q, want an instruction", err)
			}
			if after := filesOf(t, dir); !slices.Equal(before, after) {
				t.Errorf("the refused start left %q, before it was %q", after, before)
			}
		})
	}
}

// checkSays checks the catalog in dir for one problem.
func checkSays(t *testing.T, dir, want string) {
	t.Helper()
	c, err := OpenCatalog(dir)
	if want == "-" {
		if err == nil {
			c.Close()
			t.Error("OpenCatalog succeeds")
		}
		return
	}
	if err != nil {
		t.Errorf("OpenCatalog: %v", err)
		return
	}
	defer c.Close()
	var all []string
	for err := range c.Check(t.Context(), nil) {
		all = append(all, err.Error())
	}
	got := strings.Join(all, "\n")
	if !strings.Contains(got, want) || (want == "") != (got == "") || !utf8.ValidString(got) {
		t.Errorf("Check says %q, want %q", got, want)
	}
}

// filesOf returns the names and contents of the files in a directory. It skips empty directories,
// and the log, which changes each time it is opened.
func filesOf(t *testing.T, dir string) (all []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(name string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		b, err := os.ReadFile(name)
		if name == logPath(dir) && len(b) > 0 {
			b = nil
		}
		all = append(all, name+" "+artifact.DigestOf(b).String())
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// newLogIn replaces the node's log by that of a newly founded node.
func newLogIn(dir, _ string) error {
	other := filepath.Join(dir, "other")
	id := identity{Node: "x", Cluster: "y", State: stateNew}
	return errors.Join(makeDir(filepath.Join(other, "raft")), createLogOf(other, id), os.Rename(logPath(other), logPath(dir)), os.RemoveAll(other))
}

// badEntry replaces the third entry.
func badEntry(path string, kind raft.LogType, data string) error {
	return changeEntry(path, &raft.Log{Index: 3, Term: 2, Type: kind, Data: []byte(data)})
}

func changeEntry(path string, l *raft.Log) error {
	store, err := newLog(path, logOptions())
	if err != nil {
		return err
	}
	return errors.Join(store.StoreLog(l), store.Close())
}

func otherCluster(dir, _ string) error {
	path := filepath.Join(dir, "node.json")
	id, err := readIdentity(path)
	id.Cluster = "y"
	return errors.Join(err, id.write(path))
}

// bigEndian is the form of a number in keys, and in rows about the log.
func bigEndian(n int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

func futureMembers(dir, _ string) error {
	return changeDB(filepath.Join(dir, "catalog.db"), func(tx *bbolt.Tx) error {
		v := bytes.Clone(tx.Bucket([]byte("cfg")).Get([]byte("members")))
		copy(v, bigEndian(99))
		return tx.Bucket([]byte("cfg")).Put([]byte("members"), v)
	})
}

// node.json records that a node is no longer new, and its cluster once that is known.
func TestIdentityGrows(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 2)
		c.publish("example.com/a", "v1.0.0")
		c.same()
		for i := range c.nodes {
			var have identity
			b, err := os.ReadFile(filepath.Join(c.dirs[i], "node.json"))
			if err := errors.Join(err, json.Unmarshal(b, &have)); err != nil || have.State != stateFounded || have.Node != c.nodes[i].ID() {
				t.Errorf("node %d: node.json is %s, %v", i, b, err)
			}
		}
		c.close(1)
		cluster := c.nodes[0].dir.id.Cluster
		if n := c.open(1); n.dir.id.Cluster != cluster {
			t.Errorf("the joined node is of cluster %q, want %q", n.dir.id.Cluster, cluster)
		}
		c.close(1)
		if err := setRow(filepath.Join(c.dirs[1], "catalog.db"), "cfg", []byte("cluster"), []byte("other")); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(t.Context(), Config{Dir: c.dirs[1], Join: true}); err == nil || !strings.Contains(err.Error(), "of cluster other") {
			t.Errorf("a joined node opens the catalog of another cluster: %v", err)
		}
	})
}

// A truncated log or a flipped bit in a page header never crashes the process.
func TestDamagedLogPages(t *testing.T) {
	t.Parallel()
	dir, _ := lived(t)
	good, err := os.ReadFile(logPath(dir))
	if err != nil {
		t.Fatal(err)
	}
	if err := catalog.CheckPages(logPath(dir)); err != nil {
		t.Fatal(err)
	}
	if err := catalog.CheckPages(filepath.Join(dir, "catalog.db")); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "raft.db")
	refused := 0
	try := func(what string, at int, b []byte) {
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		store, err := openLog(path)
		if err != nil {
			refused++
			if what == "cut" && !strings.Contains(err.Error(), path) {
				t.Errorf("cut at %d: %v", at, err)
			}
			return
		}
		if _, err := readLogState(store, 3); err != nil {
			refused++
		}
		store.Close()
	}
	for at := 0; at < len(good); at += 2048 {
		try("cut", at, good[:at])
	}
	if refused < len(good)/4096 {
		t.Errorf("only %d cuts are noticed", refused)
	}
	for page := 0; page < len(good); page += 4096 {
		for _, at := range []int{0, 3, 8, 9, 10, 12, 14, 16, 20, 21, 24, 28, 30, 32, 36, 64, 80} {
			b := bytes.Clone(good)
			b[page+at] ^= 0x15
			try("flip", page+at, b)
		}
	}
	if refused < 20 {
		t.Errorf("only %d damages are noticed", refused)
	}
}

// After an operating system error, the advice is never to discard data.
func TestAdvice(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		err  error
		want string
	}{
		"no permission":   {&fs.PathError{Op: "open", Err: syscall.EACCES}, "owner"},
		"read-only disk":  {&fs.PathError{Op: "open", Err: syscall.EROFS}, "mount options"},
		"too many files":  {fmt.Errorf("open: %w", syscall.EMFILE), "ulimit -n"},
		"no memory":       {fmt.Errorf("map: %w", syscall.ENOMEM), "ulimit -v"},
		"no space":        {errNoSpace, "make room"},
		"a directory":     {&fs.PathError{Op: "read", Err: syscall.EISDIR}, "fix the cause"},
		"an unsound disk": {&fs.PathError{Op: "read", Err: syscall.EIO}, restoreAdvice},
		"truncated":       {errors.New("the file is truncated"), restoreAdvice},
		"in use":          {ErrLocked, ErrLocked.Error()},
	} {
		got := withAdvice(tt.err).Error()
		if !strings.Contains(got, tt.want) || strings.Contains(got, restoreAdvice) != (tt.want == restoreAdvice) {
			t.Errorf("%s: %q, want %q", name, got, tt.want)
		}
	}
	for _, file := range []string{"catalog.db", "raft/raft.db"} {
		dir, _ := lived(t)
		path := filepath.Join(dir, file)
		if err := errors.Join(os.Remove(path), os.Mkdir(path, 0o700), os.Mkdir(filepath.Join(path, "x"), 0o700)); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(t.Context(), Config{Dir: dir}); err == nil || strings.Contains(err.Error(), restoreAdvice) || !strings.Contains(err.Error(), "fix the cause") {
			t.Errorf("%s is a directory: %v", file, err)
		}
	}
}

// A catalog may be ahead of its log only after a snapshot was installed.
func TestFactsAgree(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		f           logState
		index, term uint64
		ok          bool
	}{
		"new node":                      {logState{}, 0, 0, true},
		"new cluster":                   {logState{first: 1, last: 1, term: 1}, 0, 0, true},
		"catalog behind":                {logState{first: 1, last: 9, term: 2}, 5, 2, true},
		"catalog at the log's end":      {logState{first: 1, last: 9, term: 2, entryTerm: 2}, 9, 2, true},
		"catalog ahead":                 {logState{first: 1, last: 9, term: 2}, 10, 2, false},
		"installed, log empty":          {logState{term: 2, snapshotIndex: 10}, 10, 2, true},
		"installed, log behind":         {logState{first: 1, last: 9, term: 2, snapshotIndex: 20}, 20, 2, true},
		"ahead of what was installed":   {logState{first: 1, last: 9, term: 2, snapshotIndex: 20}, 21, 2, false},
		"installed, but no term":        {logState{snapshotIndex: 10}, 10, 2, false},
		"installed, but of an old term": {logState{term: 1, snapshotIndex: 10}, 10, 2, false},
		"log cut behind the catalog":    {logState{first: 7, last: 9, term: 2}, 6, 2, true},
		"log cut before the catalog":    {logState{first: 8, last: 9, term: 2}, 6, 2, false},
		"entry of another term":         {logState{first: 1, last: 9, term: 3, entryTerm: 3}, 9, 2, false},
	} {
		if err := tt.f.checkCatalog(tt.index, tt.term); (err == nil) != tt.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// createLogOf creates the log that the first boot of the node id creates.
func createLogOf(dir string, id identity) error {
	var c Config
	c.setDefaults()
	_, transport := raft.NewInmemTransport("")
	return (&dataDir{path: dir, id: id}).createLog(&c, transport)
}
