package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"time"

	"modmirror/mirror/base/bounded"
	"modmirror/mirror/base/stall"
)

// Request is an HTTP request to another node.
type Request struct {
	Node   string // id of the expected node; if empty, any node at Addr is accepted
	Addr   string // host:port
	Method string // defaults to GET
	Path   string // URL path, including the query string
	Header http.Header
	Body   io.Reader // may be nil
	Size   int64     // the length of Body; may be 0 if unknown or if Body is a *bytes.Reader
	Bulk   bool      // for large bodies: use http/1.1 and a separate pool

	// Periodic gives a bulk request that a timer repeats a pool of its own. net/http repeats a request
	// that stalls on a reused connection. With a steady supply of those, a transfer would never fail.
	Periodic bool

	// Progress, if not nil, is told how far the transfer is that the node's handler waits for.
	Progress func(stall.Progress)

	// poll marks a status poll from a [Table]. Polls are sent even if the node is considered
	// unreachable.
	poll bool
}

// Do sends a request. If either node refuses the other, the error wraps a *Refusal. Otherwise the
// caller must check the status code and close the body.
//
// Unless ctx has a time limit, a request without q.Bulk times out after 30 seconds, including reading
// the body. A bulk transfer fails after 30 seconds without progress. If the node stops answering
// status polls before it sends the response header, Do fails with [ErrUnreachable]; see [Table].
func (l *Link) Do(ctx context.Context, q Request) (*http.Response, error) {
	cancel := context.CancelFunc(func() {})
	if _, ok := stall.TimeLeft(ctx); !ok && !q.Bulk {
		ctx, cancel = context.WithTimeout(ctx, callTimeout)
	}

	resp, err := l.doWhileReachable(ctx, q)
	if err != nil {
		cancel()
		return nil, fmt.Errorf("query %s for %s: %w", q.Addr, q.Path, err)
	}

	resp.Body = &callBody{ReadCloser: resp.Body, cancel: cancel}
	return resp, nil
}

// doWhileReachable sends q, and stops waiting for the response header if status polls show that the
// node has become unreachable. It does not interrupt the response body, because a large download
// can saturate the network and so cause the polls to time out. Nor does it interrupt an upload that
// has made progress.
func (l *Link) doWhileReachable(ctx context.Context, q Request) (*http.Response, error) {
	reachable := l.table.Load().reachable(q)
	if err := context.Cause(reachable); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(reachable, cancel)
	if report := q.Progress; q.Bulk && report != nil {
		q.Progress = func(p stall.Progress) {
			stop()
			report(p)
		}
	}

	resp, err := l.roundTrip(ctx, q)
	stop()
	if err != nil && reachable.Err() != nil {
		err = context.Cause(reachable)
	}
	if err != nil {
		cancel()
		return nil, err
	}

	resp.Body = &callBody{ReadCloser: resp.Body, cancel: cancel}
	return resp, nil
}

// roundTrip adds the handshake headers to q, sends it, and checks the identity of the responder.
func (l *Link) roundTrip(ctx context.Context, q Request) (*http.Response, error) {
	if r := l.retiredRefusal(); r != nil {
		return nil, r
	}

	dequeued := func() {}
	if q.Bulk {
		dequeued = whileQueued(ctx)
	}
	defer dequeued()

	var usedConn *conn // the connection that the request was sent on
	trace := &httptrace.ClientTrace{
		GotConn: func(g httptrace.GotConnInfo) {
			dequeued()
			usedConn = connOf(g.Conn)
			if q.Bulk {
				usedConn.transfers.Add(1)
			}
		},
		PutIdleConn: func(error) { usedConn.transfers.Add(-1) }, // not called for HTTP/2
	}
	if q.Progress != nil {
		trace.Got1xxResponse = passProgress(q.Progress)
	}
	ctx = httptrace.WithClientTrace(ctx, trace)

	r, err := http.NewRequestWithContext(ctx, q.Method, "https://"+q.Addr+q.Path, q.Body)
	if err != nil {
		return nil, err
	}
	if q.Size > 0 {
		r.ContentLength = q.Size
	}
	maps.Copy(r.Header, q.Header)
	r.Header.Set(helloHeader, l.Self().header())
	if q.Node != "" {
		r.Header.Set(toHeader, q.Node)
	}
	if q.Progress != nil {
		r.Header.Set(progressHeader, "true")
	}

	transport, connKind := l.control, kindControl
	if q.Bulk {
		transport, connKind = l.bulk, kindBlobs
	}
	if q.Bulk && q.Periodic {
		transport = l.periodic
	}
	resp, err := transport.RoundTrip(r)
	if err != nil {
		return nil, l.diagnose(ctx, err, q.Addr)
	}

	h, err := l.checkResponse(resp, q)
	if err != nil {
		resp.Body.Close()
		l.metrics.dialRefused(ClassOf(err))
		return nil, err
	}

	if usedConn != nil {
		usedConn.setSender(h, connKind)
	}
	return resp, nil
}

// diagnose finds out whether a request failed because the other node refused the TLS handshake. In
// TLS 1.3, the alert that rejects a client's certificate arrives after the client has finished its
// part of the handshake, and net/http can lose that alert. So diagnose repeats the handshake
// without net/http.
func (l *Link) diagnose(ctx context.Context, err error, addr string) error {
	op, isOp := errors.AsType[*net.OpError](err)
	dialFailed := isOp && op.Op == "dial"
	canceled := ctx.Err() != nil || l.ctx.Err() != nil
	if r := l.explainDialError(err, addr); ClassOf(r) != "" || canceled || dialFailed {
		return r
	}

	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	tc, retryErr := l.dialTLS(ctx, addr, protoHTTP, noStallTimeout)
	if retryErr == nil {
		defer tc.NetConn().Close()
		deadline, _ := ctx.Deadline()
		tc.SetDeadline(deadline)
		io.WriteString(tc, "GET /v1/hello HTTP/1.1\r\nHost: "+addr+"\r\n"+helloHeader+": "+l.Self().header()+"\r\n\r\n")
		_, retryErr = tc.Read(make([]byte, 1))
	}

	if retryErr != nil && ClassOf(l.explainDialError(retryErr, addr)) != "" {
		return l.explainDialError(retryErr, addr)
	}
	return err
}

// checkResponse checks the handshake headers of a response, and returns the sender.
func (l *Link) checkResponse(resp *http.Response, q Request) (Hello, error) {
	h, helloErr := l.parseHello(resp.Header.Get(helloHeader))
	if c := resp.Header.Get(refusedHeader); c != "" {
		b, _ := io.ReadAll(io.LimitReader(resp.Body, maxText))
		r := Refuse(Class(c), "%s", b)
		r.By = q.Addr
		if err := r.check(); err != nil {
			return Hello{}, err
		}
		if l.noteStranger(h, l.Self()) {
			r.Stranger = &h
		}
		return Hello{}, r
	}

	if helloErr != nil {
		return h, Refuse(WrongProtocol, "the node at %s sent no valid hello (%v): the two nodes run incompatible versions",
			q.Addr, helloErr)
	}

	level := asMember
	if isOpenPath(q.Path) {
		level = asNewNode
	} else if strings.HasPrefix(q.Path, HistoryPath) {
		level = asAnyNode
	}
	if r := l.checkResponder(h, q.Node, q.Addr, level); r != nil {
		return h, r
	}
	return h, nil
}

// isOpenPath reports whether a node that has not joined a cluster yet may request the URL path p.
func isOpenPath(p string) bool {
	p, _, _ = strings.Cut(p, "?")
	return p == "/v1/hello" || p == "/v1/join" || strings.HasPrefix(p, "/v1/form")
}

// StatusError is a response with a status other than 2xx.
type StatusError struct {
	Code int
	Text string // the response body
}

// Error implements error.
func (e *StatusError) Error() string {
	return fmt.Sprintf("%d %s: %s", e.Code, http.StatusText(e.Code), strings.TrimSpace(e.Text))
}

// Call is like [Link.Do], but reads and returns the response body, which must not exceed limit
// bytes. A status other than 2xx is returned as a *StatusError.
func (l *Link) Call(ctx context.Context, q Request, body []byte, limit int64) ([]byte, error) {
	if body != nil {
		q.Body = bytes.NewReader(body)
	}
	resp, err := l.Do(ctx, q)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	b, err := bounded.ReadAll(resp.Body, limit)
	if bounded.IsTooLarge(err) {
		err = fmt.Errorf("the response has more than %d bytes", limit)
	}
	if err == nil && resp.StatusCode/100 != 2 {
		err = &StatusError{Code: resp.StatusCode, Text: string(b[:min(len(b), maxText)])}
	}
	if err != nil {
		return nil, fmt.Errorf("query %s for %s: %w", q.Addr, q.Path, err)
	}
	return b, nil
}

// callBody is a response body that cancels the request's context when it is closed.
type callBody struct {
	io.ReadCloser
	cancel context.CancelFunc
}

// Close cancels first, or net/http would drain an unfinished body. During a Read, that waits for a
// mutex, which stops the clock of a simulation.
func (b *callBody) Close() error {
	b.cancel()
	return b.ReadCloser.Close()
}
