package tend

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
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
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
	"modmirror/replicate/replicatetest"
)

const (
	soon      = 10 * time.Second
	trashKeep = 90 * time.Minute
)

// A site is a cluster of one node, with its continuous backup and its Maintainer.
type site struct {
	*testing.T
	bucket     *buckettest.Memory
	replica    *replicate.Node
	blobs      *store.Store
	every      time.Duration
	pace       func(context.Context, int) error
	writer     *continuous.Writer
	maintainer *Maintainer
	stop       func()
}

// run runs a test in simulated time, with a new cluster that owns its bucket.
func run(t *testing.T, test func(*site)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { test(openSite(t, &buckettest.Memory{}, t.TempDir())) })
}

func openSite(t *testing.T, b *buckettest.Memory, dir string) *site {
	s := &site{T: t, bucket: b, stop: func() {}}
	var err error
	s.replica, err = replicate.Open(t.Context(), replicate.Config{Dir: dir, HeartbeatTimeout: time.Minute})
	s.must(err)
	s.blobs, err = store.Open(dir)
	s.must(err)
	t.Cleanup(func() { s.stop(); s.replica.Close(); s.blobs.Close() })
	s.restart()
	pass(soon)
	return s
}

func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (s *site) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// restart forgets all state in memory, as a change of the leader does.
func (s *site) restart() {
	s.stop()
	current, log := func(context.Context) error { return nil }, slog.New(slog.DiscardHandler)
	cluster := continuous.Cluster{Replica: s.replica, Sync: current}
	writer := continuous.NewWriter(continuous.Config{Cluster: cluster, Bucket: s.bucket, Keep: 24 * time.Hour,
		Blobs: s.blobs, Space: disk.NewSpace("", nil, nil), // cannot be measured, so it is never full
		Log: log})
	maintainer := New(Config{Cluster: cluster, Settle: current, Bucket: s.bucket, TempDir: s.TempDir(), ScrubEvery: s.every,
		Pace: s.pace, TrashKeep: trashKeep, Log: log})
	ctx, cancel := context.WithCancel(context.Background())
	var g sync.WaitGroup
	g.Go(func() { writer.Run(ctx) })
	g.Go(func() { maintainer.Run(ctx) })
	s.writer, s.maintainer, s.stop = writer, maintainer, func() { cancel(); g.Wait() }
}

// restore founds a cluster from the bucket, as it was at a moment. The old cluster is not stopped.
func (s *site) restore(at time.Time) *site {
	dir := s.TempDir()
	path := filepath.Join(dir, "restored")
	_, err := continuous.WriteCatalog(s.Context(), s.bucket, at, path)
	s.must(errors.Join(err, replicate.NoteRestore(dir, "test")))
	_, err = replicate.Refound(dir, path)
	s.must(err)
	return openSite(s.T, s.bucket, dir)
}

// A zip is a published version.
type zip struct {
	artifact.Publication
	module      module.Version
	data        string
	blob, trash string // names of objects
}

func (s *site) newZip(name string) zip {
	p := replicatetest.Private(s.T, "corp.example/"+name, "v1.0.0", "module corp.example/"+name+"\n")
	d := p.Manifest.Zip.Digest
	return zip{p, p.Manifest.Module, "zip of " + p.Manifest.Module.String(), bucket.BlobName(d), trashName(d)}
}

// commit stores and publishes a zip, also after a drop.
func (s *site) commit(z zip) zip {
	s.Helper()
	path := filepath.Join(s.blobs.Dir(), z.blob)
	s.must(errors.Join(os.MkdirAll(filepath.Dir(path), 0o777), os.WriteFile(path, []byte(z.data), 0o666)))
	if have, err := s.replica.Catalog.Manifest(s.Context(), z.module); err == nil {
		z.Manifest.Record = have.Record
	}
	_, err := s.replica.Publisher.ProposeManifest(s.Context(), z.Publication)
	s.must(err)
	return z
}

// publish returns a zip that is confirmed in the bucket.
func (s *site) publish(name string) zip {
	s.Helper()
	z := s.commit(s.newZip(name))
	pass(soon)
	s.want(z, "blobs")
	return z
}

func removalOf(z zip) artifact.Removal {
	return artifact.Removal{Module: z.module, Time: time.Now(), By: "test", Reason: "test"}
}

func (s *site) remove(z zip) {
	s.Helper()
	_, err := s.replica.Retention.Remove(s.Context(), removalOf(z))
	s.must(err)
}

// loseOnDisk deletes the node's copy of a zip.
func (s *site) loseOnDisk(z zip) { s.must(os.Remove(filepath.Join(s.blobs.Dir(), z.blob))) }

// want checks where the bucket has the bytes of a zip: "blobs", "trash", "blobs trash" or "".
func (s *site) want(z zip, places string) {
	s.Helper()
	var got []string
	for _, name := range []string{z.blob, z.trash} {
		if data := s.bucket.Bytes(name); data != nil {
			place, _, _ := strings.Cut(name, "/")
			if string(data) != z.data {
				place += "(damaged)"
			}
			got = append(got, place)
		}
	}
	if strings.Join(got, " ") != places {
		s.Fatalf("%s is in %q, want %q (problems: %s)", z.module, got, places, s.problems())
	}
}

func (s *site) progress() catalog.BucketProgress {
	p, err := s.replica.Bucket.Progress(s.Context(), s.bucket.String())
	s.must(err)
	return p
}

func (s *site) confirmed(z zip) bool {
	seq, err := s.replica.Catalog.SeqOf(s.Context(), z.module)
	s.must(err)
	return s.progress().Confirmed(seq)
}

func (s *site) problems() string {
	var found problem.List
	s.maintainer.Problems(&found)
	return strings.Join(found.Lines(), "\n")
}

// on runs f before each request of one kind for one object.
func (s *site) on(op buckettest.Op, name string, f func() error) {
	s.bucket.SetFault(func(_ context.Context, o buckettest.Op, n string) error {
		if o == op && n == name {
			return f()
		}
		return nil
	})
}

// hold makes the requests of one kind for one object wait until release is called.
func (s *site) hold(op buckettest.Op, name string) (release func()) {
	held, release := context.WithCancel(s.Context())
	s.on(op, name, func() error { <-held.Done(); return nil })
	return release
}

func always(err error) func() error { return func() error { return err } }
