package mirrortest

import (
	"bytes"
	"compress/gzip"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// faults holds the current misbehavior of an Upstream. Upstream.mu guards all fields.
type faults struct {
	down      bool
	statuses  []status
	redirects []redirect
	artifacts map[target]fault
	// release is closed by Release to unblock stalled responses. It is nil until a fault is set.
	release chan struct{}
}

type status struct {
	prefix string
	code   int
	body   string
	header [][2]string
}

type redirect struct{ prefix, base string }

type target struct {
	version module.Version
	kind    artifact.Kind
}

// fault is the misbehavior for one artifact. The zero value means none.
type fault struct {
	tamper      func([]byte) []byte
	stall       bool
	stallAt     int           // body bytes sent before the stall; if negative, stall before the header
	chunkSize   int           // for Drip: bytes per piece
	chunkPause  time.Duration // for Drip: the pause between pieces
	truncate    bool
	truncateAt  int // for Truncate: bytes sent before the connection is closed
	lengthDelta int // for WrongLength: the declared length minus the true one
	unsized     bool
	endless     bool
	gzip        bool
	html        bool
}

// Down sets whether the upstream closes every connection without responding.
func (u *Upstream) Down(down bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.faults.down = down
}

// Status makes the upstream respond with the given status code and plain-text body to every request
// whose path begins with prefix. header holds optional name, value pairs. Code 0 removes the fault.
// A later call for the same prefix replaces the earlier one. The longest matching prefix wins.
func (u *Upstream) Status(prefix string, code int, body string, header ...string) {
	u.mu.Lock()
	defer u.mu.Unlock()

	u.faults.statuses = slices.DeleteFunc(u.faults.statuses, func(s status) bool { return s.prefix == prefix })
	if code != 0 {
		s := status{prefix: prefix, code: code, body: body}
		for i := 0; i+1 < len(header); i += 2 {
			s.header = append(s.header, [2]string{header[i], header[i+1]})
		}
		u.faults.statuses = append(u.faults.statuses, s)
	}

	slices.SortStableFunc(u.faults.statuses, func(a, b status) int { return len(b.prefix) - len(a.prefix) })
}

// Redirect sends every request whose path begins with prefix to base followed by the same path. An
// empty base removes the redirect.
func (u *Upstream) Redirect(prefix, base string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.faults.redirects = slices.DeleteFunc(u.faults.redirects, func(r redirect) bool { return r.prefix == prefix })
	if base != "" {
		u.faults.redirects = append(u.faults.redirects, redirect{prefix, strings.TrimSuffix(base, "/")})
	}
}

// Tamper passes the bytes of an artifact through f before they are served. f may modify its
// argument.
func (u *Upstream) Tamper(m module.Version, k artifact.Kind, f func([]byte) []byte) {
	u.setFault(m, k, func(x *fault) { x.tamper = f })
}

// Stall pauses the response after the given number of body bytes, until [Upstream.Release] is
// called or the client disconnects. If after is negative, not even the header is sent.
func (u *Upstream) Stall(m module.Version, k artifact.Kind, after int) {
	u.setFault(m, k, func(x *fault) { x.stall, x.stallAt = true, after })
}

// Release clears the faults set by [Upstream.Stall], [Upstream.Drip] and [Upstream.Endless].
func (u *Upstream) Release() {
	u.mu.Lock()
	defer u.mu.Unlock()

	if u.faults.release != nil {
		close(u.faults.release)
		u.faults.release = nil
	}
	for t, f := range u.faults.artifacts {
		f.stall = false
		f.chunkSize = 0
		f.endless = false
		u.faults.artifacts[t] = f
	}
}

// Drip sends the artifact in pieces of the given size, with a pause between them.
func (u *Upstream) Drip(m module.Version, k artifact.Kind, bytes int, pause time.Duration) {
	u.setFault(m, k, func(x *fault) { x.chunkSize, x.chunkPause = bytes, pause })
}

// Truncate declares the full Content-Length, but closes the connection after the given number of
// bytes.
func (u *Upstream) Truncate(m module.Version, k artifact.Kind, after int) {
	u.setFault(m, k, func(x *fault) { x.truncate, x.truncateAt = true, after })
}

// WrongLength declares a Content-Length that is off by delta. If it is too small, the client reads
// a truncated body that looks complete. If it is too large, the client gets an unexpected EOF.
func (u *Upstream) WrongLength(m module.Version, k artifact.Kind, delta int) {
	u.setFault(m, k, func(x *fault) { x.lengthDelta = delta })
}

// Unsized sends the artifact without declaring its length.
func (u *Upstream) Unsized(m module.Version, k artifact.Kind) {
	u.setFault(m, k, func(x *fault) { x.unsized = true })
}

// Endless sends an infinite stream of zeros after the artifact, and omits Content-Length.
func (u *Upstream) Endless(m module.Version, k artifact.Kind) {
	u.setFault(m, k, func(x *fault) { x.endless, x.unsized = true, true })
}

// Gzip sends the artifact with "Content-Encoding: gzip", even if the client did not ask for it.
func (u *Upstream) Gzip(m module.Version, k artifact.Kind) {
	u.setFault(m, k, func(x *fault) { x.gzip = true })
}

// HTML sends a page of HTML with status 200 in place of the artifact, as captive portals and login
// pages do.
func (u *Upstream) HTML(m module.Version, k artifact.Kind) {
	u.setFault(m, k, func(x *fault) { x.html = true })
}

// Heal clears all faults and unblocks any stalled responses.
func (u *Upstream) Heal() {
	u.Release()
	u.mu.Lock()
	defer u.mu.Unlock()
	u.faults = faults{}
}

func (u *Upstream) setFault(m module.Version, k artifact.Kind, set func(*fault)) {
	u.mu.Lock()
	defer u.mu.Unlock()

	if u.faults.artifacts == nil {
		u.faults.artifacts = make(map[target]fault)
	}
	if u.faults.release == nil {
		u.faults.release = make(chan struct{})
	}

	key := target{version: m, kind: k}
	f := u.faults.artifacts[key]
	set(&f)
	u.faults.artifacts[key] = f
}

// MalwareText is the body of the 403 with which the public Go module proxy refuses known malware.
const MalwareText = `SECURITY ERROR
The module proxy considers this module to be malicious
and will not serve it. It may be dangerous to execute
the code contained within this module.
`

// serve returns a handler that sends the artifact b with the fault f. Closing the release channel
// unblocks a stalled handler.
func (f fault) serve(k artifact.Kind, b []byte, release <-chan struct{}) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		b := bytes.Clone(b)
		if f.tamper != nil {
			b = f.tamper(b)
		}

		contentType := map[artifact.Kind]string{
			artifact.Info: "application/json",
			artifact.Mod:  "text/plain; charset=utf-8",
			artifact.Zip:  "application/zip",
		}[k]
		if f.html {
			contentType = "text/html; charset=utf-8"
			b = []byte("<!DOCTYPE html>\n<title>Please log in</title>\n")
		}
		if f.gzip {
			w.Header().Set("Content-Encoding", "gzip")
			b = compress(b)
		}

		w.Header().Set("Content-Type", contentType)
		if !f.unsized {
			w.Header().Set("Content-Length", strconv.Itoa(len(b)+f.lengthDelta))
		}
		f.send(w, r, b, release)
	}
}

// send writes the response body, and delays or truncates it as the fault specifies.
func (f fault) send(w http.ResponseWriter, r *http.Request, b []byte, release <-chan struct{}) {
	flush := func() {
		if fl, ok := w.(http.Flusher); ok {
			fl.Flush()
		}
	}

	if f.unsized {
		// Send the header now. Otherwise net/http would add a Content-Length for a short body.
		flush()
	}

	switch {
	case f.stall && f.stallAt < 0:
		wait(r, release, noTimeout)
		w.Write(b)
	case f.stall:
		n := min(f.stallAt, len(b))
		w.Write(b[:n])
		flush()
		wait(r, release, noTimeout)
		w.Write(b[n:])
	case f.truncate:
		w.Write(b[:min(f.truncateAt, len(b))])
		flush()
		panic(http.ErrAbortHandler)
	case f.chunkSize > 0:
		for len(b) > 0 {
			n := min(f.chunkSize, len(b))
			if _, err := w.Write(b[:n]); err != nil {
				return
			}
			flush()
			b = b[n:]
			wait(r, release, f.chunkPause)
		}
	case f.endless:
		w.Write(b)
		zeros := make([]byte, 64<<10)
		for !released(release) {
			if _, err := w.Write(zeros); err != nil {
				return
			}
		}
	case f.lengthDelta < 0:
		w.Write(b[:max(0, len(b)+f.lengthDelta)])
	default:
		w.Write(b)
	}

	if f.lengthDelta > 0 {
		flush()
		panic(http.ErrAbortHandler)
	}
}

const noTimeout = 0

// wait blocks until release is closed, the client disconnects, or d has elapsed. d may be
// noTimeout.
func wait(r *http.Request, release <-chan struct{}, d time.Duration) {
	var timer <-chan time.Time
	if d > 0 {
		t := time.NewTimer(d)
		defer t.Stop()
		timer = t.C
	}

	select {
	case <-release:
	case <-r.Context().Done():
	case <-timer:
	}
}

func released(release <-chan struct{}) bool {
	select {
	case <-release:
		return true
	default:
		return false
	}
}

func compress(b []byte) []byte {
	var buf bytes.Buffer
	z := gzip.NewWriter(&buf)
	z.Write(b)
	z.Close()
	return buf.Bytes()
}
