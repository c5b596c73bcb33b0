package server

import (
	"net/http"
	"time"

	"modmirror/mirror/base/report/requests"
)

// newRequestList returns the list of this node's slow, failed and running requests.
func newRequestList(n *Node) *requests.List {
	return requests.NewList(requests.Config{
		// Clients are served only after the recorder is open.
		Identify: func(r *http.Request, at time.Time, done func(string)) { n.rules.recorder.Identify(r, at, done) },
	})
}
