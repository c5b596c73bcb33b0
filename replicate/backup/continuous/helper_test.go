package continuous

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/store"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/history"
	"modmirror/replicate/replicatetest"
)

// promised is the time within which the bucket has a commit.
const promised = 10 * time.Second

// bubble runs a test in simulated time, with an empty bucket.
func bubble(t *testing.T, f func(t *testing.T, b *buckettest.Memory)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { f(t, &buckettest.Memory{}) })
}

// pass lets simulated time pass.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A site is a cluster of one node, with its writer.
type site struct {
	t       *testing.T
	dir     string
	bucket  *buckettest.Memory
	keep    time.Duration
	replica *replicate.Node
	blobs   *store.Store
	writer  *Writer
	crash   func() // ends the writer without a flush
}

// openSite opens the node in dir. Its writer does not run yet.
func openSite(t *testing.T, b *buckettest.Memory, dir string, edit ...func(*replicate.Config)) *site {
	t.Helper()
	c := replicate.Config{Dir: dir}
	for _, f := range edit {
		f(&c)
	}
	s := &site{t: t, dir: dir, bucket: b, keep: 7 * 24 * time.Hour, crash: func() {}}
	var err error
	s.replica, err = replicate.Open(t.Context(), c)
	must(t, err)
	s.blobs, err = store.Open(dir)
	must(t, err)
	t.Cleanup(s.close)
	return s
}

// newSite returns a new cluster that has begun its backup, if it may.
func newSite(t *testing.T, b *buckettest.Memory, edit ...func(*replicate.Config)) *site {
	t.Helper()
	s := openSite(t, b, t.TempDir(), edit...)
	s.start()
	pass(promised)
	return s
}

func (s *site) close() {
	s.crash()
	s.replica.Close()
	s.blobs.Close()
}

func (s *site) cluster() Cluster {
	return Cluster{Replica: s.replica, Sync: func(context.Context) error { return nil }}
}

// start starts a new writer, as a new leader does.
func (s *site) start() {
	s.crash()
	s.replica.Histories.Observe(history.BackedUp{}) // as in a new process
	w := NewWriter(Config{Cluster: s.cluster(), Bucket: s.bucket, Open: s.open, Keep: s.keep, Blobs: s.blobs,
		Space:   disk.NewSpace("", nil, nil), // cannot be measured, so it is never full
		Damaged: s.repair, Log: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { defer close(done); w.Run(ctx) }()
	s.writer, s.crash = w, func() { cancel(); <-done }
}

func (s *site) open(string) (bucket.Store, error) { return nil, errors.ErrUnsupported }

// A version is a published module version.
type version struct {
	module.Version
	zip artifact.Ref
}

func (v version) data() []byte   { return []byte("zip of " + v.String()) }
func (v version) object() string { return bucket.BlobName(v.zip.Digest) }

// commit publishes a version whose zip this node lacks.
func (s *site) commit(name string) version {
	s.t.Helper()
	p := replicatetest.Private(s.t, "corp.example/"+name, "v1.0.0", "module corp.example/"+name+"\n")
	_, err := s.replica.Publisher.ProposeManifest(s.t.Context(), p)
	must(s.t, err)
	return version{p.Manifest.Module, p.Manifest.Zip}
}

func (s *site) store(v version) {
	s.t.Helper()
	s.writeFile(v.object(), v.data())
}

// repair does the work of a node's syncer.
func (s *site) repair(_ context.Context, m artifact.Manifest, _ artifact.Kind, _ error) {
	s.store(version{m.Module, m.Zip})
}

func (s *site) writeFile(name string, data []byte) {
	s.t.Helper()
	path := filepath.Join(s.dir, name)
	must(s.t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o777), os.WriteFile(path, data, 0o666)))
}

func (s *site) publish(name string) version {
	s.t.Helper()
	v := version{Version: module.Version{Path: "corp.example/" + name, Version: "v1.0.0"}}
	v.zip = artifact.RefOf(v.data())
	s.store(v)
	return s.commit(name)
}

func (s *site) point() catalog.Point {
	s.t.Helper()
	p, err := s.replica.Catalog.Point(s.t.Context())
	must(s.t, err)
	return p
}

func (s *site) confirmed(v version) bool {
	s.t.Helper()
	p, err := s.replica.Bucket.Progress(s.t.Context(), s.bucket.String())
	must(s.t, err)
	seq, err := s.replica.Catalog.SeqOf(s.t.Context(), v.Version)
	must(s.t, err)
	return p.Confirmed(seq)
}

func (s *site) problems() string {
	var found problem.List
	s.writer.Problems(s.t.Context(), &found)

	var all []string
	for _, p := range found {
		all = append(all, fmt.Sprintf("%s: %s", p.Kind, p))
	}
	for _, r := range s.replica.Histories.Verdict().Rivals {
		all = append(all, r.Cause+"; "+r.Remedy)
	}
	return strings.Join(all, "\n")
}

func (s *site) wantProblem(kind, text string) {
	s.t.Helper()
	if got := s.problems(); !strings.HasPrefix(got, kind+": ") || !strings.Contains(got, text) || strings.Contains(got, "corp.example") {
		s.t.Errorf("problems = %q, want one of the kind %s with %q, and no module", got, kind, text)
	}
}

// wantLoss checks that the status reports a loss, and ends the report.
func (s *site) wantLoss() {
	s.t.Helper()
	s.wantProblem("bucket", "the bucket had lost")
	must(s.t, s.cluster().NoteCheck(s.t.Context()))
	pass(promised)
}

// wantBackedUp checks that the bucket has the node's catalog and the zips of versions.
func (s *site) wantBackedUp(versions ...version) {
	s.t.Helper()
	m, err := readAt(s.t, s.bucket, time.Time{})
	if want := s.point(); err != nil || m.Point != want {
		s.t.Fatalf("the bucket has %+v, %v; want %+v (problems: %s)", m.Point, err, want, s.problems())
	}
	for _, v := range versions {
		if got := s.bucket.Bytes(v.object()); !s.confirmed(v) || string(got) != string(v.data()) {
			s.t.Errorf("%s: confirmed %v, and the bucket has %q", v, s.confirmed(v), got)
		}
	}
	if got := s.problems(); got != "" {
		s.t.Errorf("problems = %q, want none", got)
	}
}

func readAt(t *testing.T, b bucket.Store, at time.Time) (Moment, error) {
	path := filepath.Join(t.TempDir(), catalog.Name)
	m, err := WriteCatalog(t.Context(), b, at, path)
	if _, missing := os.Stat(path); (err == nil) != (missing == nil) {
		t.Errorf("WriteCatalog() = %v, and its file: %v", err, missing)
	}
	return m, err
}

// restore founds a new cluster from the moment at. Its writer does not run yet.
func restore(t *testing.T, b *buckettest.Memory, at time.Time) *site {
	t.Helper()
	dir := t.TempDir()
	path := filepath.Join(dir, "restored")
	_, err := WriteCatalog(t.Context(), b, at, path)
	must(t, err)
	return refound(t, b, dir, path)
}

// backUp returns a function that founds a new cluster from the present catalog, as from a nightly backup.
func (s *site) backUp() (restore func() *site) {
	var saved bytes.Buffer
	must(s.t, s.replica.Catalog.Send(s.t.Context(), &saved))
	return func() *site {
		dir := s.t.TempDir()
		path := filepath.Join(dir, "restored")
		must(s.t, catalog.Receive(path, bytes.NewReader(saved.Bytes()), 1<<30))
		return refound(s.t, s.bucket, dir, path)
	}
}

func refound(t *testing.T, b *buckettest.Memory, dir, path string) *site {
	t.Helper()
	must(t, replicate.NoteRestore(dir, "test"))
	_, err := replicate.Refound(dir, path, catalog.Audit{Time: time.Now(), Actor: "operator", Action: "restore", Reason: "test"})
	must(t, err)
	c, err := replicate.OpenCatalog(dir)
	must(t, err)
	for err := range c.Check(t.Context(), nil) {
		t.Errorf("the restored catalog: %v", err)
	}
	must(t, c.Close())
	return openSite(t, b, dir)
}

// failBelow makes the requests of one kind for the objects below prefix end with err.
func failBelow(b *buckettest.Memory, op buckettest.Op, prefix string, err error) {
	b.SetFault(func(_ context.Context, o buckettest.Op, name string) error {
		if o == op && strings.HasPrefix(name, prefix) {
			return err
		}
		return nil
	})
}

// hangBelow makes the uploads below prefix wait until release is called.
func hangBelow(b *buckettest.Memory, prefix string) (release func()) {
	released := make(chan struct{})
	b.SetFault(func(ctx context.Context, op buckettest.Op, name string) error {
		if op == buckettest.Put && strings.HasPrefix(name, prefix) {
			select {
			case <-released:
			case <-ctx.Done():
			}
		}
		return ctx.Err()
	})
	return func() { close(released) }
}

func changes(b *buckettest.Memory) int {
	return b.Requests(buckettest.Put, buckettest.Create, buckettest.Delete)
}

// slowRaft saves the timers of an idle node, for tests that simulate hours.
func slowRaft(c *replicate.Config) { c.HeartbeatTimeout = time.Minute }
