package harness

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/mirror/base/task"
)

// Fault is a kind of failure that a [Spoiler] can inject into a response.
type Fault string

// The faults of a [Spoiler]. Over HTTP/1.1, a stream reset closes the connection.
const (
	Status429       Fault = "429"
	RetryAfter      Fault = "429 with Retry-After: 1"
	Status500       Fault = "500"
	Status502       Fault = "502"
	Status503       Fault = "503"
	Status504       Fault = "504"
	ConnectionReset Fault = "connection reset before the header"
	BrokenBody      Fault = "connection closed in the body"
	StreamReset     Fault = "stream reset before the header"
	BodyReset       Fault = "stream reset in the body"
	HeaderStall     Fault = "stall before the header"
	BodyStall       Fault = "stall in the body"
	LateTile        Fault = "tile 404 for a second" // affects only checksum database tiles
)

const noFault Fault = ""

const unlimitedFaults = -1 // a value of Spoiler.faultsLeft

// QuickFaults lists the faults that apply to any kind of server and that a client detects without a
// timeout.
var QuickFaults = []Fault{Status429, RetryAfter, Status500, Status502, Status503, Status504,
	ConnectionReset, BrokenBody, StreamReset, BodyReset}

// SpoilerConfig describes a [Spoiler].
type SpoilerConfig struct {
	Next        http.Handler // produces the unmodified responses
	Certificate tls.Certificate
	Seed        uint64
	Latency     time.Duration // delay before each response

	// Listen, if not nil, opens the HTTPS port in place of one on loopback. It must use the same
	// address each time.
	Listen func() (net.Listener, error)
}

// Spoiler is an HTTPS server on loopback that injects faults into ("spoils") the responses of
// another handler. It offers HTTP/2 on every second connection. It is safe for concurrent use.
//
// The choice of fault depends on the seed, the URL and the number of earlier requests for that URL.
// It does not depend on the order in which requests for different URLs arrive.
type Spoiler struct {
	URL string

	t      testing.TB
	config SpoilerConfig

	mu            sync.Mutex // guards the fields below
	ports         []*port
	faultRate     float64
	faults        []Fault
	faultsLeft    int                  // number of faults left to inject; negative means unlimited
	requestsByURL map[string]int       // number of requests for each URL
	notFoundUntil map[string]time.Time // for each tile URL, the time until which it returns 404
	requests      int
	spoiled       int
}

// NewSpoiler starts a Spoiler that injects no faults yet. It is stopped when the test ends.
func NewSpoiler(t testing.TB, c SpoilerConfig) *Spoiler {
	t.Helper()
	s := &Spoiler{t: t, config: c, requestsByURL: map[string]int{}, notFoundUntil: map[string]time.Time{}}
	t.Cleanup(s.Refuse)

	var connections atomic.Int64
	tlsConfig := &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		protocols := []string{"http/1.1"}
		if connections.Add(1)%2 == 1 {
			protocols = []string{"h2", "http/1.1"}
		}
		return &tls.Config{Certificates: []tls.Certificate{c.Certificate}, NextProtos: protocols}, nil
	}}
	s.URL = "https://" + s.addPort(http.HandlerFunc(s.serve), tlsConfig, c.Listen)
	return s
}

// Tunnel starts an HTTP proxy that routes connections for the given host to the Spoiler, and
// rejects all others. It returns the URL to use as HTTPS_PROXY.
func (s *Spoiler) Tunnel(host string) string {
	s.t.Helper()
	return "http://" + s.addPort(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodConnect || r.Host != host+":443" {
			http.Error(w, "no such host", http.StatusBadGateway)
			return
		}
		tunnel(w, strings.TrimPrefix(s.URL, "https://"))
	}), nil, nil)
}

func tunnel(w http.ResponseWriter, addr string) {
	client, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer client.Close()

	server, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	defer server.Close()

	fmt.Fprint(client, "HTTP/1.1 200 OK\r\n\r\n")
	go func() {
		_, _ = io.Copy(server, client) // both an error and EOF close the tunnel
		server.Close()
	}()
	_, _ = io.Copy(client, server)
}

// Spoil injects faults into a fraction (0 to 1) of future responses. Each affected response gets
// one of the given faults at random.
func (s *Spoiler) Spoil(share float64, faults ...Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faultRate = share
	s.faults = faults
	s.faultsLeft = unlimitedFaults
}

// SpoilOne injects a fault into a single response. Each response is chosen with the given
// probability until one has been hit.
func (s *Spoiler) SpoilOne(chance float64, f Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faultRate = chance
	s.faults = []Fault{f}
	s.faultsLeft = 1
}

// Refuse closes the ports and all their connections. They stay closed until [Spoiler.Heal] is
// called.
func (s *Spoiler) Refuse() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.ports {
		p.close()
	}
}

// Heal stops injecting faults and reopens the ports. Responses that have already stalled do not
// resume.
func (s *Spoiler) Heal() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faultRate = 0
	clear(s.notFoundUntil)

	for _, p := range s.ports {
		if err := p.open(); err != nil {
			s.t.Error(err)
		}
	}
}

// Counts returns how many requests have arrived, and how many of their responses were spoiled.
func (s *Spoiler) Counts() (requests, spoiled int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.requests, s.spoiled
}

// chooseFault counts a request, and returns the fault to inject, or noFault.
func (s *Spoiler) chooseFault(r *http.Request) Fault {
	s.mu.Lock()
	defer s.mu.Unlock()

	url := r.URL.RequestURI()
	s.requests++
	s.requestsByURL[url]++
	if time.Now().Before(s.notFoundUntil[url]) {
		s.spoiled++
		return LateTile
	}

	faults := s.faults
	if !strings.Contains(url, "/tile/") {
		faults = slices.DeleteFunc(slices.Clone(faults), func(f Fault) bool { return f == LateTile })
	}
	random := rand.New(rand.NewChaCha8(sha256.Sum256(fmt.Appendln(nil, s.config.Seed, url, s.requestsByURL[url]))))
	if s.faultsLeft == 0 || len(faults) == 0 || random.Float64() >= s.faultRate {
		return noFault
	}

	s.faultsLeft--
	s.spoiled++
	f := faults[random.IntN(len(faults))]
	if f == LateTile {
		s.notFoundUntil[url] = time.Now().Add(time.Second)
	}
	return f
}

func (s *Spoiler) serve(w http.ResponseWriter, r *http.Request) {
	f := s.chooseFault(r)
	if !task.Sleep(r.Context(), s.config.Latency) {
		return
	}

	switch f {
	case noFault:
		s.config.Next.ServeHTTP(w, r)
	case Status429, Status500, Status502, Status503, Status504:
		status, _ := strconv.Atoi(string(f)) // the name of the fault is its status
		http.Error(w, "spoiled", status)
	case RetryAfter:
		w.Header().Set("Retry-After", "1")
		http.Error(w, "spoiled", http.StatusTooManyRequests)
	case LateTile:
		http.NotFound(w, r)
	case BrokenBody, BodyReset, BodyStall:
		s.sendHalf(w, r)
		abort(r, f)
	default:
		abort(r, f)
	}
}

// sendHalf sends the header of the real response and half of its body. If there is no body, it
// sends nothing, because the header alone would be a complete response.
func (s *Spoiler) sendHalf(w http.ResponseWriter, r *http.Request) {
	answer := httptest.NewRecorder()
	s.config.Next.ServeHTTP(answer, r)
	body := answer.Body.Bytes()
	if len(body) == 0 || r.Method == http.MethodHead {
		return
	}

	maps.Copy(w.Header(), answer.Header())
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(answer.Code)
	_, _ = w.Write(body[:len(body)/2]) // the client may have disconnected
	_ = http.NewResponseController(w).Flush()
}

// abort breaks off the response in the way that f specifies. It does not return.
func abort(r *http.Request, f Fault) {
	conn := r.Context().Value(connKey{}).(*tls.Conn).NetConn().(*net.TCPConn)
	switch f {
	case ConnectionReset:
		// With a linger time of 0, Close sends a TCP reset. Ignore the error, because another
		// request may have closed the connection already.
		_ = conn.SetLinger(0)
		conn.Close()
	case BrokenBody:
		conn.Close()
	case HeaderStall, BodyStall:
		// Drain the request body. Otherwise net/http does not notice when the client disconnects.
		_, _ = io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	}
	panic(http.ErrAbortHandler)
}

// connKey is the context key for a request's connection.
type connKey struct{}

// port is a server that can be closed and opened again at the same address.
type port struct {
	listen    func() (net.Listener, error)
	addr      string // set by open
	handler   http.Handler
	tlsConfig *tls.Config // nil: plain HTTP

	server  *http.Server // nil while the port is closed
	serving sync.WaitGroup
}

// addPort starts a server, and returns its address. If listen is nil, it uses a loopback port.
func (s *Spoiler) addPort(handler http.Handler, tlsConfig *tls.Config, listen func() (net.Listener, error)) string {
	s.t.Helper()
	if listen == nil {
		addr, err := FreeAddress()
		if err != nil {
			s.t.Fatal(err)
		}
		listen = func() (net.Listener, error) { return net.Listen("tcp", addr) }
	}

	p := &port{listen: listen, handler: handler, tlsConfig: tlsConfig}
	if err := p.open(); err != nil {
		s.t.Fatal(err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.ports = append(s.ports, p)
	return p.addr
}

func (p *port) open() error {
	if p.server != nil {
		return nil
	}

	l, err := p.listen()
	if err != nil {
		return err
	}
	p.addr = l.Addr().String()
	if p.tlsConfig != nil {
		l = tls.NewListener(l, p.tlsConfig)
	}

	server := &http.Server{
		Handler:  p.handler,
		ErrorLog: log.New(io.Discard, "", 0),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, c)
		},
	}
	p.server = server
	p.serving.Go(func() { _ = server.Serve(l) }) // returns ErrServerClosed after close
	return nil
}

func (p *port) close() {
	if p.server == nil {
		return
	}

	p.server.Close()
	p.serving.Wait()
	p.server = nil
}
