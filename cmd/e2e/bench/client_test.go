//go:build bench && linux

package bench

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/sumdb/sumdbtest"
)

// database is the name of the corpus's checksum database.
const database = harness.DatabaseName

var databaseKey = sumdbtest.NewRepeatable(database).Key()

// round is the result of one run of a client, with the server's CPU time.
type round struct {
	perSecond float64       // requests
	bytes     float64       // MB a second
	p99       float64       // ms
	cpu       float64       // processor time of the server for one request, µs
	took      time.Duration // only for the go command
}

var measured = regexp.MustCompile(`(?m)^measured requests=(\d+) us=(\d+) bytes=(\d+) errors=(\d+) p50us=(\d+) p99us=(\d+)$`)

// wrk requests the paths in file from s as fast as possible, for the duration d.
func (b *bench) wrk(s *server, file string, connections int, d time.Duration) (round, error) {
	if err := needTool("wrk"); err != nil {
		return round{}, err
	}

	before, err := harness.CPUOf(s.pids)
	if err != nil {
		return round{}, err
	}
	ctx, cancel := context.WithTimeout(b.ctx, d+30*time.Second)
	defer cancel()
	args := []string{"-t2", "-c" + strconv.Itoa(connections), "-d" + d.String(), "--timeout", "20s", "--latency", "-s", filepath.Join("testdata", "paths.lua")}
	if s.header != "" {
		args = append(args, "-H", s.header)
	}
	cmd := exec.CommandContext(ctx, "wrk", append(args, s.url, "--", file)...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return round{}, fmt.Errorf("wrk %s: %v\n%s", file, err, out)
	}
	after, err := harness.CPUOf(s.pids)
	if err != nil {
		return round{}, err
	}
	m := measured.FindSubmatch(out)
	if m == nil {
		return round{}, fmt.Errorf("wrk %s: %s", file, out)
	}
	var n [7]float64
	for i := range n[1:] {
		if n[i+1], err = strconv.ParseFloat(string(m[i+1]), 64); err != nil {
			return round{}, err
		}
	}
	requests, us := n[1], n[2]
	if n[4] > 0 || requests == 0 {
		return round{}, fmt.Errorf("wrk %s: errors\n%s", file, out)
	}
	return round{perSecond: requests / us * 1e6, bytes: n[3] / us, p99: n[6] / 1e3, cpu: float64((after - before).Microseconds()) / requests}, nil
}

// goDownload runs `go mod download all` on the project's go.mod without its go.sum, with empty caches and no setting but
// GOPROXY and env, and returns how long it took.
func (b *bench) goDownload(proxy string, env ...string) (time.Duration, error) {
	dir, err := os.MkdirTemp(b.work, "client-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(dir)
	if err := os.WriteFile(filepath.Join(dir, "go.mod"), []byte(b.project.goMod), 0o600); err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(b.ctx, 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "go", "mod", "download", "all")
	cmd.Dir = dir
	cmd.Env = append(emptyClient(dir, proxy), env...)
	start := time.Now()
	out, err := cmd.CombinedOutput()
	took := time.Since(start)
	if err != nil {
		return 0, fmt.Errorf("go mod download all from %s: %v\n%s", proxy, err, lastLines(string(out), 8))
	}
	return took, nil
}

// emptyClient returns the environment of a go command that has its caches in dir, and no setting but GOPROXY.
func emptyClient(dir, proxy string) []string {
	return append(os.Environ(), "GOPROXY="+proxy, "GOPATH="+filepath.Join(dir, "gopath"), "GOMODCACHE="+filepath.Join(dir, "modcache"),
		"GOENV=off", "GOFLAGS=-modcacherw", "GOSUMDB="+databaseKey, "GONOSUMDB=", "GONOPROXY=", "GOPRIVATE=", "GOTOOLCHAIN=local")
}

func lastLines(s string, n int) string {
	lines := strings.Split(strings.TrimSpace(s), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}
