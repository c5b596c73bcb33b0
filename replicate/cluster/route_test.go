package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

func ids(list []peer.Member) string {
	var out []string
	for _, m := range list {
		out = append(out, m.ID)
	}
	return strings.Join(out, " ")
}

// near returns a reachable node that accepts blobs. Its zone is the first letter of its name.
func near(id string) neighbour {
	return neighbour{peer.Member{ID: id, Zone: strings.TrimRight(id, "0123456789")}, true, true, false}
}

func nears(list ...string) (out []neighbour) {
	for _, id := range list {
		out = append(out, near(id))
	}
	return out
}

// relayOf returns the first relay that each node of a list chooses.
func relayOf(t *testing.T, d artifact.Digest, zone []string, far ...neighbour) string {
	t.Helper()
	var relay string
	for _, self := range zone {
		others := slices.DeleteFunc(slices.Clone(zone), func(o string) bool { return o == self })
		r := routeAmong(d, near(self), append(nears(others...), far...))
		first := self
		if len(r.Relays) > 0 {
			first = r.Relays[0].ID
		}
		if relay == "" {
			relay = first
		}
		if first != relay {
			t.Fatalf("%s takes %s for the relay, others %s", self, first, relay)
		}
		if len(r.Siblings)+min(1, len(r.Relays)) != len(others) || len(r.Far) != len(far) {
			t.Fatalf("%s asks siblings %s, relays %s, far %s", self, ids(r.Siblings), ids(r.Relays), ids(r.Far))
		}
	}
	return relay
}

// All nodes of a zone agree on a blob's relay, and each relays some blobs. If a node leaves, only
// its blobs get a new relay.
func TestRelayOfAZone(t *testing.T) {
	zone, counts := []string{"a1", "a2", "a3"}, map[string]int{}
	for i := range 300 {
		d := artifact.RefOf(fmt.Appendf(nil, "blob %d", i)).Digest
		relay := relayOf(t, d, zone, nears("b1", "c1")...)
		counts[relay]++
		if without := relayOf(t, d, zone[1:], nears("b1", "c1")...); relay != "a1" && without != relay {
			t.Errorf("the relay of a blob moves from %s to %s when another one goes", relay, without)
		}
	}
	for _, id := range zone {
		if counts[id] < 50 {
			t.Errorf("%s is the relay of %d of 300 blobs", id, counts[id])
		}
	}
}

// Without a reachable second zone there is no relay, and the nodes are asked in the given order.
func TestRouteWithoutRelays(t *testing.T) {
	d := artifact.RefOf([]byte("blob")).Digest
	silent := near("b1")
	silent.reachable = false
	gone := near("a3")
	gone.reachable = false
	for _, test := range []struct {
		name     string
		others   []neighbour
		siblings string
		far      string
	}{
		{"one zone", nears("a2", "a3", "a4"), "a2 a3 a4", ""},
		{"one zone, a node is gone", append(nears("a2"), gone), "a2", "a3"},
		{"the other zone is gone", append(nears("a2", "a3"), silent), "a2 a3", "b1"},
		{"alone in its zone", nears("b1", "c1"), "", "b1 c1"},
		{"alone", nil, "", ""},
	} {
		r := routeAmong(d, near("a1"), test.others)
		if ids(r.Siblings) != test.siblings || len(r.Relays) != 0 || ids(r.Far) != test.far {
			t.Errorf("%s: siblings %s, relays %s, far %s", test.name, ids(r.Siblings), ids(r.Relays), ids(r.Far))
		}
	}
}

// A leader in another zone shows that the zone can be reached, also before a probe does.
func TestRelaysOfAZoneThatComesBack(t *testing.T) {
	f := &fakeCluster{}
	f.add("a2", 0, Status{})
	f.add("b1", 0, Status{})
	f.seen[1].Healthy = false
	for leads, want := range map[bool]string{false: "", true: "a2"} {
		f.rows[1].Leader = leads
		if got := ids(f.members().Neighbours(false).Route(artifact.Digest{}).Relays); got != want {
			t.Errorf("b1 leads: %v; relays %q, want %q", leads, got, want)
		}
	}
}

// A node that accepts no blobs is no relay, and uses the others as relays.
func TestRelaysTakeBlobs(t *testing.T) {
	for i := range 50 {
		d := artifact.RefOf(fmt.Appendf(nil, "blob %d", i)).Digest
		full := near("a2")
		full.acceptsBlobs = false
		r := routeAmong(d, near("a1"), append([]neighbour{full}, nears("a3", "b1")...))
		if strings.Contains(ids(r.Relays), "a2") || !strings.Contains(ids(r.Siblings), "a2") {
			t.Fatalf("a node without room: siblings %s, relays %s", ids(r.Siblings), ids(r.Relays))
		}
		self := near("a1")
		self.acceptsBlobs = false
		if r := routeAmong(d, self, nears("a2", "a3", "b1")); len(r.Relays) != 2 {
			t.Fatalf("for a node without room: relays %s", ids(r.Relays))
		}
	}
}

// A blob is spread within the zone first. Each other zone gets one copy before any gets two.
func TestSpreadOrder(t *testing.T) {
	full, silent := near("a3"), near("b1")
	full.acceptsBlobs, silent.reachable = false, false
	slow := near("a2")
	slow.slow = true
	for _, test := range []struct {
		name   string
		others []neighbour
		want   string
	}{
		{"one zone", nears("a2", "a3"), "a2 a3"},
		{"five over three", nears("a2", "b1", "b2", "c1"), "a2 b1 c1 b2"},
		{"a zone of which one does not respond", []neighbour{near("a2"), near("b2"), near("c1"), silent}, "a2 b2 c1 b1"},
		{"a slow node", []neighbour{slow, near("a3"), near("b1")}, "a3 b1 a2"},
		{"a node without room", []neighbour{full, near("a2"), near("b1"), near("b2")}, "a2 b1 b2 a3"},
	} {
		if got := ids(spreadOrder("a", test.others)); got != test.want {
			t.Errorf("%s: %s, want %s", test.name, got, test.want)
		}
	}
}

// The copies form a quorum together with this node. If the voters are unknown, no number of copies
// suffices.
func TestSpreadTo(t *testing.T) {
	for _, test := range []struct {
		voters  string
		targets string
		need    int
	}{
		{"self", "", 0},
		{"self a1 a2", "a1 a2", 1},
		{"self a1 a2 b1 b2", "a1 a2 b1 b2", 2},
		{"a1 a2 b1", "a1 a2 b1", 2}, // this node does not vote
		{"", "", 1},
	} {
		f := &fakeCluster{}
		for _, id := range []string{"self", "a1", "a2", "b1", "b2"} {
			f.add(id, 0, Status{})
			f.rows[len(f.rows)-1].Voter = slices.Contains(strings.Fields(test.voters), id)
		}
		if targets, need := f.members().SpreadTargets(); ids(targets) != test.targets || need != test.need {
			t.Errorf("voters %q: %d of %q, want %d of %q", test.voters, need, ids(targets), test.need, test.targets)
		}
	}
}

// Among equally near voters, those that wait for a blob get it first, unless they are slow.
func TestSpreadToWaitingNodes(t *testing.T) {
	f := &fakeCluster{}
	for _, id := range []string{"self", "a0", "a1", "a2", "b1", "b2", "c1"} {
		status := Status{}
		if id == "a2" {
			status.Slow = "its disk is slow"
		}
		f.add(id, 0, status)
		f.rows[len(f.rows)-1].Voter = id != "b1"
	}
	for waiting, want := range map[string]string{"": "a0 a1 b2 c1 a2", "c1": "a0 a1 c1 b2 a2", "a1": "a1 a0 b2 c1 a2", "a2": "a0 a1 b2 c1 a2", "b1": "a0 a1 b2 c1 a2"} {
		if targets, _ := f.members().SpreadTargets(waiting); ids(targets) != want {
			t.Errorf("if %q waits: %q, want %q", waiting, ids(targets), want)
		}
	}
}

// A full or draining node is no relay, and is the last target of a spread.
func TestNeighboursFollowWhatNodesSay(t *testing.T) {
	f := &fakeCluster{}
	f.add("a1", 0, Status{NoBlobs: "its disk is full"})
	f.add("a2", time.Second, Status{Draining: true})
	f.add("a3", 2*time.Second, Status{})
	f.add("b1", 0, Status{})
	for i := range f.rows {
		f.rows[i].Voter = true
	}
	m := f.members()
	for i := range 50 {
		r := m.Neighbours(false).Route(artifact.RefOf(fmt.Appendf(nil, "blob %d", i)).Digest)
		if ids(r.Relays) != "a3" || ids(r.Siblings) != "a1 a2" || ids(r.Far) != "b1" {
			t.Fatalf("siblings %s, relays %s, far %s", ids(r.Siblings), ids(r.Relays), ids(r.Far))
		}
	}
	if targets, _ := m.SpreadTargets(); ids(targets[2:]) != "a1 a2" {
		t.Errorf("a blob goes to %s, want a1 and a2 last", ids(targets))
	}
}
