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
	maxRequestMemory = 64 << 20
	// maxNodeMemory is larger than maxRequestMemory, so that one large request leaves room for
	// others.
	maxNodeMemory = 80 << 20

	lineCost        = 300 // overhead for each input line, not counting its text
	versionCost     = 250
	requirementCost = 100
)

var (
	errTooLarge = fmt.Errorf("the input needs more than %d MiB of the mirror's memory; split it, or use modmirror warm: %w",
		maxRequestMemory>>20, artifact.ErrBadRequest)
	errBusy = fmt.Errorf("other calls to %s are using the available memory; try again: %w", Path, artifact.ErrUnavailable)
)

// memoryAccount tracks the estimated memory use of one request. A nil account has no limit.
type memoryAccount struct {
	used     atomic.Int64
	nodeUsed *atomic.Int64 // shared counter of the bytes used by all requests on this node
}

// charge adds n bytes to the account. If that exceeds a limit, it returns an error, and the caller
// must abort the request.
func (a *memoryAccount) charge(n int) error {
	if a == nil {
		return nil
	}

	requestTotal := a.used.Add(int64(n))
	nodeTotal := a.nodeUsed.Add(int64(n))
	switch {
	case requestTotal > maxRequestMemory:
		return errTooLarge
	case nodeTotal > maxNodeMemory:
		return errBusy
	}
	return nil
}

// release subtracts the request's memory from the node's total, and resets the account.
func (a *memoryAccount) release() { a.nodeUsed.Add(-a.used.Swap(0)) }

// meteredBody charges a request body to an account as the bytes arrive. A client therefore cannot
// reserve memory just by declaring a large Content-Length.
type meteredBody struct {
	body    io.Reader
	account *memoryAccount
	lines   int
}

func (b *meteredBody) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)

	count := func(s string) int { return bytes.Count(p[:n], []byte(s)) }
	b.lines += count("\n") + count("\r") - count("\r\n")
	if b.lines > maxLines {
		return n, fmt.Errorf("the body has more than %d lines; split it: %w", maxLines, artifact.ErrBadRequest)
	}

	if limitErr := b.account.charge(2 * n); limitErr != nil {
		return n, limitErr
	}
	return n, err
}
