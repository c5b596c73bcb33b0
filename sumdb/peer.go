package sumdb

import (
	"net/http"
	"strings"
	"time"
)

const (
	peerBudget = time.Second // timeout of one request to a peer
	maxPeers   = 16          // at most this many peers are asked
)

// ServePeer answers another node: /tile/… from the store, and /latest with the newest proven head,
// which may be pending. It sends no request, so two nodes that lack a tile do not ask each other
// in circles. The caller removes the prefix /sumdb/<name>.
func (srv *server) ServePeer(w http.ResponseWriter, r *http.Request) { srv.servePeer(w, r, r.URL.Path) }

func (srv *server) servePeer(w http.ResponseWriter, r *http.Request, path string) {
	if path == "/latest" {
		h, err := srv.history.newest(r.Context())
		if err != nil {
			writeError(w, srv.Log, err)
			return
		}
		newReply(h.note, typeText, cacheNever).send(w, r)
		return
	}

	if !strings.HasPrefix(path, "/tile/") {
		writeError(w, srv.Log, &statusError{http.StatusNotFound, "a peer has /latest and /tile"})
		return
	}

	held := r.Clone(r.Context())
	held.Header.Set("Disable-Module-Fetch", "true")
	srv.serve(w, held, path)
}
