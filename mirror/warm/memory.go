package warm

import (
	"bytes"
	"fmt"
	"io"
	"sync/atomic"

	"modmirror/mirror/artifact"
)

// Memory limits for POST /warm, per request and per node, and the estimated costs that count
// against them. All values are in bytes.
const (
	callMemory = 64 << 20
	// nodeMemory is larger than callMemory, so that one large request leaves room for others.
	nodeMemory = 80 << 20

	lineCost        = 300 // overhead for each input line, not counting its text
	versionCost     = 250
	requirementCost = 100
)

var (
	errTooLarge = fmt.Errorf("the input needs more than %d MiB of the mirror's memory; split it, or use modmirror warm: %w",
		callMemory>>20, artifact.ErrBadRequest)
	errBusy = fmt.Errorf("other calls of %s use the memory for it; try again: %w", Path, artifact.ErrUnavailable)
)

// account tracks the estimated memory use of one request. A nil account has no limit.
type account struct {
	used atomic.Int64
	node *atomic.Int64 // shared counter of the bytes used by all requests on this node
}

// take charges n bytes to the account. If that exceeds a limit, it returns an error, and the caller
// must abort the request.
func (a *account) take(n int) error {
	if a == nil {
		return nil
	}

	own := a.used.Add(int64(n))
	all := a.node.Add(int64(n))
	switch {
	case own > callMemory:
		return errTooLarge
	case all > nodeMemory:
		return errBusy
	}
	return nil
}

func (a *account) release() { a.node.Add(-a.used.Swap(0)) }

// meteredBody charges a request body to an account as the bytes arrive. A client therefore cannot
// reserve memory just by declaring a large Content-Length.
type meteredBody struct {
	body  io.Reader
	to    *account
	lines int
}

func (b *meteredBody) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)

	count := func(s string) int { return bytes.Count(p[:n], []byte(s)) }
	b.lines += count("\n") + count("\r") - count("\r\n")
	if b.lines > maxLines {
		return n, fmt.Errorf("the body has more than %d lines; split it: %w", maxLines, artifact.ErrBadRequest)
	}

	if over := b.to.take(2 * n); over != nil {
		return n, over
	}
	return n, err
}
