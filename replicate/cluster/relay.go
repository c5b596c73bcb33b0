package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

// This file implements both sides of POST /v1/relay. So that a blob enters a zone only once, one
// node in the zone, the blob's relay, fetches it from other zones on behalf of the rest (see
// [Route]). For example, if node A needs a blob whose relay is B, A sends B a relay request. B
// pulls the blob and responds once it is stored. A then downloads it from B with an ordinary
// request.

// These constants limit how long a node waits for a peer to download a blob from another zone. The
// limit is the base timeout plus the time needed to transfer the blob at the minimum rate, in bytes
// per second.
const (
	urgentTimeout     = 2 * time.Minute // applies if a client or a commit is waiting for the blob
	urgentMinRate     = 1 << 20
	backgroundTimeout = 10 * time.Minute // for background pulls, which yield bandwidth to client traffic
	backgroundMinRate = 8 << 10
)

// Older releases do not set [relayRequest.Wait], and time out after 20 seconds. If Wait is not set,
// the relay therefore responds within relayHold, and the peer polls until the blob is there.
const (
	relayHold = 5 * time.Second
	// relayQuick is the response time below which a "not here yet" response suggests that the relay
	// is not making progress.
	relayQuick = time.Second
	// maxQuickAnswers is the number of consecutive responses faster than relayQuick after which the
	// requesting node gives up.
	maxQuickAnswers = 12
)

// relayRequest is the body of POST /v1/relay. It asks a node of the same zone to pull a blob into
// the zone, or to wait for a blob that is arriving.
type relayRequest struct {
	Module  string `json:"module"`
	Version string `json:"version"`
	Kind    uint8  `json:"kind"`
	Digest  string `json:"digest"`
	Size    int64  `json:"size"`
	// Bring asks the receiver to pull the blob from another zone. If it is false, the receiver only
	// waits for a transfer that is already in progress.
	Bring      bool `json:"bring,omitempty"`
	Background bool `json:"background,omitempty"` // no client or commit is waiting for the blob
	Wait       bool `json:"wait,omitempty"`       // answer only when the blob is stored, without a time limit
}

// relayAnswer says whether the relay stores the blob. If not, the peer may ask again.
type relayAnswer struct {
	Here bool `json:"here"`
	// Received exists for older releases, which read it as a byte count and keep polling as long as
	// it grows. It is set to the current Unix time while the blob may still arrive.
	Received int64 `json:"received,omitempty"`
}

// await blocks until the member has the blob. If bring is true, it asks the member to pull the blob
// from another zone. If a client starts waiting for a background pull, await cancels the request
// and resends it as urgent.
func (f *pull) await(ctx context.Context, m peer.Member, bring bool) error {
	here := false
	err := f.want.Background.Throttle(ctx, func(ctx context.Context) error {
		timeout := backgroundTimeout + time.Duration(f.want.Ref.Size/backgroundMinRate)*time.Second
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		err := f.askRelay(ctx, m, bring, true)
		here = err == nil
		return err
	})
	if here || err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, urgentTimeout+time.Duration(f.want.Ref.Size/urgentMinRate)*time.Second)
	defer cancel()
	return f.askRelay(ctx, m, bring, false)
}

// askRelay asks m to respond once it has the blob. It repeats the request until m has the blob or
// appears to be making no progress.
func (f *pull) askRelay(ctx context.Context, m peer.Member, bring, background bool) error {
	b, err := json.Marshal(relayRequest{
		Module:     f.want.Module.Path,
		Version:    f.want.Module.Version,
		Kind:       uint8(f.want.Kind),
		Digest:     f.want.Ref.Digest.String(),
		Size:       f.want.Ref.Size,
		Bring:      bring,
		Background: background,
		Wait:       true,
	})
	if err != nil {
		return err
	}

	for quick := 0; quick < maxQuickAnswers; {
		asked := time.Now()
		if here, err := f.askRelayOnce(ctx, m, b); here || err != nil {
			return err
		}

		if time.Since(asked) < relayQuick {
			quick++
		} else {
			quick = 0
		}
	}
	return fmt.Errorf("node %s: the blob does not arrive there: %w", m.Name, artifact.ErrUnavailable)
}

func (f *pull) askRelayOnce(ctx context.Context, m peer.Member, question []byte) (here bool, err error) {
	q := peer.Request{Method: http.MethodPost, Path: "/v1/relay", Body: bytes.NewReader(question)}
	body, err := f.raft.call(ctx, m, q)
	if err != nil {
		return false, err
	}

	var a relayAnswer
	if err := json.Unmarshal(body, &a); err != nil {
		return false, fmt.Errorf("node %s: malformed answer of a relay: %v: %w", m.Name, err, artifact.ErrUnavailable)
	}
	return a.Here, nil
}

// relay handles the requests that [pull.askRelay] sends.
func (s *server) relay(r *http.Request) (any, error) {
	var q relayRequest
	if err := ReadJSON(r, maxQuestion, &q); err != nil {
		return nil, err
	}
	digest, err := artifact.ParseDigest(q.Digest)
	if err != nil {
		return nil, fmt.Errorf("%v: %w", err, artifact.ErrMalformed)
	}
	w := artifact.Want{
		Module: module.Version{Path: q.Module, Version: q.Version},
		Kind:   artifact.Kind(q.Kind),
		Ref:    artifact.Ref{Digest: digest, Size: q.Size},
	}

	ctx := r.Context()
	if !q.Wait {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, relayHold)
		defer cancel()
	}

	switch {
	case s.puller.holds(ctx, w.Ref):
	case q.Bring:
		if q.Background {
			w.Background = artifact.NewBackground()
		}
		err = s.pullForPeer(ctx, r.Header.Get(appliedHeader), w)
	default:
		err = s.puller.awaitArrival(ctx, w.Ref, q.Background)
	}

	// If only the relayHold timeout has expired, tell the peer to keep polling.
	if err != nil && ctx.Err() != nil && r.Context().Err() == nil {
		return relayAnswer{Received: time.Now().Unix()}, nil
	}
	return relayAnswer{Here: err == nil}, err
}

// awaitArrival waits for a transfer of the blob that is already in progress. It fails if there is
// none.
func (f *Puller) awaitArrival(ctx context.Context, ref artifact.Ref, background bool) error {
	a := f.arrivals.get(ref.Digest)
	if a == nil {
		return fmt.Errorf("%v is not here and not on its way: %w", ref, fs.ErrNotExist)
	}
	if !background {
		a.background.Promote()
	}

	select {
	case <-a.done:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if !f.holds(ctx, ref) {
		return fmt.Errorf("%v has not arrived: %w", ref, artifact.ErrUnavailable)
	}
	return nil
}

// pullForPeer pulls a blob into the zone on a peer's behalf. The applied argument is the value of
// the request's appliedHeader.
func (s *server) pullForPeer(ctx context.Context, applied string, w artifact.Want) error {
	// Fail early if this node cannot store the blob, so that the peer asks another node.
	if err := s.puller.writable(); err != nil {
		return err
	}
	if err := s.puller.raft.await(ctx, applied); err != nil {
		return err
	}

	if w.Background == nil {
		if a := s.puller.arrivals.get(w.Ref.Digest); a != nil {
			a.background.Promote()
		}
	}
	return s.mirror.Relay(ctx, w)
}
