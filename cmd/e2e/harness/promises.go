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
	Truth map[string]map[Digest]bool // guarded by Mu; all bodies that the upstream ever had, by path
	Said  map[string]Digest          // guarded by Mu; the first committed answer, by path
	Order []string                   // guarded by Mu; the keys of Said, oldest first
	Wrong []string                   // guarded by Mu; the violations
}

// Add records that the upstream has body at path.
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
	Committed bool // the answer is not marked as uncommitted
}

// Note checks a response, and records any violation in l.Wrong. The body of a 200 response must be
// one that the upstream once served. A committed response must equal the first committed one for
// its path. A path that exists upstream must never return 404.
func (l *Ledger) Note(path, from string, a Said) {
	l.Mu.Lock()
	defer l.Mu.Unlock()

	sum := sha256.Sum256(a.Body)
	first, before := l.Said[path]
	version, isInfo := strings.CutSuffix(path[strings.LastIndex(path, "/")+1:], ".info")

	switch {
	// Accept the minimal .info that a node synthesizes while the upstream is down.
	case isInfo && a.Code == http.StatusOK && string(a.Body) == `{"Version":"`+version+`"}`:
	case a.Code == http.StatusOK && !l.Truth[path][sum]:
		l.Wrong = append(l.Wrong, fmt.Sprintf("%s from %s: %d bytes that the upstream never had", path, from, len(a.Body)))
	case a.Code == http.StatusOK && a.Committed && before && sum != first:
		l.Wrong = append(l.Wrong, fmt.Sprintf("%s from %s: %x, and before it was %x", path, from, sum, first))
	case a.Code == http.StatusOK && a.Committed && !before:
		l.Said[path] = sum
		l.Order = append(l.Order, path)
	case a.Code == http.StatusNotFound && l.Truth[path] != nil:
		l.Wrong = append(l.Wrong, fmt.Sprintf("%s from %s: 404 for what the upstream has", path, from))
	case a.Code != http.StatusOK && a.Code < 500:
		l.Wrong = append(l.Wrong, fmt.Sprintf("%s from %s: %d %.300s", path, from, a.Code, a.Body))
	}
}
