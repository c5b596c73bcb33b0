package cluster

import (
	"context"
	"net/http"
	"testing"

	"modmirror/mirror/artifact"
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

// A voter gets the tiles with the request.
func TestAskToStoreTiles(t *testing.T) {
	g := newRig(t)
	spreader, dbs := &Spreader{raft: g.raft}, tileRecorder{sent: make(chan string, 1)}
	manifest, err := someManifest(t).AppendBinary(nil)
	if err != nil {
		t.Fatal(err)
	}
	s := &server{puller: &Puller{raft: g.raft}, sumDBs: dbs}
	voter := g.open("VOTER")
	s.handle(voter)

	if err := spreader.sendTilesTo(t.Context(), voter.Self().Member(), manifest, []byte("tiles")); err != nil {
		t.Fatal(err)
	}
	if got := <-dbs.sent; got != "tiles" {
		t.Errorf("the voter gets %q, want the tiles", got)
	}
}
