package cluster

import (
	"context"
	"net/http"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

// tileRecorder reports the tiles of each call to StoreTiles.
type tileRecorder struct {
	SumDBs
	sent chan string
}

func (h tileRecorder) ServePeer(http.ResponseWriter, *http.Request) {}

func (h tileRecorder) StoreTiles(_ context.Context, _ artifact.Record, sent []byte) error {
	h.sent <- string(sent)
	return nil
}

// A voter gets the tiles with the request. One of an older release gets the request that it knows.
func TestAskToStoreTiles(t *testing.T) {
	g := newRig(t)
	spreader, dbs := &Spreader{raft: g.raft}, tileRecorder{sent: make(chan string, 1)}
	manifest, err := someManifest(t).AppendBinary(nil)
	if err != nil {
		t.Fatal(err)
	}
	s := &server{puller: &Puller{raft: g.raft}, sumDBs: dbs}
	current, older := g.open("CURRENT"), g.open("OLDER")
	s.handle(current)
	older.Handle("POST /v1/hold", Answering(s.storeTiles))
	for link, want := range map[*peer.Link]string{current: "tiles", older: ""} {
		voter := link.Self().Member()
		if err := spreader.sendTilesTo(t.Context(), voter, manifest, []byte("tiles")); err != nil {
			t.Fatalf("%s: %v", voter.ID, err)
		}
		if got := <-dbs.sent; got != want {
			t.Errorf("%s gets the tiles %q, want %q", voter.ID, got, want)
		}
	}
}
