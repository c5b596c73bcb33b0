package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

const theBlob = "the blob"

// relayRig is a node that lacks theBlob, together with the peers that it asks for the blob.
type relayRig struct {
	*rig
	fetcher *Puller
	server  *server
	want    artifact.Want

	mu    sync.Mutex
	asked []string // guarded by mu; such as "GET A", "ask A", "bring A"
}

func newRelayRig(t *testing.T) *relayRig {
	t.Helper()
	g := &relayRig{rig: newRig(t), want: artifact.Want{Module: module.Version{Path: "example.com/m", Version: "v1.0.0"}, Kind: artifact.Zip, Ref: artifact.RefOf([]byte(theBlob))}}
	g.fetcher = &Puller{raft: g.raft, store: &blobs{}, writable: func() error { return nil }, WAN: limited(0), log: discard}
	g.server = &server{puller: g.fetcher}
	return g
}

// blobs is a Store in memory.
type blobs struct{ all sync.Map }

func (b *blobs) Has(ref artifact.Ref) bool      { _, ok := b.all.Load(ref); return ok }
func (b *blobs) Durable(ref artifact.Ref) error { return b.DurableIntact(context.Background(), ref) }
func (b *blobs) DurableIntact(_ context.Context, ref artifact.Ref) error {
	if !b.Has(ref) {
		return fs.ErrNotExist
	}
	return nil
}
func (b *blobs) add(ref artifact.Ref) { b.all.Store(ref, true) }

func (g *relayRig) note(what string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.asked = append(g.asked, what)
}

func (g *relayRig) log() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return append([]string(nil), g.asked...)
}

// other starts a node that answers blob requests with has, and relay requests with relay, if not
// nil.
type other struct {
	has   func() bool
	relay func(q relayRequest) (any, error)
}

func yes() bool { return true }
func no() bool  { return false }

func (g *relayRig) node(id, zone string, o other) peer.Member {
	g.t.Helper()
	l := g.open(id)
	l.Handle("GET /v1/blob/{digest}", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		g.note("GET " + id)
		if ref, err := blobRef(r); err != nil || ref != g.want.Ref {
			g.t.Errorf("%s is asked for %v, %v", id, ref, err)
		}
		if !o.has() {
			if id == "ARRIVING" {
				w.Header().Set(arrivingHeader, "1")
			}
			SendError(w, fs.ErrNotExist)
			return
		}
		io.WriteString(w, theBlob)
	}))
	if o.relay != nil {
		l.Handle("POST /v1/relay", Answering(func(r *http.Request) (any, error) {
			var q relayRequest
			b, err := ReadBody(r, 1<<10)
			if err := errors.Join(err, json.Unmarshal(b, &q)); err != nil || q.Digest != g.want.Ref.Digest.String() || r.Header.Get(appliedHeader) == "" {
				g.t.Errorf("%s is asked %s: %v", id, b, err)
			}
			g.note(map[bool]string{true: "bring ", false: "ask "}[q.Bring] + id)
			return o.relay(q)
		}))
	}
	return peer.Member{ID: id, Name: id, Address: l.Self().Address, Zone: zone}
}

// fetch pulls the blob along r, and returns its source.
func (g *relayRig) fetch(w artifact.Want, r Route) (string, error) {
	g.t.Helper()
	from := ""
	f := &pull{Puller: g.fetcher, want: w, allNotFound: true, accept: func(body io.Reader, _ int64, source string) error {
		b, err := io.ReadAll(body)
		if err == nil && string(b) != theBlob {
			g.t.Errorf("%s sends %q", source, b)
		}
		from = source
		return err
	}}
	ctx, cancel := context.WithTimeout(g.t.Context(), time.Minute)
	defer cancel()
	return from, f.run(ctx, r)
}

func (g *relayRig) check(what, from string, err error, want string, asked ...string) {
	g.t.Helper()
	if err != nil || from != "node "+want {
		g.t.Errorf("%s: from %q, %v; want %s", what, from, err, want)
	}
	got := g.log()
	if len(got) != len(asked) {
		g.t.Errorf("%s: asked %q, want %q", what, got, asked)
		return
	}
	for i := range asked {
		if got[i] != asked[i] {
			g.t.Errorf("%s: asked %q, want %q", what, got, asked)
			return
		}
	}
}

// A blob comes from a sibling if possible, and otherwise through the relay. No other node asks
// another zone.
func TestFetchWithinTheZone(t *testing.T) {
	g := newRelayRig(t)
	s := g.node("S", "here", other{has: yes})
	r := g.node("R", "here", other{has: no, relay: func(relayRequest) (any, error) { return []byte{}, nil }})
	far := g.node("F", "there", other{has: yes})
	from, err := g.fetch(g.want, Route{Siblings: []peer.Member{s}, Relays: []peer.Member{r}, Far: []peer.Member{far}})
	g.check("a sibling has it", from, err, "S", "GET S")

	g = newRelayRig(t)
	s = g.node("S", "here", other{has: no})
	var here atomic.Bool
	r = g.node("R", "here", other{has: here.Load, relay: func(q relayRequest) (any, error) {
		if q.Background || !q.Bring || q.Module != "example.com/m" || q.Version != "v1.0.0" || q.Kind != uint8(artifact.Zip) || q.Size != int64(len(theBlob)) {
			t.Errorf("the relay is asked %+v", q)
		}
		here.Store(true)
		return []byte{}, nil
	}})
	far = g.node("F", "there", other{has: yes})
	from, err = g.fetch(g.want, Route{Siblings: []peer.Member{s}, Relays: []peer.Member{r}, Far: []peer.Member{far}})
	g.check("the relay brings it", from, err, "R", "GET S", "bring R", "GET R")
	if n := g.fetcher.pulled.Load(); n != 0 {
		t.Errorf("%d blobs were taken out of another zone", n)
	}
}

// If a relay fails, the next one takes over, and finally this node itself.
func TestRelayFails(t *testing.T) {
	for what, relay := range map[string]func(relayRequest) (any, error){
		"no room":  func(relayRequest) (any, error) { return nil, artifact.ErrNoSpace },
		"cut off":  func(relayRequest) (any, error) { return nil, artifact.ErrUnavailable },
		"draining": func(relayRequest) (any, error) { return nil, errDraining },
		"it lied":  func(relayRequest) (any, error) { return []byte{}, nil },
	} {
		g := newRelayRig(t)
		bad := g.node("BAD", "here", other{has: no, relay: relay})
		good := g.node("GOOD", "here", other{has: yes, relay: func(relayRequest) (any, error) { return []byte{}, nil }})
		far := g.node("F", "there", other{has: yes})
		if from, err := g.fetch(g.want, Route{Relays: []peer.Member{bad, good}, Far: []peer.Member{far}}); err != nil || from != "node GOOD" {
			t.Errorf("%s: from %q, %v, not from the next relay", what, from, err)
		}
		if from, err := g.fetch(g.want, Route{Relays: []peer.Member{bad}, Far: []peer.Member{far}}); err != nil || from != "node F" {
			t.Errorf("%s: from %q, %v, not by itself", what, from, err)
		}
	}
	g := newRelayRig(t)
	dead := g.node("DEAD", "here", other{has: yes})
	far := g.node("F", "there", other{has: yes})
	dead.Address = "127.0.0.1:1"
	if from, err := g.fetch(g.want, Route{Relays: []peer.Member{dead}, Far: []peer.Member{far}}); err != nil || from != "node F" {
		t.Errorf("nobody answers: from %q, %v, not by itself", from, err)
	}
}

// A relay that pulls a blob in the background is notified as soon as a client waits for it.
func TestRelayIsHurried(t *testing.T) {
	g := newRelayRig(t)
	g.want.Background = artifact.NewBackground()
	var here atomic.Bool
	again := make(chan struct{})
	r := g.node("R", "here", other{has: here.Load, relay: func(q relayRequest) (any, error) {
		if q.Background {
			g.want.Background.Promote()
			<-again
			return nil, artifact.ErrUnavailable // too late: the caller has gone
		}
		close(again)
		here.Store(true)
		return []byte{}, nil
	}})
	from, err := g.fetch(g.want, Route{Relays: []peer.Member{r}, Far: []peer.Member{g.node("F", "there", other{has: yes})}})
	g.check("hurried", from, err, "R", "bring R", "bring R", "GET R")
}

// If the relay finds the blob nowhere, its zone does not search again. The blob is absent only if
// all nodes say so.
func TestRelayFindsNothing(t *testing.T) {
	g := newRelayRig(t)
	r := g.node("R", "here", other{has: no, relay: func(relayRequest) (any, error) { return nil, fs.ErrNotExist }})
	s := g.node("S", "here", other{has: no})
	far := g.node("F", "there", other{has: yes})
	_, err := g.fetch(g.want, Route{Siblings: []peer.Member{s}, Relays: []peer.Member{r}, Far: []peer.Member{far}})
	if !errors.Is(err, fs.ErrNotExist) || len(g.log()) != 2 {
		t.Errorf("%v after %q", err, g.log())
	}
	s.Address = "127.0.0.1:1"
	from, err := g.fetch(g.want, Route{Siblings: []peer.Member{s}, Relays: []peer.Member{r}, Far: []peer.Member{far}})
	if err != nil || from != "node F" {
		t.Errorf("a sibling may have it: from %q, %v", from, err)
	}
	_, err = g.fetch(g.want, Route{Siblings: []peer.Member{s}})
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		t.Errorf("who may have it does not answer: %v", err)
	}
}

// A relay never asks another relay, only nodes that may have the blob.
func TestRelayAsksNoRelay(t *testing.T) {
	g := newRelayRig(t)
	g.want.Relayed = true
	r := g.node("R", "here", other{has: no, relay: func(relayRequest) (any, error) { return []byte{}, nil }})
	s := g.node("S", "here", other{has: no})
	from, err := g.fetch(g.want, Route{Siblings: []peer.Member{s}, Relays: []peer.Member{r}, Far: []peer.Member{g.node("F", "there", other{has: yes})}})
	g.check("a relay", from, err, "F", "GET R", "GET S", "GET F")
	if n := g.fetcher.pulled.Load(); n != 1 {
		t.Errorf("%d blobs were taken out of another zone", n)
	}
}

// A pull waits for a blob that a sibling is receiving.
func TestFetchWaitsForWhatArrives(t *testing.T) {
	g := newRelayRig(t)
	var here atomic.Bool
	s := g.node("ARRIVING", "here", other{has: here.Load, relay: func(q relayRequest) (any, error) {
		if q.Bring {
			t.Error("it is asked to bring what it receives already")
		}
		here.Store(true)
		return []byte{}, nil
	}})
	from, err := g.fetch(g.want, Route{Siblings: []peer.Member{s}, Far: []peer.Member{g.node("F", "there", other{has: yes})}})
	g.check("it arrives there", from, err, "ARRIVING", "GET ARRIVING", "ask ARRIVING", "GET ARRIVING")
}

// An urgent request of a peer lifts the WAN limit of an arrival, even if the peer only waits for
// it.
func TestWhoeverWaitsHurriesWhatArrives(t *testing.T) {
	for _, background := range []bool{true, false} {
		g := newRelayRig(t)
		b := artifact.NewBackground()
		a, _ := g.fetcher.arrivals.begin(t.Context(), g.want.Ref.Digest, b)
		q, err := json.Marshal(relayRequest{Digest: g.want.Ref.Digest.String(), Size: g.want.Ref.Size, Background: background})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel() // the caller does not wait for the answer
		if answer, err := g.server.relay(httptest.NewRequestWithContext(ctx, http.MethodPost, "/v1/relay", bytes.NewReader(q))); !errors.Is(err, context.Canceled) {
			t.Errorf("%+v, %v", answer, err)
		}
		select {
		case <-b.Promoted():
			if background {
				t.Error("what nobody waits for is hurried")
			}
		default:
			if !background {
				t.Error("what somebody waits for is not hurried")
			}
		}
		a.end()
	}
}

// A second pull of a blob from another zone joins the first, and makes it urgent.
func TestPullsAreJoined(t *testing.T) {
	g := newRelayRig(t)
	started, leave := make(chan struct{}), make(chan struct{})
	far := g.node("F", "there", other{has: func() bool { close(started); <-leave; return true }})
	r := Route{Far: []peer.Member{far}}
	background := g.want
	background.Background = artifact.NewBackground()
	first := make(chan error, 1)
	go func() {
		f := &pull{Puller: g.fetcher, want: background, allNotFound: true, accept: func(body io.Reader, _ int64, _ string) error {
			_, err := io.Copy(io.Discard, body)
			g.fetcher.store.(*blobs).add(g.want.Ref)
			return err
		}}
		first <- f.run(t.Context(), r)
	}()
	<-started
	second := make(chan error, 1)
	go func() {
		from, err := g.fetch(g.want, r)
		if from != "" {
			t.Errorf("the second takes it from %s", from)
		}
		second <- err
	}()
	<-background.Background.Promoted()
	close(leave)
	if err := errors.Join(<-first, <-second); err != nil {
		t.Error(err)
	}
	if got := g.log(); len(got) != 1 {
		t.Errorf("asked %q", got)
	}
	if a := g.fetcher.arrivals.get(g.want.Ref.Digest); a != nil {
		t.Error("it is on its way for ever")
	}
}

// If a joined pull fails, the waiting pulls start their own.
func TestJoinedPullFails(t *testing.T) {
	g := newRelayRig(t)
	far := g.node("F", "there", other{has: yes})
	a, _ := g.fetcher.arrivals.begin(t.Context(), g.want.Ref.Digest, nil)
	done := make(chan error, 1)
	go func() {
		from, err := g.fetch(g.want, Route{Far: []peer.Member{far}})
		if from != "node F" {
			t.Errorf("from %q", from)
		}
		done <- err
	}()
	a.end()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
