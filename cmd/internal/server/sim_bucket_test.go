package server

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/memdir"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate"
	"modmirror/replicate/backup/continuous"
	"modmirror/sumdb"
)

// simBucket is the bucket of a simulation. It checks I17.
type simBucket struct {
	buckettest.Memory
	sim *sim
}

// useBucket gives all nodes a bucket, from their next start.
func (s *sim) useBucket() {
	s.bucket = &simBucket{sim: s}
	for _, n := range s.nodes {
		n.extra = append(n.extra, "--bucket", s.bucket.String())
	}
}

// useCaches gives every other node a cache that is too small for its zips.
func (s *sim) useCaches() {
	for i := 0; i < len(s.nodes); i += 2 {
		s.nodes[i].extra = append(s.nodes[i].extra, "--cache-size", "100KB")
	}
}

// mayLack reports whether the node has a cache, and the bucket has the right bytes of a zip.
func (n *simNode) mayLack(k artifact.Kind, d artifact.Digest) bool {
	return n.hasCache() && k == artifact.Zip && artifact.DigestOf(n.sim.bucket.Bytes(bucket.BlobName(d))) == d
}

func (n *simNode) hasCache() bool { return slices.Contains(n.extra, "--cache-size") }

// bucketAt returns the bucket for a node's environment.
func (s *sim) bucketAt(address string) bucket.Store {
	if b, ok := s.prefixes.Load(address); ok {
		return b.(*simBucket)
	}
	return s.bucket
}

var simBucketWrites = []buckettest.Op{buckettest.Put, buckettest.Create, buckettest.Delete}

var simBucketFaults = []struct {
	name  string
	err   error
	ops   []buckettest.Op // nil: all
	delay time.Duration   // a delayed write also has its effect after its node has crashed
}{
	{name: "works"},
	{name: "works"},
	{name: "is down", err: buckettest.ErrDown},
	{name: "is slow", delay: 6 * time.Second},
	{name: "is read-only", err: buckettest.ErrDenied, ops: simBucketWrites},
	{name: "ignores writes", err: buckettest.ErrIgnored, ops: simBucketWrites},
	{name: "loses answers", err: buckettest.ErrAnswerLost, ops: simBucketWrites},
	{name: "returns other bytes", err: buckettest.ErrOtherBytes, ops: []buckettest.Op{buckettest.Get}},
}

// misbehave changes the fault of the bucket while the other faults last. It has its own random
// numbers, so that a seed has the same other faults with and without a bucket.
func (b *simBucket) misbehave(stop chan struct{}) {
	defer b.SetFault(nil)
	rng := rand.New(rand.NewPCG(b.sim.seed, 96))
	for end := time.Now().Add(simChaos); time.Now().Before(end); {
		f, every := simBucketFaults[rng.IntN(len(simBucketFaults))], 1+rng.Int64N(3)
		b.sim.trace.add("bucket", "%s, for one of %d requests", f.name, every)
		var count atomic.Int64
		b.SetFault(func(_ context.Context, op buckettest.Op, _ string) error {
			if f.ops != nil && !slices.Contains(f.ops, op) || count.Add(1)%every != 0 {
				return nil
			}
			time.Sleep(f.delay)
			return f.err
		})
		if !b.sim.pause(time.Duration(3+rng.IntN(20))*time.Second, stop) {
			return
		}
	}
}

// checkHealed waits until the backup is complete. The retry of an upload can take ten minutes.
func (b *simBucket) checkHealed() {
	if b == nil {
		return
	}
	var err error
	for begin := time.Now(); time.Since(begin) < 11*time.Minute && !b.sim.broken(); b.sim.sleep(5 * time.Second) {
		if err = b.lacks(); err == nil {
			b.sim.check.count("bucket complete")
			return
		}
	}
	b.sim.check.violated("I17: %v", err)
}

// lacks returns an error while the bucket is behind the leader.
func (b *simBucket) lacks() error {
	l := b.sim.lead()
	if l == nil {
		return errors.New("there is no leader")
	}
	path := filepath.Join(b.sim.dir, "from-bucket.db")
	m, err := continuous.WriteCatalog(l.ctx, b, time.Time{}, path)
	if err != nil {
		return err
	}
	defer os.Remove(path)
	if seq, root := l.n.replica.Catalog.Root(); m.Point.Root != root {
		return fmt.Errorf("the bucket has %d leaves, the leader %d, and their roots differ", m.Point.Seq, seq)
	}
	c, err := replicate.OpenCatalogFile(path)
	if err != nil {
		return err
	}
	defer c.Close()
	for err := range c.Check(l.ctx, nil) {
		return err
	}
	progress, err := c.BucketProgress(l.ctx, b.String())
	if err != nil {
		return err
	}
	for change, err := range c.Changes(l.ctx, 0) {
		if err != nil || !progress.Confirmed(change.Seq) {
			return fmt.Errorf("%v is not confirmed in the bucket: %v", change.Manifest.Module, err)
		}
		for _, k := range []artifact.Kind{artifact.Mod, artifact.Zip} {
			ref := change.Manifest.Ref(k)
			if !ref.IsZero() && k.IsBlob(ref.Size) && artifact.RefOf(b.Bytes(bucket.BlobName(ref.Digest))) != ref {
				return fmt.Errorf("the %v of %v is confirmed, and the bucket lacks it", k, change.Manifest.Module)
			}
		}
	}
	tiles := b.Names("sumdb/" + simDatabase + "/")
	if len(tiles) == 0 {
		return errors.New("the bucket has no tile")
	}
	for _, name := range tiles {
		if _, _, err := sumdb.ParseTileFile(strings.TrimPrefix(name, "sumdb/"+simDatabase+"/"), b.Bytes(name)); err != nil {
			return err
		}
	}
	return nil
}

// A fault of the bucket shows on every node, and the nodes stay ready. An idle cluster makes few
// requests, and a leader that stops writes the last changes.
func TestBucketOfACluster(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	dir := memdir.New(t)
	simBubble(t, dir, func(t *testing.T, trace *simTrace) {
		s, err := newSim(1, dir, trace)
		if err != nil {
			t.Fatal(err)
		}
		if s.check.verifier, err = note.NewVerifier(s.source.main.Key()); err != nil {
			t.Fatal(err)
		}
		s.voters, s.nodes = 3, s.nodes[:3]
		s.addModules()
		s.useBucket()
		defer s.end()
		for _, n := range s.nodes {
			n.start()
		}
		if s.awaitWhole(simSettle); s.broken() {
			t.Fatal(trace.tail(40))
		}
		fetch := func(module int) {
			t.Helper()
			if a, _ := s.lead().ask("/" + simModule(module) + "/@v/v1.0.0.zip"); a.reason() != "" {
				t.Fatalf("zip: %s", a.reason())
			}
		}
		wantProblem := func(want bool) {
			t.Helper()
			time.Sleep(time.Minute)
			for _, n := range s.nodes {
				st := n.serving().n.reporter.status(t.Context())
				if got := strings.Contains(strings.Join(st.Problems, "\n"), "the bucket is down"); got != want || st.Ready != "ok" || st.Writes != "ok" {
					t.Errorf("%s: ready %q, writes %q, problems %q", n.name, st.Ready, st.Writes, st.Problems)
				}
			}
		}
		s.bucket.Fail(buckettest.ErrDown)
		fetch(0)
		wantProblem(true)
		s.bucket.SetFault(nil)
		wantProblem(false)
		if err := s.bucket.lacks(); err != nil {
			t.Error(err)
		}

		time.Sleep(time.Minute)
		before := s.bucket.Requests()
		time.Sleep(2 * time.Minute)
		if n := s.bucket.Requests() - before; n >= 20 {
			t.Errorf("%d requests in two idle minutes", n)
		}

		fetch(1)
		lead := s.lead()
		seq, _ := lead.n.replica.Catalog.Root() // look-ahead may add more
		lead.node.stop()
		if m, err := continuous.WriteCatalog(t.Context(), s.bucket, time.Time{}, filepath.Join(dir, "last.db")); err != nil || m.Point.Seq < seq {
			t.Errorf("after the leader has stopped, the bucket has %+v, %v; want %d leaves", m, err, seq)
		}
	})
}
