package advisories

import (
	"context"
	"io"
	"iter"
	"net/http"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// PeerFeed is the endpoint at which other nodes get this node's copy of a feed.
var PeerFeed = api.Get[api.Stream, api.Stream]("/v1/advisories", api.ClusterToken)

// peerTimeout limits the wait for another node to begin its response.
const peerTimeout = 8 * time.Second

// Members lists the other nodes of the cluster.
type Members interface {
	Others() []peer.Member
}

// Link sends requests to the internal port of other nodes.
type Link interface {
	Do(context.Context, peer.Request) (*http.Response, error)
}

// copies asks the other nodes in turn for their copies of an advisory feed, and yields the
// response bodies. It implements [advisory.Config.Peers].
func (f *Feeds) copies(ctx context.Context, key, have string) iter.Seq[io.ReadCloser] {
	return func(yield func(io.ReadCloser) bool) {
		for _, m := range f.config.Members.Others() {
			ctx, cancel := context.WithCancel(ctx)
			timeout := time.AfterFunc(peerTimeout, cancel)
			body, err := f.get(ctx, m, PeerFeed.Path+"?key="+key+"&have="+have)
			timeout.Stop()
			done := err == nil && !yield(body)
			cancel()
			if done {
				return
			}
		}
	}
}

// Send sends this node's copy of an advisory feed to another node.
func (f *Feeds) Send(w http.ResponseWriter, r *http.Request) {
	body, err := f.Copy(r.FormValue("key"), r.FormValue("have"))
	if err != nil {
		cluster.SendError(w, err)
		return
	}
	defer body.Close()
	if _, err := io.Copy(w, body); err != nil {
		// Abort the response, so that the peer cannot mistake a truncated feed for a whole one.
		panic(http.ErrAbortHandler)
	}
}

func (f *Feeds) get(ctx context.Context, m peer.Member, path string) (io.ReadCloser, error) {
	resp, err := f.config.Link.Do(ctx, peer.Request{Node: m.ID, Addr: m.Address, Path: path, Bulk: true})
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		_, _, err = cluster.ReadAnswer(resp)
		return nil, err
	}
	return resp.Body, nil
}
