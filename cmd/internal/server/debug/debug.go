// Package debug creates the diagnostic archive for "modmirror debug". A node serves routes such as
//
//	GET /v1/debug/status.json
//	GET /v1/debug/cpu.pprof?seconds=10
//
// on its internal port. The command requests each file separately, so that one that fails or hangs
// does not affect the others.
//
// The archive is meant to be shared, so the node redacts credentials and private module names
// before sending a file. Profiles contain only function names and counters, not memory contents.
package debug

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"runtime"
	"runtime/pprof"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/task"
	"modmirror/replicate/cluster"
)

// Names of the files in the debug archive.
const (
	goroutinesFile = "goroutines.txt"
	leaksFile      = "goroutineleak.pprof"
	heapFile       = "heap.pprof"
	cpuFile        = "cpu.pprof"
	mutexFile      = "mutex.pprof"
	statusFile     = "status.json"
	clusterFile    = "cluster.json"
	metricsFile    = "metrics.txt"
	settingsFile   = "settings.json"
)

// Values for the debug argument of [pprof.Profile.WriteTo].
const (
	formatProtobuf      = 0
	formatGroupedStacks = 1
	formatAllStacks     = 2
)

// maxListedGoroutines is the largest number of goroutines that a dump lists one by one.
const maxListedGoroutines = 3000

// MaxSeconds is the maximum duration of a CPU profile.
const MaxSeconds = 300

// Node serves the files of a debug archive.
type Node struct {
	Status   func(context.Context) api.Status
	Cluster  *cluster.Observer
	Metrics  prometheus.Gatherer
	Settings *atomic.Pointer[config.Node] // the current settings, replaced on reload
	Private  *private.List

	// Starting is true during startup, when Status, Cluster and Metrics are not available yet.
	Starting bool
}

// Answer handles /v1/debug/{part}, and returns the contents of that file of the archive.
func (n Node) Answer(r api.Request, q api.DebugQuery) ([]byte, error) {
	hide := concealer{n.Private}
	part := q.Part
	needsOpenNode := part == statusFile || part == clusterFile || part == metricsFile
	if n.Starting && needsOpenNode {
		return nil, fmt.Errorf("the node is still starting: %w", artifact.ErrUnavailable)
	}

	switch part {
	case goroutinesFile:
		return stacks(), nil
	case heapFile, mutexFile, leaksFile:
		var b bytes.Buffer
		err := pprof.Lookup(strings.TrimSuffix(part, ".pprof")).WriteTo(&b, formatProtobuf)
		return b.Bytes(), err
	case cpuFile:
		seconds, err := strconv.Atoi(q.Seconds)
		if err != nil || seconds < 1 || seconds > MaxSeconds {
			return nil, artifact.BadRequest("seconds: want 1 to %d", MaxSeconds)
		}
		return profileCPU(r.Context(), time.Duration(seconds)*time.Second)
	case statusFile:
		return hide.json(n.Status(r.Context()))
	case clusterFile:
		return hide.json(n.Cluster.View(r.Context()))
	case settingsFile:
		return hide.json(settingsOf(*n.Settings.Load()))
	case metricsFile:
		return []byte(hide.text(metricsText(r.Context(), n.Metrics))), nil
	default:
		return nil, artifact.BadRequest("this release has no part %.40q", part)
	}
}

// arguments matches the argument list of a call in a stack trace. The raw values could leak part of
// a secret key.
var arguments = regexp.MustCompile(`(?m)\([^()\n]+\)$`)

// stacks returns a dump of all goroutines, including how long each has been waiting. If there are
// too many, it lists each distinct stack once, with a count.
func stacks() []byte {
	var b bytes.Buffer
	form := formatAllStacks
	if runtime.NumGoroutine() > maxListedGoroutines {
		form = formatGroupedStacks
	}
	_ = pprof.Lookup("goroutine").WriteTo(&b, form) // writing to a buffer cannot fail
	return arguments.ReplaceAll(b.Bytes(), []byte("(...)"))
}

// profileCPU records a CPU profile. During that time it also enables the lock contention sampling
// that mutex.pprof needs.
func profileCPU(ctx context.Context, d time.Duration) ([]byte, error) {
	var b bytes.Buffer
	if err := pprof.StartCPUProfile(&b); err != nil {
		return nil, fmt.Errorf("another modmirror debug is running; try again when it has finished: %w",
			artifact.ErrUnavailable)
	}

	before := runtime.SetMutexProfileFraction(10)
	task.Sleep(ctx, d)
	runtime.SetMutexProfileFraction(before)
	pprof.StopCPUProfile()
	return b.Bytes(), ctx.Err()
}

// metricsText returns the text of /metrics. Collectors that fail are skipped.
func metricsText(ctx context.Context, g prometheus.Gatherer) string {
	var w bodyRecorder
	r := (&http.Request{Method: http.MethodGet, URL: &url.URL{}}).WithContext(ctx)
	promhttp.HandlerFor(g, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError}).ServeHTTP(&w, r)
	return w.String()
}

// bodyRecorder is an [http.ResponseWriter] that keeps only the body.
type bodyRecorder struct{ bytes.Buffer }

func (*bodyRecorder) Header() http.Header { return http.Header{} }
func (*bodyRecorder) WriteHeader(int)     {}
