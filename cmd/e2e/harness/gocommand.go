package harness

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// Proxies returns a GOPROXY value that falls back from each node to the next.
func Proxies(nodes ...*Node) string {
	var urls []string
	for _, n := range nodes {
		urls = append(urls, n.URL)
	}
	return strings.Join(urls, "|")
}

// App is the go.mod of a program that depends on modules in testdata/modules.
const App = "module app\n\ngo 1.21\n\nrequire example.com/hello v1.0.0\n"

// Download runs "go mod download" with the given GOPROXY value and go.mod contents, starting from
// empty caches. It returns the resulting go.sum.
func (s *Cluster) Download(proxy, gomod string) (string, error) {
	s.T.Helper()
	dir, err := os.MkdirTemp(s.Dir, "client-")
	if err != nil {
		s.T.Fatal(err)
	}

	if err := s.DownloadIn(dir, proxy, gomod, ""); err != nil {
		return "", err
	}
	sum, err := os.ReadFile(filepath.Join(dir, "go.sum"))
	return string(sum), err
}

// DownloadIn is like [Cluster.Download], but runs in dir. If sums is not empty, it is written to
// go.sum first.
func (s *Cluster) DownloadIn(dir, proxy, gomod, sums string) error {
	return s.DownloadAt(nil, dir, proxy, gomod, sums)
}

// DownloadAt is like [Cluster.DownloadIn], but runs on the given machine, or locally if that is
// nil.
func (s *Cluster) DownloadAt(at machine, dir, proxy, gomod, sums string) error {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "go.mod"), []byte(gomod), 0o600); err != nil {
		return err
	}
	if sums != "" {
		if err := os.WriteFile(filepath.Join(dir, "go.sum"), []byte(sums), 0o600); err != nil {
			return err
		}
	}

	ctx, cancel := context.WithTimeout(s.T.Context(), 2*time.Minute)
	defer cancel()

	cmd := commandAt(ctx, at, "go", "mod", "download", "all")
	cmd.Dir = dir
	cmd.Env = append(s.Env(),
		"GOPATH="+filepath.Join(dir, "gopath"),
		"GOFLAGS=-modcacherw -mod=mod",
		"GOENV=off",
		"GOTOOLCHAIN=local",
		"GOCACHE="+filepath.Join(dir, "cache"),
		"GOSUMDB="+s.DB.Key(),
		"GOPROXY="+proxy,
	)
	cmd.Env = append(cmd.Env, s.Client...)

	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go mod download: %v\n%s", err, out)
	}
	return nil
}
