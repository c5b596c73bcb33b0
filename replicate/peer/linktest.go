package peer

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"sync/atomic"

	"modmirror/mirror/base/egress"
)

// linkTestSize fills a packet even in a network with jumbo frames.
const linkTestSize = 9000

// Test returns an error unless packets of full size pass to a node and back. It opens a new
// connection, so that it does not wait behind other transfers. A refusal shows that the link works.
// connected reports whether the TCP connection was opened, which needs only small packets.
func (l *Link) Test(ctx context.Context, node, addr string) (connected bool, err error) {
	var opened atomic.Bool
	ctx = context.WithValue(ctx, connectedKey, &opened)

	q := Request{Node: node, Addr: addr, Path: "/v1/hello", Bulk: true, poll: true}
	_, err = l.Call(egress.WithNewConnection(ctx), q, make([]byte, linkTestSize), linkTestSize)
	if ClassOf(err) != "" {
		return true, nil
	}
	return opened.Load(), err
}

// serveHello echoes the body, for [Link.Test]. This node's identity is in the header of every
// response.
func (l *Link) serveHello(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(io.LimitReader(r.Body, linkTestSize))
	if err != nil || len(body) == 0 {
		return
	}

	// With the header in its buffer, package http would split the body into small writes.
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	_ = http.NewResponseController(w).Flush()
	_, _ = w.Write(body)
}
