package cluster

import (
	"context"
	"fmt"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

// A bulk pull asks the nodes of the zone, the leader last. Only a blob's relay asks far nodes.
func TestBulkOrder(t *testing.T) {
	member := func(id string) peer.Member { return peer.Member{ID: id} }
	a, b, lead, far := member("a"), member("b"), member("lead"), member("far")
	first := map[string]int{}
	for i := range 300 {
		d := artifact.RefOf(fmt.Append(nil, i)).Digest
		order := bulkOrder(d, Route{Siblings: []peer.Member{a, lead, b}}, "lead")
		if len(order) != 3 || order[2].ID != "lead" {
			t.Fatalf("order = %v", order)
		}
		first[order[0].ID]++
		if got := bulkOrder(d, Route{Siblings: []peer.Member{a}, Relays: []peer.Member{b, a}, Far: []peer.Member{far}}, "lead"); len(got) != 2 {
			t.Errorf("a node that is no relay asks %v", got)
		}
		if got := bulkOrder(d, Route{Siblings: []peer.Member{a}, Far: []peer.Member{far, lead}}, "lead"); len(got) != 3 || got[0].ID != "a" || got[1].ID != "far" {
			t.Errorf("a relay asks %v", got)
		}
	}
	if first["a"] < 100 || first["b"] < 100 {
		t.Errorf("asked first: %v", first)
	}
}

// If there is no node to ask, the caller falls back to requesting each blob separately.
func TestBulkOfNobody(t *testing.T) {
	b := &bulkFetch{refs: make([]artifact.Ref, 2), sources: make([][]peer.Member, 2)}
	if left := b.round(context.Background(), []int{0, 1}, 0); len(left) != 0 || b.hadSource {
		t.Errorf("without anybody to ask: %v, %v", left, b.hadSource)
	}
}
