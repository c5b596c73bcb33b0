package cluster

import (
	"context"
	"encoding/json"
	"net/http"

	"modmirror/replicate/history"
	"modmirror/replicate/peer"
)

// The routes over which nodes tell each other of histories. The first also answers nodes of other
// clusters that have the cluster token.
//
//	GET /v1/history?known=DIGEST   an answer, without the state if its digest is the known one
//	GET /v1/sightings              the node's history.Sightings
const (
	sightingsPath  = "/v1/sightings"
	maxHistorySize = 256 << 20 // bytes
)

// answer describes a node and its history.
type answer struct {
	Name      string        `json:"name"`
	ResetFrom string        `json:"resetFrom,omitempty"` // see [history.PeerSeen]
	Digest    string        `json:"digest"`              // of State
	State     history.State `json:"state,omitzero"`
}

func (w *historyWatcher) handle() {
	w.link.Handle("GET "+peer.HistoryPath, http.HandlerFunc(w.serveHistory))
	w.link.Handle("GET "+sightingsPath, http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(rw).Encode(w.replica.Histories.Facts().Seen) // the caller notices a broken connection
	}))
}

func (w *historyWatcher) serveHistory(rw http.ResponseWriter, r *http.Request) {
	self, err := w.replica.Histories.Self(r.Context())
	if err != nil {
		self = history.State{Cluster: w.replica.Cluster(), Incomplete: true, IsTest: w.flags.IsTest}
	}

	a := answer{Name: w.link.Self().Name, ResetFrom: w.replica.ResetFrom(), Digest: self.Digest()}
	if a.Digest != r.URL.Query().Get("known") {
		a.State = self
	}
	_ = json.NewEncoder(rw).Encode(a) // the caller notices a broken connection
}

// ask returns the history of the node at address. last is that node's previous answer, or zero.
func (w *historyWatcher) ask(ctx context.Context, address string, last answer) (a answer, err error) {
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()

	q := peer.Request{Addr: address, Path: peer.HistoryPath + "?known=" + last.Digest}
	body, err := w.link.Call(ctx, q, nil, maxHistorySize)
	if err != nil {
		return a, err
	}

	if err := json.Unmarshal(body, &a); err != nil {
		return a, err
	}
	if a.Digest == last.Digest {
		a.State = last.State
	}
	return a, nil
}

// askSightings returns the sightings of the member with the given status.
func (w *historyWatcher) askSightings(ctx context.Context, member *Status) (seen history.Sightings, err error) {
	if member.Sightings == seen.Digest() {
		return seen, nil
	}

	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	q := peer.Request{Node: member.ID, Addr: member.Address, Path: sightingsPath}
	body, err := w.link.Call(ctx, q, nil, maxHistorySize)
	if err != nil {
		return seen, err
	}
	err = json.Unmarshal(body, &seen)
	return seen, err
}
