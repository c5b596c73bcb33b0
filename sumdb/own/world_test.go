package own

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/replicatetest"
	"modmirror/sumdb/sumdbtest"
	"modmirror/sumdb/witness"
)

// Results of a fault. Any other error fails the request without an effect.
var (
	errDown       = fmt.Errorf("down: %w", artifact.ErrUnavailable)
	errAnswerLost = fmt.Errorf("answer lost: %w", artifact.ErrUnavailable)
	errIgnored    = errors.New("the write succeeds without an effect")
	errOtherBytes = errors.New("the read returns other bytes")
)

// world is clusters of one node that share a key and a bucket. It fails the test if two heads that
// they commit contradict each other.
type world struct {
	t   *testing.T
	key *Key

	mu            sync.Mutex
	objects       map[string][]byte
	requests      int
	unconditional bool
	fault         func(op, name string) error // also runs before each command, with an empty name
	history       []artifact.Logged           // the records of the largest head
	heads         [][]byte
}

func inWorld(t *testing.T, f func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		key, _ := newKey(t)
		f(t, &world{t: t, key: key, objects: map[string][]byte{}})
	})
}

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) setFault(f func(op, name string) error) { w.locked(func() { w.fault = f }) }

// do runs f as the fault allows.
func (w *world) do(ctx context.Context, op, name string, f func() error) error {
	var fault func(op, name string) error
	w.locked(func() {
		if fault = w.fault; name != "" {
			w.requests++
		}
	})
	err := ctx.Err()
	if err == nil && fault != nil {
		err = fault(op, name)
	}
	switch err {
	case nil:
		return f()
	case errAnswerLost:
		_ = f()
	case errIgnored:
		return nil
	}
	return err
}

func (w *world) Read(ctx context.Context, name string, limit int64) (data []byte, err error) {
	err = w.do(ctx, "read", name, func() error {
		if w.locked(func() { data = w.objects[name] }); data == nil {
			return fs.ErrNotExist
		}
		return nil
	})
	if err == errOtherBytes {
		return []byte("other bytes"), nil
	}
	return data[:min(int64(len(data)), limit)], err
}

func (w *world) Create(ctx context.Context, name string, data []byte) (created bool, err error) {
	taken := false
	err = w.do(ctx, "create", name, func() error {
		w.locked(func() {
			if taken = w.objects[name] != nil; !taken {
				w.objects[name] = data
			}
		})
		return nil
	})
	return err == nil && !taken, err
}

func (w *world) Replace(ctx context.Context, name string, data []byte) error {
	return w.do(ctx, "replace", name, func() error { w.locked(func() { w.objects[name] = data }); return nil })
}

func (w *world) List(ctx context.Context, prefix, after string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		if err := w.do(ctx, "list", prefix, func() error { return nil }); err != nil {
			yield("", err)
			return
		}
		for _, name := range w.names() {
			if strings.HasPrefix(name, prefix) && name > after && !yield(name, nil) {
				return
			}
		}
	}
}

func (w *world) IsConditional(ctx context.Context) (bool, error) {
	err := w.do(ctx, "probe", "probe", func() error { return nil })
	conditional := false
	w.locked(func() { conditional = !w.unconditional })
	return err == nil && conditional, err
}

func (w *world) String() string { return "s3://test" }

func (w *world) names() (all []string) {
	w.locked(func() { all = slices.Sorted(maps.Keys(w.objects)) })
	return all
}

func (w *world) lose(names ...string) {
	w.locked(func() {
		for _, name := range names {
			delete(w.objects, name)
		}
	})
}

// copies returns the objects of a segment. A negative index counts from the newest.
func (w *world) copies(index int) []string {
	all := w.names()
	index = (2*index + len(all)) % len(all)
	return all[index : index+2]
}

// testCluster is a cluster in a world. Its Catalog has the world's faults.
type testCluster struct {
	replicate.Own
	w    *world
	dir  string
	node *replicate.Node
	key  *Key // in a directory of its own
	db   *DB
	stop func()
}

// open opens a cluster, with a copy of the key file.
func (w *world) open(dir string) *testCluster {
	node, err := replicate.Open(w.t.Context(), replicate.Config{Dir: dir})
	check(w.t, err)
	c := &testCluster{Own: node.Own, w: w, dir: dir, node: node, stop: func() {}}
	w.t.Cleanup(func() { c.stop(); check(w.t, node.Close()) })
	time.Sleep(5 * time.Second) // it elects itself, and raises the feature level
	check(w.t, w.key.bind(node.Cluster()))
	file := filepath.Join(w.t.TempDir(), "key")
	data, err := os.ReadFile(w.key.File)
	check(w.t, errors.Join(err, os.WriteFile(file, data, 0o400)))
	c.key, err = ReadKey(file)
	check(w.t, err)
	return c
}

// newCluster opens a cluster with an empty data directory.
func (w *world) newCluster() *testCluster { return w.open(w.t.TempDir()) }

func (c *testCluster) backUp() []byte {
	synctest.Wait()
	var backup bytes.Buffer
	check(c.w.t, c.node.Catalog.Send(c.w.t.Context(), &backup))
	return backup.Bytes()
}

func (w *world) restore(backup []byte) *testCluster {
	dir := w.t.TempDir()
	file := filepath.Join(dir, "backup")
	check(w.t, errors.Join(replicate.NoteRestore(dir, nil), catalog.Receive(file, bytes.NewReader(backup), 1<<30)))
	_, err := replicate.Refound(dir, file, catalog.Audit{Time: time.Now().UTC(), Actor: "operator", Action: "restore", Reason: "test"})
	check(w.t, err)
	return w.open(dir)
}

func withoutOption(c *Config) { c.UseBucket = false }

// run starts one more signer, with the bucket and the option.
func (c *testCluster) run(changes ...func(*Config)) *testCluster {
	config := alone(Config{Catalog: c, Node: c.node, Keys: []*Key{c.key}, Witnesses: witness.New(witness.Config{}),
		Sync: func(context.Context) error { return nil }, Alarm: func(string, ...any) {}, Log: slog.New(slog.DiscardHandler),
		Bucket: c.w, UseBucket: true})
	for _, change := range changes {
		change(&config)
	}
	db, earlier := New(config), c.stop
	ctx, cancel := context.WithCancel(c.w.t.Context())
	var g sync.WaitGroup
	g.Go(func() { db.Run(ctx) })
	c.db, c.stop = db, func() { cancel(); earlier(); g.Wait() }
	return c
}

func (c *testCluster) restart(changes ...func(*Config)) *testCluster {
	c.stop()
	c.run(changes...)
	time.Sleep(10 * time.Second)
	return c
}

func (c *testCluster) CommitHead(ctx context.Context, h artifact.OwnHead) error {
	return c.w.do(ctx, "head", "", func() error {
		ctx := context.WithoutCancel(ctx)
		if err := c.Own.CommitHead(ctx, h); err != nil {
			return err
		}
		tree, _ := tlog.ParseTree(h.Note)
		records, err := c.Records(ctx, 0, int(tree.N))
		c.w.locked(func() {
			n := min(len(records), len(c.w.history))
			if err != nil || !slices.Equal(records[:n], c.w.history[:n]) {
				c.w.t.Errorf("auditor: FORK: the head of %d records contradicts an earlier one (%v)", tree.N, err)
			}
			if c.w.history = append(c.w.history, records[n:]...); h.Key == c.key.Verifier {
				c.w.heads = append(c.w.heads, h.Note)
			}
		})
		return nil
	})
}

func (c *testCluster) Adopt(ctx context.Context, records []artifact.Logged) error {
	return c.w.do(ctx, "adopt", "", func() error { return c.Own.Adopt(ctx, records) })
}

func (c *testCluster) Bind(ctx context.Context, name, bucket string, segment int64) error {
	return c.w.do(ctx, "bind", "", func() error { return c.Own.Bind(ctx, name, bucket, segment) })
}

func (c *testCluster) Release(ctx context.Context, name, bucket string, segment int64) error {
	return c.w.do(ctx, "release", "", func() error { return c.Own.Release(ctx, name, bucket, segment) })
}

func version(minor int) module.Version {
	return module.Version{Path: "corp.example.com/p", Version: fmt.Sprintf("v1.%d.0", minor)}
}

func (c *testCluster) publish(minor int) error {
	m := version(minor)
	_, err := c.node.Publisher.ProposeManifest(c.w.t.Context(), replicatetest.Private(c.w.t, m.Path, m.Version, "module "+m.Path+"\n"))
	return err
}

// lookup is a lookup by x/mod's client, which remembers this head.
func (c *testCluster) lookup(minor int, remembered []byte) error {
	ctx := c.w.t.Context()
	get := func(path string) ([]byte, error) {
		if strings.HasPrefix(path, "/tile/") {
			data, _, err := c.db.Tile(ctx, name, path[1:])
			return data, err
		}
		return c.db.Lookup(ctx, name, version(minor), true, func(context.Context) (artifact.Record, error) {
			return artifact.Record{Database: artifact.OwnLog}, c.publish(minor)
		})
	}

	client := sumdbtest.Client{T: c.w.t, Key: c.key.Verifier, Get: get, Head: remembered}
	_, err := client.Lookup(version(minor))
	return err
}

func (w *world) lastHead() (head []byte) {
	w.locked(func() {
		if len(w.heads) > 0 {
			head = w.heads[len(w.heads)-1]
		}
	})
	return head
}

// wantVerified checks that a client with the newest head of all clusters verifies these versions.
func (c *testCluster) wantVerified(minors ...int) *testCluster {
	c.w.t.Helper()
	for _, minor := range minors {
		if err := c.lookup(minor, c.w.lastHead()); err != nil {
			c.w.t.Fatalf("%v; status %+v", err, c.status())
		}
		time.Sleep(time.Second)
	}
	return c
}

// wantNoHead checks that a new version gets no head, and the status has this state and reason.
func (c *testCluster) wantNoHead(minor int, state, reason string) {
	c.w.t.Helper()
	err := c.lookup(minor, nil)
	time.Sleep(10 * time.Second)
	if st := c.status(); err == nil || st.State != state || !strings.Contains(st.Problem, reason) {
		c.w.t.Fatalf("lookup: %v; status %+v, want %s and %q", err, st, state, reason)
	}
}

func (c *testCluster) status() NameStatus {
	st, err := c.db.Status(c.w.t.Context())
	check(c.w.t, err)
	return st.Names[0]
}

// alone completes c for a node without peers.
func alone(c Config) Config {
	c.CutOff = func() error { return nil }
	c.Forward = func(context.Context, string, string, bool) ([]byte, error) { return nil, artifact.ErrUnavailable }
	c.LostHeads = func(string) ([]tlog.Tree, error) { return nil, nil }
	return c
}
