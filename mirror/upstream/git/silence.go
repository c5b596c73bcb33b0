package git

import (
	"bytes"
	"io"
	"sync/atomic"
	"time"
)

// silenceLimit tells [repo.watch] whether the server of a fetch is still sending.
//
// While a server builds a pack, the clone does not grow, and the server sends only a keep-alive of
// five bytes every few seconds (uploadpack.keepAlive in git-config(1)). That is below the lowest
// speed limit that git can enforce, so the mirror looks at the packets itself.
type silenceLimit struct {
	timeout time.Duration
	heard   atomic.Bool // the server has sent data since the last check
	lifted  atomic.Bool // silence is no longer a fault, for example because git indexes the pack
}

// With GIT_TRACE_PACKET, git writes a line to standard error for each packet but those of the pack:
//
//	packet:     sideband< \1          a keep-alive
//	packet:     sideband< PACK ...
//	packet:     sideband< 0000
const (
	tracePrefix    = "packet: "
	tracePackBegin = "sideband< PACK ...\n"
	tracePackEnd   = "sideband< 0000\n"
)

// packetTrace is the standard error of git fetch. It reports the traced packets to a silenceLimit,
// and passes all other lines on.
type packetTrace struct {
	limit    *silenceLimit
	liftAt   string // the packet that lifts the limit
	messages io.Writer
	line     []byte // the beginning of the current line
	sawAny   bool   // whether there has been a packet
}

func (t *packetTrace) Write(p []byte) (int, error) {
	for part := range bytes.Lines(p) {
		t.line = append(t.line, part[:min(len(part), maxError-len(t.line))]...)
		if bytes.HasSuffix(part, []byte("\n")) {
			t.endLine()
		}
	}
	return len(p), nil
}

func (t *packetTrace) notePacket() {
	t.sawAny = true
	t.limit.heard.Store(true)
}

func (t *packetTrace) endLine() {
	if packet, ok := bytes.CutPrefix(t.line, []byte(tracePrefix)); ok {
		t.notePacket()
		if bytes.HasSuffix(packet, []byte(t.liftAt)) {
			t.limit.lifted.Store(true)
		}
	} else {
		_, _ = t.messages.Write(t.line) // a buffer in memory
	}
	t.line = t.line[:0]
}
