package membership

import (
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server/listener"
	"modmirror/mirror"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// Raft connects while the catalog is still opening, so the hello must already name this boot. A
// node that cannot name its boot yet is refused temporarily, and is not treated as a clone.
func TestHelloWhileOpening(t *testing.T) {
	dir := t.TempDir()
	open := func(starts uint64) (*Membership, *replicate.Node) {
		t.Helper()
		n, err := Open(t.Context(), Config{
			Settings: config.Node{DataDir: dir, Cluster: config.Cluster{PeerListen: "localhost:0", NodeName: "n"}},
			Members:  new(cluster.Members),
			Port:     new(listener.Port),
			Identity: new(atomic.Pointer[replicate.Identity]),
			Replica:  new(atomic.Pointer[replicate.Node]),
			Mirror:   new(atomic.Pointer[mirror.Mirror]),
			Alarm:    t.Logf,
			Log:      slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { n.Close() })
		if h := n.hello(); h.Starts != 0 || h.Boot != n.boot {
			t.Fatalf("before its directory is open the node says it is start %d, boot %s", h.Starts, h.Boot)
		}
		c := replicate.Config{Dir: dir}
		n.ConfigureCatalog(&c)
		r, err := replicate.Open(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { r.Close() })
		if h := n.hello(); h.Starts != starts || h.Boot != r.Registration.Self().Boot {
			t.Errorf("the node says it is start %d, boot %s; want %d, %s", h.Starts, h.Boot, starts, r.Registration.Self().Boot)
		}
		return n, r
	}
	_, r := open(1)
	if err := r.Close(); err != nil {
		t.Fatal(err)
	}
	n, r := open(2)
	n.config.Replica.Store(r)
	n.config.Members.Open(r.Table)
	deadline := time.After(30 * time.Second)
	for {
		wake := r.Catalog.Wake()
		if n.config.Members.Find(func(p catalog.Peer) bool { return p.Starts == 2 }).Node != "" {
			break
		}
		select {
		case <-wake:
		case <-deadline:
			t.Fatal("the node does not register")
		}
	}
	h := n.hello()
	if h.Starts != 2 || announcedStarts(2, false) != 0 {
		t.Errorf("the node says it is start %d, and %d on a full disk; want 2 and none", h.Starts, announcedStarts(2, false))
	}
	h.Role, h.Name, h.Earlier, h.Boot = config.RoleVoter, "n", h.Boot, "another"
	for starts, want := range map[uint64]peer.Class{0: peer.Starting, 1: peer.Clone, 2: peer.Clone, 3: ""} {
		h.Starts = starts
		if got := peer.ClassOf(n.checkPeer(h)); got != want {
			t.Errorf("one of start %d is refused as %q, want %q", starts, got, want)
		}
	}
}
