package cluster

import (
	"log/slog"
	"testing"

	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/peer"
)

// rig is a node with a catalog, together with peers that it can ask.
type rig struct {
	t     *testing.T
	token peer.Token
	raft  *RaftLog
}

var discard = slog.New(slog.DiscardHandler)

func newRig(t *testing.T) *rig {
	t.Helper()
	g := &rig{t: t, token: peer.NewToken()}
	replica, err := replicate.Open(t.Context(), replicate.Config{Dir: t.TempDir(), Self: catalog.Peer{Address: "localhost:1"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { replica.Close() })
	g.raft = &RaftLog{Members: &Members{Zone: "here"}, Link: g.open("SELF"), Replica: replica}
	g.raft.Members.Open(replica.Table)
	return g
}

// open opens the internal port of another node.
func (g *rig) open(id string) *peer.Link {
	g.t.Helper()
	l, err := peer.Listen(peer.Config{Listen: "localhost:0", Credentials: peer.FromToken(g.token, id), Self: func() peer.Hello { return peer.Hello{Cluster: "C", Node: id, Boot: "B", Level: catalog.NewestLevel} }})
	if err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(func() { l.Close() })
	return l
}
