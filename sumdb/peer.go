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

// ServePeer handles a request from another node. It serves tiles from the local store, and responds
// to /latest with the newest verified head, even if that is not committed. It never makes requests
// of its own, so two nodes that both lack a tile cannot keep asking each other for it. The caller
// must strip the /sumdb/<name> prefix.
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
