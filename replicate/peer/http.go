package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"modmirror/mirror/base/report/httplog"
	"modmirror/mirror/base/stall"
)

// The handshake headers of HTTP requests and responses.
const (
	helloHeader   = "Modmirror-Hello"   // the sender's Hello, as base64url-encoded JSON
	toHeader      = "Modmirror-To"      // id of the expected node; omitted if any node will do
	refusedHeader = "Modmirror-Refused" // the Class of a refusal; the response body contains the reason
)

type ctxKey uint8

const (
	helloKey ctxKey = iota
	connKey
	connectedKey // an *atomic.Bool that a dial sets once its TCP connection is open
)

// CommandPrefix is the prefix of [Hello.Node] when the sender is a CLI command rather than a node.
const CommandPrefix = "cli-"

// From returns the identity of the node that sent a request. It works only in handlers registered
// with a Link.
func From(r *http.Request) Hello {
	h, _ := r.Context().Value(helloKey).(Hello)
	return h
}

// Handle serves pattern (as in http.ServeMux) to the cluster's other nodes, over h2 and http/1.1.
// The handler must limit the body that it reads.
func (l *Link) Handle(pattern string, h http.Handler) { l.mux.Handle(pattern, h) }

// handleOpen is like [Link.Handle], but also admits nodes that have not joined a cluster yet.
func (l *Link) handleOpen(pattern string, h http.Handler) {
	l.mu.Lock()
	l.openRoutes[pattern] = true
	l.mu.Unlock()
	l.mux.Handle(pattern, h)
}

func (l *Link) newServer() *http.Server {
	return &http.Server{
		Handler:           http.HandlerFunc(l.serve),
		ReadHeaderTimeout: l.config.handshakeTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    32 << 10,
		HTTP2:             http2Config(),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, connKey, c.(*tls.Conn).NetConn())
		},
		ErrorLog: httplog.New(l.log),
	}
}

func http2Config() *http.HTTP2Config {
	return &http.HTTP2Config{
		MaxConcurrentStreams: 512,
		SendPingTimeout:      10 * time.Second, // with PingTimeout, detects a dead peer within 20s
		PingTimeout:          10 * time.Second,
		WriteByteTimeout:     stallTimeout,
	}
}

// serve checks the handshake of a request, and calls its handler.
func (l *Link) serve(w http.ResponseWriter, r *http.Request) {
	w.Header().Set(helloHeader, l.Self().header())
	c, _ := r.Context().Value(connKey).(*conn)
	if refusal := l.admitRequest(r, c); refusal != nil {
		l.writeRefusal(w, r, refusal)
		return
	}
	if state := l.startingState(r); state != "" {
		w.WriteHeader(http.StatusServiceUnavailable)
		_, _ = w.Write([]byte("the node is starting (" + state + "); try again soon, or use another node"))
		return
	}

	if l.inFlight.Add(1) > maxRequests {
		l.inFlight.Add(-1)
		l.writeRefusal(w, r, Refuse(Busy, "this node has more than %d requests from other nodes in progress",
			maxRequests))
		return
	}
	defer l.inFlight.Add(-1)

	rc := http.NewResponseController(w)
	body := &watchedBody{ReadCloser: r.Body, rc: rc, meter: stall.Meter{Silence: stallTimeout}}
	r.Body = body
	defer rc.SetReadDeadline(time.Time{})
	defer body.end()

	if r.Header.Get(progressHeader) != "" {
		r = r.WithContext(stall.Track(r.Context()))
		reporting := reportProgress(r.Context(), w)
		defer reporting.stop()
		w = reporting
	}
	l.mux.ServeHTTP(&watchedWriter{ResponseWriter: w, rc: rc, meter: stall.Meter{Silence: stallTimeout}}, r)
}

// startingState returns a description of this node's startup progress if a CLI command has
// requested a route that is not registered yet. Otherwise it returns "". Other nodes must get a
// plain 404 instead, because that is how all releases recognize a node that is starting.
func (l *Link) startingState(r *http.Request) string {
	if l.config.Starting == nil || !strings.HasPrefix(From(r).Node, CommandPrefix) {
		return ""
	}
	state := l.config.Starting()
	if state == "" {
		return ""
	}
	if _, pattern := l.mux.Handler(r); pattern != "" {
		return ""
	}
	return state
}

// admitRequest checks the handshake of r, and records the sender's identity on c and in r's
// context, modifying r in place.
func (l *Link) admitRequest(r *http.Request, c *conn) *Refusal {
	if c == nil {
		return Refuse(Refused, "a request outside of a connection")
	}
	if c.overLimit.Load() {
		return refuseBusy()
	}

	h, err := l.parseHello(r.Header.Get(helloHeader))
	if err != nil {
		return Refuse(WrongProtocol, "%v: the two nodes run incompatible versions", err)
	}
	to := r.Header.Get(toHeader)
	if to != "" && !isID(to) {
		return Refuse(WrongProtocol, "malformed %s", toHeader)
	}
	if refusal := l.admit(r.Context(), h, to, l.accessFor(r)); refusal != nil {
		return refusal
	}

	k := kindBlobs
	if r.ProtoMajor == 2 {
		k = kindControl
	}
	l.conns.markEstablished(c, h.Node)
	c.setSender(h, k)
	*r = *r.WithContext(context.WithValue(r.Context(), helloKey, h))
	return nil
}

func (l *Link) accessFor(r *http.Request) access {
	_, pattern := l.mux.Handler(r)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case pattern == "GET /v1/hello":
		return asProbe
	case r.URL.Path == HistoryPath:
		return asAnyNode
	case l.openRoutes[pattern]:
		return asNewNode
	}
	return asMember
}

func (l *Link) writeRefusal(w http.ResponseWriter, req *http.Request, r *Refusal) {
	l.logRefusal(req.RemoteAddr, r)
	code := http.StatusForbidden
	switch r.Class {
	case OtherNode:
		code = http.StatusMisdirectedRequest
	case Busy:
		code = http.StatusServiceUnavailable
		w.Header().Set("Retry-After", "1")
		w.Header().Set("Connection", "close")
	}

	// A caller that wants another node must dial again, because that node may have moved. HTTP/2
	// shares one connection, which only status polls end, or each request would cost a handshake.
	to := req.Header.Get(toHeader)
	isMisdirected := to != "" && to != l.Self().Node
	if isMisdirected && (req.ProtoMajor == 1 || req.URL.Path == statusPath) {
		w.Header().Set("Connection", "close")
	}

	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set(refusedHeader, string(r.Class))
	w.WriteHeader(code)
	io.WriteString(w, r.Text)
}

// parseHello is like parseHeader, but caches the results, because each peer sends the same [Hello]
// header with every request.
func (l *Link) parseHello(s string) (Hello, error) {
	l.mu.Lock()
	h, ok := l.helloCache[s]
	l.mu.Unlock()
	if ok {
		return h, nil
	}

	if s == "" {
		return h, errors.New("there is no hello: this port is for the nodes of the cluster")
	}
	h, err := parseHeader(s)
	if err != nil {
		return h, err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.helloCache) >= maxCachedHellos {
		clear(l.helloCache)
	}
	l.helloCache[s] = h
	return h, nil
}
