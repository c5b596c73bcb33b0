package prefetch

import (
	"sync"

	"modmirror/mirror/artifact"
)

// Behind a round-robin balancer, each node sees too few of a client's requests to find a pattern.
// A node therefore sends its peers a hint with the first request of a run. If it also receives a
// hint about that client, it sends all requests. A client that stays on one node costs one hint.

// maxUnshared limits the requests that a node keeps in case a peer turns out to need them.
const maxUnshared = 64

// sharing decides which requests of a run are sent to peers.
type sharing struct {
	mu              sync.Mutex // guards the fields below
	here, elsewhere bool       // whether the client has sent a request to this node, and to a peer
	unshared        []File
}

// requestedHere notes a request to this node, and returns the requests to send.
func (s *sharing) requestedHere(f File) (send []File) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if !s.here || s.elsewhere {
		s.here = true
		return []File{f}
	}
	if len(s.unshared) < maxUnshared {
		s.unshared = append(s.unshared, f)
	}
	return nil
}

// requestedElsewhere notes a request to a peer. It returns the requests to send, and whether the
// client uses this node too.
func (s *sharing) requestedElsewhere() (send []File, here bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.elsewhere = true
	send, s.unshared = s.unshared, nil
	return send, s.here
}

// usesPeers reports whether the client has sent a request to a peer.
func (s *sharing) usesPeers() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.elsewhere
}

func (p *Prefetcher) share(client string, files []File) {
	for _, f := range files {
		req := artifact.Request{Op: artifact.OpArtifact, Module: f.Module, Kind: f.Kind}
		if f.isHostProbe() {
			req.Op = artifact.OpList
		}
		p.config.Share(artifact.Hint{Client: client, Path: req.Path()})
	}
}

// Hinted is like [Prefetcher.Asked] for a request that a peer has received.
func (p *Prefetcher) Hinted(h artifact.Hint) {
	req, err := artifact.ParseRequest(h.Path)
	if err != nil || p.config.Off || !p.isPublic(req.Module.Path) {
		return
	}

	f := File{Module: req.Module, Kind: req.Kind}
	p.demand.noteRequest(f)
	run := p.runOf(h.Client, true)
	next := run.Asked(f)

	send, here := run.sharing.requestedElsewhere()
	if !here {
		return
	}
	p.share(h.Client, send)

	if run.needs(f) { // the response does not pass through this node
		next = append(next, f)
	}
	p.enqueue(run, next)
	p.dispatch()
}
