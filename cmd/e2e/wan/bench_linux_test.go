//go:build wan && bench

package wan

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/replicate/replicatetest/wannet"
)

// TestBenchWAN is run by `make bench-wan`, and needs root. Nine nodes run in network namespaces,
// in three zones with 80 ms and 100 Mbit/s between them. It measures the time and traffic to copy
// a large blob to all nodes, and their idle cost.
func TestBenchWAN(t *testing.T) {
	s := newWANSite(t, 64)
	b := &wanBench{wanSite: s}
	b.between(benchWAN)
	for _, n := range s.Nodes {
		n.Extra = append(n.Extra, "--log-level", "warn")
	}
	before := b.others(t)
	s.begin()
	t.Run("blob", func(t *testing.T) {
		for range 3 {
			b.blob(t)
		}
	})
	t.Run("rest", b.rest)
	fmt.Printf("\n%s, %s. Others kept %.0f %% of the processors busy before.\n\n", time.Now().UTC().Format(time.DateOnly), harness.MachineName(), before)
	harness.WriteTable(os.Stdout, "a copy", "nine nodes", b.rows())
}

var benchWAN = wannet.Policy{Delay: 40 * time.Millisecond, Rate: 100e6, Queue: 1 << 20}

const (
	benchBlob = 64 << 20 // bytes of a zip
	benchRest = 30 * time.Second
)

type wanBench struct {
	*wanSite
	copied, all, committed harness.Samples // seconds
	wan, packets           harness.Samples // traffic per zone, as a multiple of the blob's size
	idle                   harness.Samples // percent of a processor
	traffic                harness.Samples // KB/s
}

// others returns the CPU use of the machine before the benchmark, in percent.
func (b *wanBench) others(t *testing.T) float64 {
	total, idle := harness.Ticks()
	b.wait(t, 3*time.Second)
	total2, idle2 := harness.Ticks()
	return 100 * (1 - (idle2-idle)/(total2-total))
}

func (b *wanBench) wait(t *testing.T, d time.Duration) {
	t.Helper()
	select {
	case <-time.After(d):
	case <-t.Context().Done():
		t.Fatal(t.Context().Err())
	}
}

// blob fetches a large zip in one zone, and waits until every node has it.
func (b *wanBench) blob(t *testing.T) {
	t.Helper()
	b.copied = append(b.copied, b.copyAcross(t).Seconds())
	m, truth := b.fresh(benchBlob)
	zip := truth[harness.ArtifactPath(m, artifact.Zip)]
	file := fileOf(sha256.Sum256(zip))
	before := b.crossed()
	begin := time.Now()
	var done time.Duration
	asked := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		n := b.inZone("z1")[1]
		_, err := b.body(ctx, n, harness.ArtifactPath(m, artifact.Zip))
		done = time.Since(begin)
		asked <- err
	}()
	b.WaitWithin(2*time.Minute, "blob on all nodes", func() bool { return b.holding(file) == len(b.Nodes) }, func() string { return fmt.Sprint(b.holding(file)) })
	all := time.Since(begin)
	if err := <-asked; err != nil {
		t.Fatal(err)
	}
	var crossed wannet.Traffic
	after := b.crossed()
	for pair := range after {
		crossed.Add(after[pair].Minus(before[pair]))
	}
	ideal := float64(len(zip) * (len(b.zones) - 1))
	b.committed, b.all = append(b.committed, done.Seconds()), append(b.all, max(all-done, 0).Seconds())
	b.wan, b.packets = append(b.wan, float64(crossed.Delivered.Payload)/ideal), append(b.packets, float64(crossed.Delivered.Bytes)/ideal)
	fmt.Printf("a blob of %d MB: committed after %v, on all nodes after %v, a copy takes %.2f s; %.1f MB over the WAN, %.3f times\n", len(zip)/1_000_000, done, all,
		b.copied[len(b.copied)-1], float64(crossed.Delivered.Payload)/1e6, b.wan[len(b.wan)-1])
}

// fileOf is where a node keeps a blob, in its data directory.
func fileOf(d [sha256.Size]byte) string {
	name := hex.EncodeToString(d[:])
	return filepath.Join("blobs", "sha256", name[:2], name)
}

// holding returns how many nodes hold a blob.
func (b *wanBench) holding(file string) (n int) {
	for _, node := range b.Nodes {
		if _, err := os.Stat(filepath.Join(node.Dir, file)); err == nil {
			n++
		}
	}
	return n
}

// copyAcross sends the size of the blob over one connection between two zones, as a baseline.
func (b *wanBench) copyAcross(t *testing.T) time.Duration {
	t.Helper()
	from, to := b.hosts["z1-client"], b.hosts["z2-client"]
	ln, err := to.Listen("tcp", to.Addr().String()+":0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	begin := time.Now()
	sent := make(chan error, 1)
	go func() {
		c, err := from.Dial(ctx, "tcp", ln.Addr().String())
		if err == nil {
			_, err = c.Write(make([]byte, benchBlob))
			c.Close()
		}
		sent <- err
	}()
	var c net.Conn
	if c, err = ln.Accept(); err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if n, err := io.Copy(io.Discard, c); err != nil || n != benchBlob {
		t.Fatalf("%d bytes, %v", n, err)
	}
	if err := <-sent; err != nil {
		t.Fatal(err)
	}
	return time.Since(begin)
}

// rest measures the CPU use and traffic of idle nodes.
func (b *wanBench) rest(t *testing.T) {
	t.Helper()
	b.waitSameCatalog(2 * time.Minute)
	var pids []int
	for _, n := range b.Nodes {
		pids = append(pids, int(n.PID.Load()))
	}
	b.wait(t, 10*time.Second)
	before, crossed := b.used(t, pids), b.net.Across()
	b.wait(t, benchRest)
	used := b.used(t, pids)
	b.traffic = append(b.traffic, float64(b.net.Across().Minus(crossed).Delivered.Bytes)/1000/benchRest.Seconds())
	var sum time.Duration
	for i, d := range used {
		sum += d - before[i]
		fmt.Printf("%s at rest: %.2f %% of a processor\n", b.Nodes[i].Name, 100*(d-before[i]).Seconds()/benchRest.Seconds())
	}
	b.idle = append(b.idle, 100*sum.Seconds()/benchRest.Seconds())
}

func (b *wanBench) used(t *testing.T, pids []int) (out []time.Duration) {
	t.Helper()
	for _, pid := range pids {
		d, err := harness.CPUOf([]int{pid})
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, d)
	}
	return out
}

func (b *wanBench) rows() []harness.Row {
	limit := 2*float64(benchBlob*8)/float64(benchWAN.Rate) + 1
	mb := benchBlob / 1_000_000
	return []harness.Row{
		{What: fmt.Sprintf("a zip of %d MB that is committed in one zone is on every node of the others, s", mb), Peer: b.copied, Mirror: b.all, Aim: harness.LessThan(limit)},
		{What: "the same, from the request to the upstream's bytes, committed, at the client, s", Peer: b.copied, Mirror: b.committed, Aim: harness.Aim{}},
		{What: "the same, bytes over the WAN by those of the blob and zone", Peer: nil, Mirror: b.wan, Aim: atMost(1.05)},
		{What: "the same with the headers of TCP and IP, and acknowledgements", Peer: nil, Mirror: b.packets, Aim: harness.Aim{}},
		{What: "nine idle nodes, % of one processor", Peer: nil, Mirror: b.idle, Aim: harness.LessThan(5)},
		{What: "nine idle nodes, KB/s over the WAN in all directions", Peer: nil, Mirror: b.traffic, Aim: harness.Aim{}},
	}
}

func atMost(x float64) harness.Aim {
	return harness.Aim{Text: "≤ " + harness.Number(x), Met: func(value, _ float64) bool { return value <= x }}
}
