//go:build real

package real

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

// TestRealSpoiled downloads this project's modules ten times, each time through an empty mirror. A
// tenth of the answers of the real upstream and of the real checksum database are spoiled.
func TestRealSpoiled(t *testing.T) {
	bin, list := os.Getenv("MODMIRROR_REAL_BINARY"), os.Getenv("MODMIRROR_REAL_UPSTREAM")
	if bin == "" || list == "" {
		t.Fatal("MODMIRROR_REAL_BINARY or MODMIRROR_REAL_UPSTREAM is not set: run this test by `make real`")
	}
	first := strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == '|' })[0]

	ca := harness.NewAuthority(t, t.TempDir())
	certificate := ca.Server("server", "sum.golang.org")
	spoiler := func(url string) *harness.Spoiler {
		s := harness.NewSpoiler(t, harness.SpoilerConfig{Next: &onceProxy{url: url}, Certificate: certificate, Seed: 1})
		s.Spoil(0.1, append(slices.Clone(harness.QuickFaults), harness.LateTile)...)
		return s
	}
	upstream, database := spoiler(strings.TrimSuffix(first, "/")), spoiler("https://sum.golang.org")

	// As by default, the mirror asks the upstream for the database first, and then the database.
	env := append(ca.Env(), "HTTPS_PROXY="+database.Tunnel("sum.golang.org"))
	for round := range 10 {
		t.Run(fmt.Sprint(round+1), func(t *testing.T) {
			dir := t.TempDir()
			p, err := harness.StartProcess(bin, dir, filepath.Join(dir, "mirror.log"), env, []string{"--upstream", upstream.URL})
			if err != nil {
				t.Fatal(err)
			}
			defer p.Kill()

			if err := downloadOwnModules(t, p.URL); err != nil {
				t.Fatalf("%v\nlog of the mirror:\n%s", err, harness.Tail(p.Output(), 6000))
			}
		})
	}

	requests, spoiled := upstream.Counts()
	lookups, spoiledLookups := database.Counts()
	t.Logf("spoiled: %d of %d answers of the upstream, %d of %d of the database", spoiled, requests, spoiledLookups, lookups)
	if spoiled == 0 {
		t.Error("no answer was spoiled, so the test proves nothing")
	}
}

// downloadOwnModules runs go mod download for this project's go.mod, with an empty cache. Without
// go.sum, the go command also looks up each version.
func downloadOwnModules(t *testing.T, mirror string) error {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "go.mod"), []byte(harness.ReadFile(t, harness.Path("go.mod"))), 0o600); err != nil {
		return err
	}

	cmd := exec.CommandContext(t.Context(), "go", "mod", "download")
	cmd.Dir = dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, harness.NoInternet, harness.NoTelemetry,
		"GOPROXY=" + mirror, "GOSUMDB=sum.golang.org", "GOENV=off", "GOFLAGS=-modcacherw", "GOTOOLCHAIN=local"}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go mod download: %w\n%s", err, out)
	}
	return nil
}

// onceProxy passes requests on to a real server, and asks it only once for each file that it has.
type onceProxy struct {
	url   string
	files sync.Map // of *realFile, by path
}

type realFile struct {
	mu     sync.Mutex // guards the fields below; held during the download
	status int
	body   []byte
}

func (p *onceProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	entry, _ := p.files.LoadOrStore(r.URL.Path, new(realFile))
	status, body, err := entry.(*realFile).get(p.url + r.URL.EscapedPath())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}

	w.Header().Set("Content-Length", fmt.Sprint(len(body)))
	w.WriteHeader(status)
	_, _ = w.Write(body) // the mirror may have left
}

// get has no context, so that a download outlasts a client whose connection was reset.
func (f *realFile) get(url string) (status int, body []byte, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.status == http.StatusOK {
		return f.status, f.body, nil
	}

	resp, err := (&http.Client{Timeout: 5 * time.Minute}).Get(url)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(resp.Body); err != nil {
		return 0, nil, err
	}

	f.status, f.body = resp.StatusCode, body
	return f.status, f.body, nil
}
