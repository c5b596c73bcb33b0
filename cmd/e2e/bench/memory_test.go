//go:build bench && linux

package bench

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/base/task"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate/backup/continuous"
)

// The aims for the anonymous memory of a node and its child processes.
const (
	aloneMiB     = 512
	togetherMiB  = 1024
	perClientKiB = 400
)

// memoryLoads runs heavy loads, each on a new node, and then all on one. Memory hardly depends on the
// machine, so a missed aim fails this benchmark. BENCH=memory MEMORY=tags runs one load.
func (b *bench) memoryLoads(t *testing.T) {
	s := b.newHeavySources(t)
	add := func(t *testing.T, what string, value, limit float64) {
		b.add(harness.Row{What: "memory, " + what, Mirror: harness.Samples{value}, Aim: harness.LessThan(limit)})
		if value >= limit {
			t.Errorf("%s: %.0f, want less than %.0f", what, value, limit)
		}
	}

	for _, load := range slices.Concat(lastingLoads, passingLoads) {
		t.Run(load.name, func(t *testing.T) {
			n := s.startNode(t)
			load.run(n)
			add(t, load.what+", MiB", n.peak(), aloneMiB)
		})
	}

	t.Run("s3", func(t *testing.T) {
		n := s.startNode(t, "--bucket=s3://mirror/memory")
		n.getAll(90, "/example.com/medium%d/@v/v1.0.0.zip")
		n.waitForBucket()
		add(t, "90 new zips of 8 MB with a bucket, MiB", n.peak(), aloneMiB)
	})

	t.Run("copies", func(t *testing.T) {
		n := s.startNode(t)
		n.coldZips()
		edge := n.startEdge()
		edge.getAll(largeZips, largeZipPath)
		add(t, "an edge that gets the 14 zips, MiB", edge.peak(), aloneMiB)
		add(t, "a restore of the 14 zips, MiB", n.restorePeak(), aloneMiB)
	})

	t.Run("together", func(t *testing.T) {
		// The sources and the clients share this machine. 64 busy threads would starve them and git.
		fewCores := *s
		fewCores.cores = 4
		n := fewCores.startNode(t, "--client-wait", "20m")

		for _, load := range lastingLoads {
			load.run(n)
		}
		atOnce(len(passingLoads), func(i int) { passingLoads[i].run(n) })
		add(t, "all loads of one node together, MiB", n.peak(), togetherMiB)
	})

	for name, download := range map[string]func(*loadedNode, int){
		"Go": (*loadedNode).downloadGo, "zips": (*loadedNode).downloadZips,
	} {
		t.Run("tenfold-"+name, func(t *testing.T) {
			const clients = 300
			n := s.startNode(t)
			download(n, clients)
			before := n.peak()

			download(n, 9*clients)
			add(t, "each further download of "+name+" up to 3,000, KiB", (n.peak()-before)*1024/(9*clients), perClientKiB)
		})
	}
}

// loadedNode is a node whose memory is measured. Its loads may run in any goroutine.
type loadedNode struct {
	*heavySources
	t         *testing.T
	url, data string
	process   *os.Process
	client    *http.Client
	downloads sync.WaitGroup
	peak      func() (mib float64)
}

func (s *heavySources) startNode(t *testing.T, flags ...string) *loadedNode {
	const private = "private:\n- {match: git.example.test, read: anyone}\n- {match: sdk.example.test, uploads: true}\n"
	return s.start(t, s.host.Env(), append([]string{"serve", "--config", tempFile(t, private), "--peer-listen", "127.0.0.1:0",
		"--upstream", s.upstream.URL}, flags...))
}

func (n *loadedNode) startEdge() *loadedNode {
	token := n.command("token", "add", "site", "--edge", "--read", "*")
	return n.start(n.t, n.ca.Env(), []string{"edge", n.url, "--token-file", tempFile(n.t, token), "--cache-size", "20GB"})
}

func (s *heavySources) start(t *testing.T, env, args []string) *loadedNode {
	addr, err := harness.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	n := &loadedNode{heavySources: s, t: t, url: "https://" + addr, data: t.TempDir()}
	n.client = &http.Client{Transport: n.newTransport()}

	cert := filepath.Join(s.ca.Dir, "node")
	cmd := exec.CommandContext(t.Context(), s.bench.bin, append(args, "--listen", addr, "--data-dir", n.data,
		"--sumdb", s.site.DB.Key(), "--listen-cert", cert+".pem", "--listen-key", cert+".key",
		"--max-connections-per-client", "4096", "--log-level", "error")...)
	cmd.Env = slices.Concat([]string{"GOMAXPROCS=" + strconv.Itoa(s.cores), harness.NoInternet}, env,
		buckettest.Serve(t, new(buckettest.Memory)))
	n.peak = startMeasured(t, cmd)
	n.process = cmd.Process
	t.Cleanup(n.downloads.Wait)
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of t.Context has killed it

	if !poll.WaitUntil(time.Minute, func() bool { return n.try("/readyz") == nil }) {
		t.Fatal("the node is not ready")
	}
	return n
}

// newTransport returns a transport for HTTP/1.1 with connections of its own.
func (n *loadedNode) newTransport() *http.Transport {
	roots := x509.NewCertPool()
	roots.AddCert(n.ca.Cert)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	transport.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return conn, conn.(*net.TCPConn).SetReadBuffer(128 << 10) // behind a large buffer, a slow client looks gone
	}
	n.t.Cleanup(transport.CloseIdleConnections)
	return transport
}

// command runs an operator's command on the node, and returns its output.
func (n *loadedNode) command(args ...string) string {
	cmd := exec.CommandContext(n.t.Context(), n.bench.bin, append(args, "--data-dir", n.data)...)
	var stderr strings.Builder
	cmd.Env, cmd.Stderr = n.site.Env(), &stderr

	out, err := cmd.Output()
	if err != nil {
		n.t.Errorf("%v: %v\n%s", args, err, &stderr)
	}
	return strings.TrimSpace(string(out))
}

func (n *loadedNode) waitForBucket() {
	begin := time.Now()
	if !poll.WaitUntil(5*time.Minute, func() bool {
		var status struct{ Bucket continuous.Status }
		body, _ := harness.BodyOf(n.client, n.url+"/status") // Unmarshal fails then
		return json.Unmarshal(body, &status) == nil && status.Bucket.Current.After(begin) && status.Bucket.Unconfirmed == 0
	}) {
		n.t.Error("the bucket has not received all zips")
	}
}

func (n *loadedNode) restorePeak() (mib float64) {
	backup := n.t.TempDir()
	n.command("backup", backup)
	report(n.t, n.process.Kill())

	cmd := exec.CommandContext(n.t.Context(), n.bench.bin,
		"restore", backup, "--data-dir", n.t.TempDir(), "--sumdb", n.site.DB.Key())
	cmd.Env = n.site.Env()
	peak := startMeasured(n.t, cmd)
	report(n.t, cmd.Wait())
	return peak()
}

// startMeasured starts cmd, and samples its memory until the test ends.
func startMeasured(t *testing.T, cmd *exec.Cmd) (peak func() (mib float64)) {
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	var mu sync.Mutex
	var highest float64
	peak = func() float64 {
		mu.Lock()
		defer mu.Unlock()
		highest = max(highest, anonymousKiB(cmd.Process.Pid, childrenByParent())/1024)
		return highest
	}
	go func() {
		for task.Sleep(t.Context(), 100*time.Millisecond) {
			peak()
		}
	}()
	return peak
}

func childrenByParent() map[int][]int {
	const forkedWithoutExec = 0x40 // such a child still shares its parent's memory

	children := map[int][]int{}
	dirs, _ := filepath.Glob("/proc/[0-9]*") // the pattern is well-formed
	for _, dir := range dirs {
		pid, _ := strconv.Atoi(filepath.Base(dir))
		stat, err := harness.StatOf(pid)
		if err != nil {
			continue // it has ended
		}

		parent, _ := strconv.Atoi(stat[1])
		if flags, _ := strconv.Atoi(stat[6]); flags&forkedWithoutExec == 0 {
			children[parent] = append(children[parent], pid)
		}
	}
	return children
}

// anonymousKiB returns the memory of a process and its descendants that the kernel cannot reclaim.
func anonymousKiB(pid int, children map[int][]int) float64 {
	total, _ := harness.StatusField(pid, "RssAnon") // it may have ended
	for _, child := range children[pid] {
		total += anonymousKiB(child, children)
	}
	return total
}

func tempFile(t *testing.T, text string) string {
	name := filepath.Join(t.TempDir(), "file")
	report(t, os.WriteFile(name, []byte(text), 0o600))
	return name
}
