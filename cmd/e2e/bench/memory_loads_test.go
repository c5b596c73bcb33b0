//go:build bench && linux

package bench

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/task"
)

type heavyLoad struct {
	name, what string
	run        func(*loadedNode)
}

// lastingLoads connect clients that stay until the test ends.
var lastingLoads = []heavyLoad{
	{"idle", "2,000 idle TLS clients", (*loadedNode).idleClients},
	{"toolchains", "400 slow downloads from /dl/", func(n *loadedNode) { n.downloadGo(400) }},
	{"streams", "3,000 slow HTTP/2 downloads", func(n *loadedNode) { n.downloadZips(3000) }},
}

var passingLoads = []heavyLoad{
	{"monorepo", "32 modules of a monorepo with 150,000 files", (*loadedNode).buildMonorepo},
	{"releases", "240 requests for an index of 5,000 Go archives", func(n *loadedNode) {
		atOnce(240, func(int) { report(n.t, n.try("/dl/?mode=json&include=all")) })
	}},
	{"file", "20 versions with a file of 40 MB", func(n *loadedNode) {
		n.getAll(20, "/git.example.test/oss/file/@v/v1.%d.0.mod")
	}},
	{"history", "32 queries in a history of 100,000 commits", func(n *loadedNode) {
		n.getAll(32, "/git.example.test/oss/history/@v/b%d.info")
	}},
	{"tags", "64 lists and queries among 150,000 tags", func(n *loadedNode) {
		n.getAll(32, "/git.example.test/oss/tags/m%d/@v/list", "/git.example.test/oss/tags/m%d/@v/main.info")
	}},
	{"clones", "8 first clones of 157,000 objects", func(n *loadedNode) {
		n.getAll(8, "/git.example.test/oss/fork%d/@v/main.info")
	}},
	{"cold", "14 new zips of up to 450 MB or 60,000 files, under a licence rule", (*loadedNode).coldZips},
	{"uncompressed", "7 zips of 60,000 files from /uncompressed", func(n *loadedNode) {
		n.getAll(7, "/uncompressed"+largeZipPath)
	}},
	{"pages", "documentation, source, diff and search of packages of 8 MB", (*loadedNode).pages},
	{"uploads", "4 uploads of 60,000 files", (*loadedNode).uploads},
}

const largeZips, largeZipPath = 14, "/example.com/large%d/@v/v1.0.0.zip"

var errBusy = errors.New("the node is busy")

// try reads a whole response.
func (n *loadedNode) try(path string) error { return consume(n.client.Get(n.url + path)) }

func consume(resp *http.Response, err error) error {
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if resp.StatusCode < http.StatusMultipleChoices {
		_, err = io.Copy(io.Discard, resp.Body)
		return err
	}
	text, _ := io.ReadAll(resp.Body)
	err = fmt.Errorf("%s: %s: %.300s", resp.Request.URL.Path, resp.Status, text)
	if resp.StatusCode == http.StatusServiceUnavailable || resp.StatusCode == http.StatusTooManyRequests {
		err = errors.Join(err, errBusy)
	}
	return err
}

func atOnce(count int, f func(i int)) { fairshare.Each(count, count, f) }

// getAll requests each path with each number below count, all at once.
func (n *loadedNode) getAll(count int, paths ...string) {
	atOnce(count*len(paths), func(i int) { report(n.t, n.try(fmt.Sprintf(paths[i/count], i%count))) })
}

func (n *loadedNode) idleClients() {
	fairshare.Each(2000, 4, func(int) {
		client := http.Client{Transport: n.newTransport()}
		report(n.t, consume(client.Get(n.url+"/healthz")))
	})
}

func (n *loadedNode) downloadGo(clients int) {
	archives := []string{"/dl/go1.26.1.linux-amd64.tar.gz", "/dl/go1.26.1.windows-amd64.zip"}
	fairshare.Each(clients, 4, func(i int) { n.downloadSlowly(n.client, archives[i%2]) })
}

func (n *loadedNode) downloadZips(streams int) {
	const perConnection = 30
	fairshare.Each(streams/perConnection, 4, func(int) {
		transport := n.newTransport()
		transport.ForceAttemptHTTP2 = true
		transport.HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}

		for range perConnection {
			n.downloadSlowly(&http.Client{Transport: transport}, "/example.com/large13/@v/v1.0.0.zip")
		}
	})
}

// downloadSlowly begins a download that lasts until the test ends.
func (n *loadedNode) downloadSlowly(client *http.Client, path string) {
	resp, err := client.Get(n.url + path)
	if err != nil || resp.StatusCode != http.StatusOK {
		n.t.Error(consume(resp, err))
		return
	}

	ctx := n.t.Context()
	n.downloads.Go(func() {
		defer resp.Body.Close()
		for err == nil && task.Sleep(ctx, 15*time.Second) {
			_, err = io.CopyN(io.Discard, resp.Body, 64<<10)
		}
		if ctx.Err() == nil {
			n.t.Errorf("%s: %v", path, err)
		}
	})
}

func (n *loadedNode) buildMonorepo() {
	home, gomod := n.t.TempDir(), []byte("module job\ngo 1.21\n")
	for i := range 32 {
		gomod = fmt.Appendf(gomod, "require git.example.test/oss/mono/m%d v1.0.0\n", i)
	}
	report(n.t, os.WriteFile(filepath.Join(home, "go.mod"), gomod, 0o600))

	cmd := exec.CommandContext(n.t.Context(), "go", "-C", home, "mod", "download")
	cmd.Env = append(n.ca.Env(), "HOME="+home, "GOPROXY="+n.url, "GOSUMDB=off", "GOFLAGS=-modcacherw",
		"GOMAXPROCS=32", "GOTOOLCHAIN=local", harness.NoTelemetry)
	if out, err := cmd.CombinedOutput(); err != nil {
		n.t.Errorf("%v: %v\n%s", cmd, err, out)
	}
}

func (n *loadedNode) coldZips() {
	n.command("policy", "apply", tempFile(n.t, "contact: ops\nrules:\n- {licenses: [MIT], unknown: allow}\n"))
	n.getAll(largeZips, largeZipPath)
}

// pages retries, because a busy node may refuse a page.
func (n *loadedNode) pages() {
	n.getAll(2, "/example.com/sdk/@v/v1.%d.0.zip")

	paths := []string{"/diff/example.com/sdk?from=v1.0.0&to=v1.1.0", "/search?q=Input7"}
	for i := range sdkPackages {
		dir := fmt.Sprint("example.com/sdk@v1.1.0/p", i)
		paths = append(paths, "/pkg/"+dir, "/src/"+dir+"/api.go")
	}
	atOnce(len(paths), func(i int) {
		err := n.try(paths[i])
		for errors.Is(err, errBusy) && task.Sleep(n.bench.ctx, time.Second) {
			err = n.try(paths[i])
		}
		report(n.t, err)
	})
}

func (n *loadedNode) uploads() {
	token := n.command("token", "add", "release", "--publish", "*")
	atOnce(len(n.uploadFiles), func(i int) {
		f, err := os.Open(n.uploadFiles[i])
		if err != nil {
			n.t.Error(err)
			return
		}

		req, _ := http.NewRequest(http.MethodPut, n.url+"/upload", f) // the URL is valid
		req.SetBasicAuth("ci", token)
		report(n.t, consume(n.client.Do(req)))
	})
}
