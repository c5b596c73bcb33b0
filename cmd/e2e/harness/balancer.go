package harness

import (
	"io"
	"net/http"
	"sync/atomic"
	"time"
)

// Balancer is a round-robin load balancer that mimics the nginx and HAProxy configurations in
// deploy/balancer. It tries another node if one is unreachable, truncates its response, or returns
// 503.
type Balancer struct {
	nodes  []*Node
	Urls   []string     // URLs of the nodes; they never change
	Turn   atomic.Int64 // counts requests, and thereby selects the node to try first
	Client *http.Client
}

// NewBalancer returns a balancer in front of all nodes.
func (s *Cluster) NewBalancer() *Balancer {
	b := &Balancer{nodes: s.Nodes, Client: &http.Client{Timeout: time.Minute}}
	for _, n := range s.Nodes {
		b.Urls = append(b.Urls, "http://"+n.Listen)
	}
	return b
}

// ServeHTTP forwards the request to one of the nodes.
func (b *Balancer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	first := int(b.Turn.Add(1))
	for i := range b.Urls {
		nodeURL := b.Urls[(first+i)%len(b.Urls)]
		req, err := http.NewRequestWithContext(r.Context(), r.Method, nodeURL+r.URL.RequestURI(), nil)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}

		resp, err := b.Client.Do(req)
		if err != nil {
			continue
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || resp.StatusCode == http.StatusServiceUnavailable && i < len(b.Urls)-1 {
			continue
		}

		w.WriteHeader(resp.StatusCode)
		_, _ = w.Write(body) // the client notices a truncated body
		return
	}

	http.Error(w, "no node responds", http.StatusBadGateway)
}
