//go:build clients && linux

package clients

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"slices"
	"strings"
	"sync"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// outside is an HTTP proxy that responds in place of every host, and records the requests.
type outside struct {
	url   string
	hosts *http.ServeMux // a request without a handler gets 404

	mu       sync.Mutex
	requests []string // guarded by mu
}

func startOutside(t *testing.T, ca *harness.Authority) *outside {
	o := &outside{hosts: http.NewServeMux()}

	secure := httptest.NewUnstartedServer(o)
	secure.TLS = &tls.Config{GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		return new(ca.Server("outside", hello.ServerName)), nil
	}}
	secure.StartTLS()
	t.Cleanup(secure.Close)

	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodConnect {
			o.ServeHTTP(w, r)
		} else if err := tunnel(w, secure.Listener.Addr().String()); err != nil {
			t.Errorf("CONNECT %s: %v", r.Host, err)
		}
	}))
	t.Cleanup(proxy.Close)

	o.url = proxy.URL
	return o
}

func tunnel(w http.ResponseWriter, address string) error {
	server, err := net.Dial("tcp", address)
	if err != nil {
		return err
	}
	defer server.Close()

	client, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return err
	}

	fmt.Fprint(client, "HTTP/1.1 200 OK\r\n\r\n")
	go func() {
		defer client.Close()
		io.Copy(client, server)
	}()
	io.Copy(server, client)
	return nil
}

func (o *outside) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// The company's git host may see the names of its own repositories.
	if r.Host != privateHost {
		request, _ := httputil.DumpRequest(r, true)
		_, password, _ := r.BasicAuth()

		o.mu.Lock()
		o.requests = append(o.requests, fmt.Sprintln(r.Host+r.URL.Path, password, string(request)))
		o.mu.Unlock()
	}
	o.hosts.ServeHTTP(w, r)
}

// requestsWith returns the requests that have text in their URL, headers, password or body.
func (o *outside) requestsWith(text string) []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(o.requests), func(r string) bool { return !strings.Contains(r, text) })
}
