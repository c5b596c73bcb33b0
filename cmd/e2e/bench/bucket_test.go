//go:build bench && linux

package bench

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/backup/continuous"
)

// bucketBench is an S3 server and an origin of tiny versions. Both share the processors and the
// disk with the nodes.
type bucketBench struct {
	*bench
	s3     *harness.S3Server
	origin *ownOrigin
}

// bucket measures what --bucket and --cache-size cost. Hits and commits use single nodes, because
// replication would hide a part of the cost.
func (b *bench) bucket(t *testing.T) {
	apart := *b // the part "own" has the same origin in b.work
	apart.work = b.newDir(t)
	k := &bucketBench{b, harness.StartS3(t, b.newDir(t), minio.MakeBucketOptions{}), apart.newOwnOrigin(t)}
	misses := k.newMisses(t)
	idle := k.newIdleCluster(t)
	misses.waitDrops()
	idle.beginCount()
	t.Run("hits", k.hits) // the idle cluster's minute passes meanwhile
	t.Run("commits", k.commits)
	idle.endCount()
	idle.revoke()
	report(t, endAll(idle.Cluster))
	t.Run("crowd", misses.crowd)
	t.Run("miss", misses.download)
	report(t, misses.node.Stop(time.Minute))
	t.Run("join", k.join)
}

func (b *bench) newDir(t *testing.T) string {
	dir, err := os.MkdirTemp(b.work, "bucket-")
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func bucketFlag(prefix string) string { return "--bucket=s3://" + harness.S3Bucket + "/" + prefix }

// startNode starts an empty single node. The test's end kills it.
func (k *bucketBench) startNode(t *testing.T, source []string, flags ...string) *harness.Process {
	dir := k.newDir(t)
	flags = slices.Concat(source, flags,
		[]string{"--data-dir", filepath.Join(dir, "data"), "--log-level", "warn", "--drain-delay", "0s"})
	env := append([]string{harness.NoInternet}, k.s3.Env...)
	p, err := harness.StartProcess(k.bin, dir, filepath.Join(dir, "log"), env, flags)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	return p
}

func asServer(p *harness.Process) *server { return &server{url: p.URL, pids: []int{p.Cmd.Process.Pid}} }

// waitConfirmed waits until a leader has begun its backup, and all blobs are confirmed.
func waitConfirmed(t *testing.T, leader *harness.Process) {
	t.Helper()
	if !poll.WaitUntil(5*time.Minute, func() bool {
		var status struct{ Bucket continuous.Status }
		body, err := harness.BodyOf(http.DefaultClient, leader.URL+"/status")
		return err == nil && json.Unmarshal(body, &status) == nil &&
			!status.Bucket.Current.IsZero() && status.Bucket.Unconfirmed == 0
	}) {
		t.Fatalf("the bucket has not caught up:\n%s", leader.Output())
	}
}

// metricSum adds the series of p that begin with prefix.
func metricSum(t *testing.T, p *harness.Process, prefix string) (sum float64) {
	t.Helper()
	body, err := harness.BodyOf(http.DefaultClient, p.URL+"/metrics")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(body)) {
		if strings.HasPrefix(line, prefix) {
			sum += harness.MetricIn(line, line[:strings.LastIndexByte(line, ' ')])
		}
	}
	return sum
}

const bucketRequests = "modmirror_bucket_requests_total{"

func cpuMicroseconds(t *testing.T, pid int) float64 {
	used, err := harness.CPUOf([]int{pid})
	report(t, err)
	return float64(used.Microseconds())
}

func pathsOf(versions []module.Version, kind artifact.Kind) (paths []string) {
	for _, m := range versions {
		paths = append(paths, harness.ArtifactPath(m, kind))
	}
	return paths
}

// hits asks for stored go.mod files and tiny zips. The aim is close to the noise, so the rounds are
// short and many.
func (k *bucketBench) hits(t *testing.T) {
	versions, source := k.origin.public[:128], k.origin.flags
	paths := append(pathsOf(versions, artifact.Mod), pathsOf(versions, artifact.Zip)...)
	file, err := k.listFile("bucket", paths)
	report(t, err)
	nodes := []*harness.Process{
		k.startNode(t, source),
		k.startNode(t, source, bucketFlag("hits")),
		k.startNode(t, source, bucketFlag("cached-hits"), "--cache-size=1GB"),
	}
	for _, p := range nodes {
		k.origin.ask(t, asServer(p), 8, paths)
	}
	waitConfirmed(t, nodes[1])
	waitConfirmed(t, nodes[2])
	var rate, cpu [3]harness.Samples
	for round := range k.rounds * int(k.seconds/time.Second) {
		for turn := range nodes {
			i := (round + turn) % len(nodes)
			load, err := k.wrk(asServer(nodes[i]), file, 32, time.Second)
			if err != nil {
				t.Fatal(err)
			}
			rate[i], cpu[i] = append(rate[i], load.perSecond), append(cpu[i], load.cpu)
		}
	}
	for i, what := range []string{"bucket: hits", "bucket: hits with --cache-size"} {
		k.add(harness.Row{What: what + ", requests/s (peer: no bucket)",
			Peer: rate[0], Mirror: rate[i+1], Aim: ratioAtLeast(0.97)})
		k.add(harness.Row{What: what + ", node's CPU µs (peer: no bucket)",
			Peer: cpu[0], Mirror: cpu[i+1], Aim: ratioAtMost(1.03)})
	}
}

// commits publishes tiny zips on two empty nodes. First one client asks both in turn, at a pace that
// leaves processors free. Then 8 clients saturate the machine, so the uploads compete with them.
func (k *bucketBench) commits(t *testing.T) {
	const pacedZips = 200 // they outlast the pause between two rounds of uploads
	public := pathsOf(k.origin.public, artifact.Zip)
	paced, burst := public[:pacedZips], slices.Concat(public[pacedZips:], pathsOf(k.origin.private, artifact.Zip))
	var latency, took, cpu [2]harness.Samples
	var serverCPU, requests harness.Samples
	for round := range k.rounds {
		nodes := [2]*harness.Process{
			k.startNode(t, k.origin.flags),
			k.startNode(t, k.origin.flags, bucketFlag(fmt.Sprint("commits", round))),
		}
		waitConfirmed(t, nodes[1])
		syscall.Sync()
		serverBefore := cpuMicroseconds(t, k.s3.PID)
		var each [2][]float64
		for turn, i := range ownTurns(pacedZips) {
			each[i] = append(each[i], k.origin.ask(t, asServer(nodes[i]), 1, paced[turn/2:][:1]))
			k.idle(5 * time.Millisecond)
		}
		versions := float64(len(paced) + len(burst))
		for _, i := range []int{round % 2, 1 - round%2} {
			latency[i] = append(latency[i], median(each[i]))
			waitConfirmed(t, nodes[1]) // no upload may slow the other node
			took[i] = append(took[i], 1e3*k.origin.ask(t, asServer(nodes[i]), 8, burst))
		}
		waitConfirmed(t, nodes[1])
		serverCPU = append(serverCPU, (cpuMicroseconds(t, k.s3.PID)-serverBefore)/versions)
		requests = append(requests, metricSum(t, nodes[1], bucketRequests)/versions)
		for i, p := range nodes {
			cpu[i] = append(cpu[i], cpuMicroseconds(t, p.Cmd.Process.Pid)/versions)
			p.Kill()
		}
	}
	k.add(harness.Row{What: "bucket: a new version, one paced client, ms (peer: no bucket)",
		Peer: latency[0], Mirror: latency[1], Aim: ratioAtMost(1.03)})
	k.add(harness.Row{What: "bucket: a new version, 8 clients at full speed, µs (peer: no bucket)",
		Peer: took[0], Mirror: took[1], Aim: ratioAtMost(1.03)})
	k.add(harness.Row{What: "bucket: a new version and its upload, node's CPU µs (peer: no bucket)",
		Peer: cpu[0], Mirror: cpu[1]})
	k.add(harness.Row{What: "bucket: the same, S3 server's CPU µs", Mirror: serverCPU})
	k.add(harness.Row{What: "bucket: the same, requests to the bucket", Mirror: requests})
}

// bucketMisses is a node whose zips are only in the bucket. Each zip serves one measurement.
type bucketMisses struct {
	*bucketBench
	site         *harness.Site
	node         *harness.Process
	small, large []bucketZip
	crowded      bucketZip
}

type bucketZip struct {
	module module.Version
	ref    artifact.Ref
}

func (z bucketZip) path() string { return harness.ArtifactPath(z.module, artifact.Zip) }

func (k *bucketBench) newMisses(t *testing.T) *bucketMisses {
	m, pool, r := &bucketMisses{bucketBench: k, site: harness.NewSite(t)}, newZipPool(), newRand(31)
	var paths []string
	add := func(count, size int) (zips []bucketZip) {
		for range count {
			i := len(paths)
			mv := usualVersion(i)
			data, sum, err := pool.zipOfSize(r, mv, i, size)
			if err != nil {
				t.Fatal(err)
			}
			m.site.Upstream.AddZip(mv, data, modOf(mv, i), nil)
			m.site.DB.Add(mv, sum, mirrortest.ModSum(modOf(mv, i)))
			z := bucketZip{mv, artifact.RefOf(data)}
			zips, paths = append(zips, z), append(paths, z.path())
		}
		return zips
	}
	// A zip of up to 64 KiB would stay in the node's memory after its drop.
	m.small, m.large, m.crowded = add(20*k.rounds, 100e3), add(2*k.rounds, 7e6), add(1, 7e6)[0]
	source := []string{"--upstream", m.site.Upstream.URL(), "--sumdb", m.site.DB.Key()}
	m.node = k.startNode(t, source, bucketFlag("misses"), "--cache-size=1KB")
	k.origin.ask(t, asServer(m.node), 4, paths)
	m.site.Upstream.Down(true)
	return m
}

func (m *bucketMisses) waitDrops() {
	t, zips := m.site.T, float64(len(m.small)+len(m.large)+1)
	poll.WaitFor(t, "an empty cache", func() bool { return metricSum(t, m.node, "modmirror_cache_dropped_total") == zips })
}

// crowd must come before download, because the drop of a zip is a GET too.
func (m *bucketMisses) crowd(t *testing.T) {
	const gets = bucketRequests + `operation="get"`
	before := metricSum(t, m.node, gets)
	g, ctx := errgroup.WithContext(m.ctx)
	for range 64 {
		g.Go(func() error { return swallow(ctx, http.DefaultClient, m.node.URL+m.crowded.path(), m.crowded.ref.Size) })
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
	m.add(harness.Row{What: "bucket: GETs for 64 clients of one zip",
		Mirror: harness.Samples{metricSum(t, m.node, gets) - before}, Aim: exactly(1)})
}

func (m *bucketMisses) download(t *testing.T) {
	fromNode := func(z bucketZip) error { return swallow(m.ctx, http.DefaultClient, m.node.URL+z.path(), z.ref.Size) }
	for _, size := range []struct {
		name string
		zips []bucketZip
	}{{"100 KB", m.small}, {"7 MB", m.large}} {
		syscall.Sync()
		const reads = "modmirror_bucket_reads_total{"
		before := metricSum(t, m.node, reads)
		var took [2]harness.Samples
		for turn, i := range ownTurns(len(size.zips)) {
			begin := time.Now()
			if err := [2]func(bucketZip) error{m.getAndCheck, fromNode}[i](size.zips[turn/2]); err != nil {
				t.Fatal(err)
			}
			took[i] = append(took[i], time.Since(begin).Seconds()*1e3)
		}
		if n := int(metricSum(t, m.node, reads) - before); n < len(size.zips) {
			t.Fatalf("only %d of %d zips came from the bucket", n, len(size.zips))
		}
		m.add(harness.Row{What: "bucket: a zip of " + size.name + " from the bucket, ms (peer: a GET and its check)",
			Peer: took[0], Mirror: took[1], Aim: ratioAtMost(1.5)})
	}
}

// getAndCheck downloads a zip to a file without an fsync, and checks it as a node does.
func (m *bucketMisses) getAndCheck(z bucketZip) error {
	name := "misses/" + bucket.BlobName(z.ref.Digest)
	body, _, _, err := minio.Core{Client: m.s3.Admin}.GetObject(m.ctx, harness.S3Bucket, name, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	defer body.Close()
	f, err := os.CreateTemp(m.work, "zip-")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	sum := sha256.New()
	if _, err := io.Copy(io.MultiWriter(f, sum), body); err != nil {
		return err
	}
	if artifact.Digest(sum.Sum(nil)) != z.ref.Digest {
		return fmt.Errorf("%s has other bytes", name)
	}
	_, err = artifact.CheckZip(m.ctx, f, z.ref.Size, z.module)
	return err
}
