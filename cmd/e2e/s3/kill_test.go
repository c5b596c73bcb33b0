//go:build s3

package s3

import (
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"modmirror/mirror/store/bucket"
)

// heldBody ends with an error when released is closed.
type heldBody struct{ released <-chan struct{} }

func (h heldBody) Read([]byte) (int, error) {
	<-h.released
	return 0, errors.New("the sender is dead")
}

func TestLeaderIsKilledDuringUploads(t *testing.T) {
	t.Parallel()
	s := newSite(t, 3)
	all := s.addPublic(12)

	// Until the kill, the server gets three blobs, and only half of each further one.
	const whole = 3
	var uploads atomic.Int32
	killed := make(chan struct{})
	release := sync.OnceFunc(func() { close(killed) })
	proxy := httputil.NewSingleHostReverseProxy(s.server.admin.EndpointURL())
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-killed:
		default:
			if r.Method == http.MethodPut && strings.Contains(r.URL.Path, bucket.Blobs) && uploads.Add(1) > whole {
				r.Body = io.NopCloser(io.MultiReader(io.LimitReader(r.Body, r.ContentLength/2), heldBody{killed}))
			}
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)
	t.Cleanup(release)

	s.Source = append(s.Source, "--no-look-ahead", "--bucket", address, "--bucket-endpoint", front.URL)
	s.StartNodes()
	s.WaitVoters(3)
	s.serves(s.Nodes[0].Process, all...)
	s.WaitFor("held upload", func() bool { return uploads.Load() > whole }, func() string { return "" })
	s.WaitLeader().Kill()
	release()

	s.WaitBucket()
	s.wantBlobs(all...)
	s.WantContains(s.restore(address, "--check"), "the backup is good")
}
