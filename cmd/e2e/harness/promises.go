package harness

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"
	"sync"
)

// Digest is the SHA-256 hash of a body.
type Digest = [sha256.Size]byte

// Ledger records the upstream's content and the nodes' answers, to check that a committed answer
// never changes.
type Ledger struct {
	Mu    sync.Mutex
	Truth map[string]map[Digest]bool // guarded by Mu; all bodies that the upstream ever served, by path
	Said  map[string]Digest          // guarded by Mu; the first committed answer, by path
	Order []string                   // guarded by Mu; the keys of Said, oldest first
	Wrong []string                   // guarded by Mu; the violations
}

// Add records that the upstream serves body at path.
func (l *Ledger) Add(path string, body []byte) {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	if l.Truth[path] == nil {
		l.Truth[path] = make(map[Digest]bool)
	}
	l.Truth[path][sha256.Sum256(body)] = true
}

// Said is a response from a node.
type Said struct {
	Code      int
	Body      []byte
	Committed bool // false if the node marked the response as not yet committed to the Raft log
}

// Check checks a response, and records any violation in l.Wrong. The body of a 200 response must be
// one that the upstream once served. A committed response must equal the first committed one for
// its path. A path that exists upstream must never return 404.
func (l *Ledger) Check(path, from string, resp Said) {
	l.Mu.Lock()
	defer l.Mu.Unlock()

	switch {
	case resp.Code == http.StatusOK:
		l.checkBodyLocked(path, from, resp)
	case resp.Code == http.StatusNotFound && l.Truth[path] != nil:
		l.addViolationLocked("%s from %s: 404 for what the upstream has", path, from)
	case resp.Code < http.StatusInternalServerError:
		l.addViolationLocked("%s from %s: %d %.300s", path, from, resp.Code, resp.Body)
	}
}

// checkBodyLocked checks a response with status 200.
func (l *Ledger) checkBodyLocked(path, from string, resp Said) {
	// Accept the minimal .info that a node synthesizes while the upstream is down.
	version, isInfo := strings.CutSuffix(path[strings.LastIndex(path, "/")+1:], ".info")
	if isInfo && string(resp.Body) == `{"Version":"`+version+`"}` {
		return
	}

	digest := sha256.Sum256(resp.Body)
	if !l.Truth[path][digest] {
		l.addViolationLocked("%s from %s: %d bytes that the upstream never had", path, from, len(resp.Body))
		return
	}
	if !resp.Committed {
		return
	}

	first, seen := l.Said[path]
	if !seen {
		l.Said[path] = digest
		l.Order = append(l.Order, path)
	} else if digest != first {
		l.addViolationLocked("%s from %s: %x, and before it was %x", path, from, digest, first)
	}
}

func (l *Ledger) addViolationLocked(format string, args ...any) {
	l.Wrong = append(l.Wrong, fmt.Sprintf(format, args...))
}
