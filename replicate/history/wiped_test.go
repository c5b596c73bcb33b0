package history

import "testing"

func TestWipedMachineIsForgottenWithoutDecision(t *testing.T) {
	old, ours := firstData().State, firstData().State
	ours.Cluster, ours.Ancestors = "B", []string{old.Cluster}
	later := withTokens("t0", newToken("t1"), newToken("t2"))
	later.Cluster, later.Index = old.Cluster, old.Index+1

	at := func(address string, s State) Event { return PeerSeen{Node{Address: address}, "", ours, s} }
	heard := func(s State) Event { return MemberHeard{Seen: Next(Facts{}, at("n1", s)).Seen} }

	for _, tt := range []struct {
		name            string
		events          []Event
		rivals, refused int
	}{
		{"wiped", []Event{at("n1", old), at("n1", ours)}, 0, 0},
		{"a member still reports it", []Event{at("n1", old), at("n1", ours), heard(old)}, 0, 0},
		{"this node is the wiped one", []Event{Polled{Address: "n1"}, heard(old)}, 0, 0},
		{"one of two is wiped", []Event{at("n1", old), at("n2", old), at("n1", ours)}, 1, 0},
		{"it had a change", []Event{at("n1", later), at("n1", ours)}, 1, 1},
		{"a member knows of a change", []Event{at("n1", old), at("n1", ours), heard(later)}, 1, 1},
		{"it had only moved", []Event{at("n1", old), at("n1", ours), at("n9", old)}, 1, 0},
		{"its disk is back", []Event{at("n1", old), at("n1", ours), at("n1", old)}, 1, 0},
		{"another machine has a change", []Event{at("n1", old), at("n1", ours), at("n2", later)}, 1, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var f Facts
			for _, e := range tt.events {
				f = Next(Next(f, e), Applied{ours})
				if ended := Decide(f).Ended; len(ended) > 0 {
					t.Fatalf("Ended = %q, want no decision", ended)
				}
			}

			if v := Decide(f); len(v.Rivals) != tt.rivals || len(v.Refuse.Tokens) != tt.refused {
				t.Errorf("got %d histories and %d refused tokens, want %d and %d",
					len(v.Rivals), len(v.Refuse.Tokens), tt.rivals, tt.refused)
			}
		})
	}
}
