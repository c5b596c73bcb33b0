package warm

import (
	"bytes"
	"fmt"
	"io"
	"sync/atomic"

	"modmirror/mirror/artifact"
)

// Memory of the HTTP calls, in bytes, as estimated with the costs below.
const (
	callMemory = 64 << 20
	nodeMemory = 80 << 20 // above callMemory, so a large call leaves room for normal calls

	lineCost        = 300 // per line, in addition to its text
	versionCost     = 250
	requirementCost = 100
)

var (
	errTooLarge = fmt.Errorf("the input needs more than %d MiB of the mirror's memory; split it, or use modmirror warm: %w",
		callMemory>>20, artifact.ErrBadRequest)
	errBusy = fmt.Errorf("other calls of %s use the memory for it; try again: %w", Path, artifact.ErrUnavailable)
)

// account counts the memory of one call. A nil account has no limit.
type account struct {
	used atomic.Int64
	node *atomic.Int64 // used by all calls
}

// take counts n more bytes, and returns an error if they exceed a limit. The call must end then.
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

// meteredBody counts the memory of a body as it arrives, so an announced length reserves nothing.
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
