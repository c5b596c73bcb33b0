package faultproxy

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"time"
)

const (
	retransmitDelay   = 200 * time.Millisecond // delay of a retransmission
	maxChunkBytes     = 16 << 10               // maximum number of bytes forwarded as one unit
	maxChunksInFlight = 256                    // 4 MiB, the largest send buffer that Linux uses by default
)

// pipe is a proxied TCP connection between two nodes of the simulated network.
type pipe struct {
	network                *Net
	ctx                    context.Context // cancelled when the connection ends
	cancel                 context.CancelFunc
	client, server         string // names of the nodes at the two ends
	clientConn, serverConn *net.TCPConn
}

// proxy connects c to the named node, which listens at target, and forwards data in both directions
// until the connection is closed.
func (n *Net) proxy(c *net.TCPConn, name, target string) {
	p := &pipe{network: n, client: n.clientName(c), server: name, clientConn: c}
	p.ctx, p.cancel = context.WithCancel(n.ctx)
	defer p.cancel()
	defer c.Close()

	// Wait until neither direction is stalled, as a real TCP handshake would have to.
	if p.waitWhileStalled(p.client, p.server) != nil || p.waitWhileStalled(p.server, p.client) != nil {
		reset(c)
		return
	}
	out, err := (&net.Dialer{}).DialContext(p.ctx, "tcp", target)
	if err != nil {
		reset(c)
		return
	}
	p.serverConn = out.(*net.TCPConn)
	defer out.Close()

	var copiers sync.WaitGroup
	copiers.Go(func() { p.forward(p.serverConn, p.clientConn, p.client, p.server) })
	copiers.Go(func() { p.forward(p.clientConn, p.serverConn, p.server, p.client) })
	n.goroutines.Go(p.watch)
	copiers.Wait()
}

// reset closes c with a TCP reset.
func reset(c *net.TCPConn) {
	_ = c.SetLinger(0) // fails only if c is closed
	_ = c.Close()
}

// watch resets the connection if [Link.Cut] is set in either direction. It closes both sockets when
// the connection ends.
func (p *pipe) watch() {
	for {
		toServer, changed := p.network.link(p.client, p.server)
		toClient, _ := p.network.link(p.server, p.client)
		if toServer.Cut || toClient.Cut {
			reset(p.clientConn)
			reset(p.serverConn)
			p.cancel()
		}

		select {
		case <-changed:
		case <-p.ctx.Done():
			_ = p.clientConn.Close() // unblocks the goroutines that copy the data
			_ = p.serverConn.Close()
			return
		}
	}
}

// waitWhileStalled waits while the link is stalled. It fails if the link is cut or the connection
// ends.
func (p *pipe) waitWhileStalled(from, to string) error {
	for {
		l, changed := p.network.link(from, to)
		if l.Cut {
			return fmt.Errorf("from %s to %s: cut", from, to)
		}
		if !l.Stall {
			return nil
		}

		select {
		case <-changed:
		case <-p.ctx.Done():
			return p.ctx.Err()
		}
	}
}

// delayedChunk is a chunk in flight, with its arrival time.
type delayedChunk struct {
	data []byte
	due  time.Time
}

// forward copies src to dst, applying the link's faults.
func (p *pipe) forward(dst, src *net.TCPConn, from, to string) {
	queue := make(chan delayedChunk, maxChunksInFlight)
	p.network.goroutines.Go(func() { p.readChunks(src, queue, from, to) })

	for c := range queue {
		if p.waitForDelivery(from, to, c) != nil {
			p.cancel()
			return
		}
		if _, err := dst.Write(c.data); err != nil {
			p.cancel()
			return
		}
	}

	// Forward the end of the stream. Like data, it is held back while the link is stalled.
	if p.waitWhileStalled(from, to) != nil || dst.CloseWrite() != nil {
		p.cancel()
	}
}

// readChunks reads from src, and queues each chunk with the time at which it should arrive. It
// closes the queue when src returns EOF or an error, or p.ctx is cancelled.
func (p *pipe) readChunks(src *net.TCPConn, queue chan<- delayedChunk, from, to string) {
	defer close(queue)
	for {
		buf := make([]byte, maxChunkBytes)
		n, err := src.Read(buf)
		if n > 0 {
			select {
			case queue <- delayedChunk{data: buf[:n], due: p.arrivalTime(from, to)}:
			case <-p.ctx.Done():
				return
			}
		}
		if err != nil { // any read error reaches the receiver as a plain EOF
			return
		}
	}
}

// arrivalTime returns the arrival time for data that is sent now.
func (p *pipe) arrivalTime(from, to string) time.Time {
	l, _ := p.network.link(from, to)
	at := time.Now().Add(l.Latency)
	for rand.Float64() < l.Loss {
		at = at.Add(retransmitDelay)
	}
	return at
}

// waitForDelivery sleeps until c may be delivered.
func (p *pipe) waitForDelivery(from, to string, c delayedChunk) error {
	if l, _ := p.network.link(from, to); l.Rate > 0 {
		transmitTime := time.Duration(len(c.data)) * time.Second / time.Duration(l.Rate)
		if at := time.Now().Add(transmitTime); at.After(c.due) {
			c.due = at
		}
	}

	if d := time.Until(c.due); d > 0 {
		select {
		case <-time.After(d):
		case <-p.ctx.Done():
			return p.ctx.Err()
		}
	}
	return p.waitWhileStalled(from, to)
}
