//go:build slow

package week

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// faults stands in front of the sources, and makes their responses fail or wait.
type faults struct {
	mu       sync.Mutex // guards all fields
	all      []fault
	hasQuota bool
	left     int // the rest of the quota
}

type fault struct {
	source string // upstream, sumdb, git or lfs
	effect string // an HTTP status, a delay such as 35s, or "down"
	part   string // only requests whose URL contains this are affected
}

// add adds a fault for each part of a URL, or for all requests if there is none.
func (f *faults) add(source, effect string, parts []string) {
	if len(parts) == 0 {
		parts = []string{""}
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	for _, part := range parts {
		f.all = append(f.all, fault{source, effect, part})
	}
}

func (f *faults) setQuota(requests int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.hasQuota, f.left = true, requests
}

// repair ends all faults, and the quota.
func (f *faults) repair() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.all, f.hasQuota = nil, false
}

func (f *faults) isQuotaUsedUp() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.hasQuota && f.left == 0
}

// takeQuota reports whether the quota allows a request. Tiles are free, because their number varies.
func (f *faults) takeQuota(path string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case !f.hasQuota || strings.HasPrefix(path, databasePath+"/tile/"):
		return true
	case f.left == 0:
		return false
	}
	f.left--
	return true
}

func (f *faults) beforeProxy(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch {
		case !f.takeQuota(r.URL.Path):
			w.Header().Set("Retry-After", "5")
			http.Error(w, "the quota is used up", http.StatusTooManyRequests)
		case strings.HasPrefix(r.URL.Path, databasePath):
			f.serve("sumdb", next, w, r)
		default:
			f.serve("upstream", next, w, r)
		}
	}
}

func (f *faults) beforeGit(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "/info/lfs/") {
			f.serve("lfs", next, w, r)
		} else {
			f.serve("git", next, w, r)
		}
	}
}

// effect returns the effect of the first fault that matches a request, or "".
func (f *faults) effect(source string, r *http.Request) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	matches := func(x fault) bool { return x.source == source && strings.Contains(r.Host+r.URL.Path, x.part) }
	if i := slices.IndexFunc(f.all, matches); i >= 0 {
		return f.all[i].effect
	}
	return ""
}

func (f *faults) serve(source string, next http.Handler, w http.ResponseWriter, r *http.Request) {
	effect := f.effect(source, r)
	if effect == "down" {
		panic(http.ErrAbortHandler)
	}
	if status, err := strconv.Atoi(effect); err == nil {
		http.Error(w, http.StatusText(status), status)
		return
	}

	if delay, err := time.ParseDuration(effect); err == nil {
		select {
		case <-time.After(delay):
		case <-r.Context().Done():
			return
		}
	}
	next.ServeHTTP(w, r)
}
