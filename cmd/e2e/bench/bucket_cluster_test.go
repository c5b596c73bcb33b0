//go:build bench && linux

package bench

import (
	"fmt"
	"net/http"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
)

// idleCluster is three nodes with a bucket and caches, a few versions, and a token for each round.
type idleCluster struct {
	harness.PolicySite
	k      *bucketBench
	began  time.Time
	before float64 // requests until began
}

func (k *bucketBench) newIdleCluster(t *testing.T) *idleCluster {
	s := &idleCluster{PolicySite: harness.PolicySite{Cluster: k.newCluster(t, "bucket-idle", "")}, k: k}
	for _, n := range s.Nodes {
		n.Env, n.Extra = k.s3.Env, append(n.Extra, bucketFlag("idle"), "--cache-size=1GB")
	}
	s.StartNodes()
	s.WaitVoters(3)
	r := newRand(31)
	for i := range k.rounds {
		m := s.AddRandom(r, fmt.Sprint("example.com/idle", i))
		s.WantStatus(s.Nodes[0].Process, harness.ArtifactPath(m, artifact.Zip), http.StatusOK)
		s.MustRun(s.ArgsFor(s.Nodes[0], "token", "add", fmt.Sprint("reader", i), "--read", "example.com")...)
	}
	waitConfirmed(t, s.WaitLeader().Process)
	k.idle(5 * time.Second) // the confirmation is a commit, which goes into the next segment
	return s
}

func (s *idleCluster) requests() (sum float64) {
	for _, n := range s.Nodes {
		sum += metricSum(s.T, n.Process, bucketRequests)
	}
	return sum
}

func (s *idleCluster) beginCount() { s.began, s.before = time.Now(), s.requests() }

func (s *idleCluster) endCount() {
	s.k.idle(time.Minute - time.Since(s.began))
	s.k.add(harness.Row{What: "bucket: requests a minute of three idle nodes",
		Mirror: harness.Samples{(s.requests() - s.before) / time.Since(s.began).Minutes()}, Aim: harness.LessThan(10)})
}

// revoke measures the time to the next segment, which has the revocation because the cluster is
// otherwise idle. All rounds but the first begin just after a segment, which is the worst case.
func (s *idleCluster) revoke() {
	segments := func() (n int) {
		for o := range s.k.s3.Admin.ListObjects(s.k.ctx, harness.S3Bucket, minio.ListObjectsOptions{Prefix: "idle/log/"}) {
			report(s.T, o.Err)
			n++
		}
		return n
	}
	var took harness.Samples
	for i := range s.k.rounds {
		before, begin := segments(), time.Now()
		s.MustRun(s.ArgsFor(s.Nodes[i%len(s.Nodes)], "token", "revoke", fmt.Sprint("reader", i))...)
		poll.WaitFor(s.T, "a new segment", func() bool { return segments() > before })
		took = append(took, time.Since(begin).Seconds())
	}
	s.k.add(harness.Row{What: "bucket: until a revocation is in the bucket, s", Mirror: took, Aim: harness.LessThan(10)})
}

// join adds empty nodes to a node with versions of usual sizes. A new node counts as complete when
// it is ready, and holds every blob that it wants.
func (k *bucketBench) join(t *testing.T) {
	s := &refillBench{Cluster: k.newCluster(t, "bucket-join", ""), number: numberOf(t, "BUCKET_VERSIONS", 2000)}
	s.Nodes = s.Nodes[:1]
	full := s.Nodes[0]
	full.Env, full.Extra = k.s3.Env, append(full.Extra, bucketFlag("join"))
	stockUsual(t, full.Dir, s.DB, s.number)
	s.StartNodes(full)
	waitConfirmed(t, full.Process)
	var catalog, ready, complete [2]harness.Samples
	var pulled harness.Samples
	for _, i := range ownTurns(k.coldRounds()) {
		n := s.AddNode()
		n.Env, n.Extra = full.Env, append([]string{"--cache-size=" + [2]string{"0", "1GB"}[i]}, full.Extra...)
		syscall.Sync()
		begin := time.Now()
		s.Launch(n)
		s.waitFor(n, func(r refilled) bool { return r.seq >= int64(s.number) })
		catalog[i] = append(catalog[i], time.Since(begin).Seconds())
		report(t, n.WaitReady(time.Minute))
		ready[i] = append(ready[i], time.Since(begin).Seconds())
		poll.WaitFor(t, "a complete node", func() bool {
			r, err := refilledAt(n.URL)
			return err == nil && r.held >= float64(s.number) && r.missing == 0
		})
		complete[i] = append(complete[i], time.Since(begin).Seconds())
		if i == 1 {
			blobs, err := filesBelow(blobFilesOf(n))
			report(t, err)
			pulled = append(pulled, float64(blobs.bytes))
		}
		if out, err := s.RunClusterCommand(full, "remove", n.Name, "--yes"); err != nil {
			t.Fatalf("remove: %v\n%s", err, out)
		}
		n.Kill()
		s.gone(n.Dir)
	}
	what := fmt.Sprintf("bucket: a new node with --cache-size, %d versions", s.number)
	k.add(harness.Row{What: what + ", ready, s (peer: until it has the catalog)",
		Peer: catalog[1], Mirror: ready[1], Aim: ratioAtMost(1.5)})
	k.add(harness.Row{What: what + ", complete, s (peer: without --cache-size)", Peer: complete[0], Mirror: complete[1]})
	k.add(harness.Row{What: "bucket: bytes of zips that this node pulls", Mirror: pulled, Aim: exactly(0)})
}
