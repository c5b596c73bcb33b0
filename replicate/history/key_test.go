package history

import (
	"encoding/json"
	"testing"
	"time"
)

func keyAt(verifier string, hour int, retired ...string) *Key {
	return &Key{Verifier: verifier, Made: time.Date(2026, 3, 4, hour, 0, 0, 0, time.UTC), Retired: retired}
}

func TestWhichKeyIsLater(t *testing.T) {
	for _, tt := range []struct {
		name         string
		ours, theirs *Key
		want         bool
	}{
		{"the same", keyAt("a", 1), keyAt("a", 2), false},
		{"replaced there", keyAt("a", 1), keyAt("b", 2, "a"), true},
		{"replaced there, by a clock that is behind", keyAt("a", 2), keyAt("b", 1, "a"), true},
		{"replaced here, by a clock that is behind", keyAt("b", 1, "a"), keyAt("a", 2), false},
		{"replaced there by an older release", keyAt("a", 1), keyAt("b", 2), true},
		{"replaced on both sides, last there", keyAt("b", 2, "a"), keyAt("c", 3, "a"), true},
		{"replaced on both sides, last here", keyAt("c", 3, "a"), keyAt("b", 2, "a"), false},
		{"made only there", &Key{}, keyAt("a", 1), true},
		{"made only here", keyAt("a", 1), &Key{}, false},
		{"unknown here", nil, keyAt("a", 1), false},
		{"unknown there", keyAt("a", 1), nil, false},
	} {
		if got := Lacks(State{Key: tt.ours}, State{Key: tt.theirs}).SigningKey; got != tt.want {
			t.Errorf("a key that is %s: SigningKey = %v, want %v", tt.name, got, tt.want)
		}
	}
}

func TestKeyOfAnotherMirrorIsNotLater(t *testing.T) {
	if c := Lacks(State{Cluster: "A", Key: keyAt("a", 1)}, State{Cluster: "X", Key: keyAt("x", 2)}); c.SigningKey {
		t.Errorf("Lacks() = %+v, want no key", c)
	}
}

func TestRestoreTakesTheLatestKeyInAnyOrder(t *testing.T) {
	backup := State{Cluster: "A", Key: keyAt("a", 9)}
	found := func(key *Key) Found {
		return Found{Ours: backup, Theirs: State{Cluster: "A", Key: key}, Continues: true}
	}
	// The times are useless, and an older release has made the second key.
	second, third := found(keyAt("b", 8)), found(keyAt("c", 7, "b"))

	for _, order := range [][]Found{{second, third}, {third, second}} {
		r := NewRestore(backup)
		for _, f := range order {
			r.Withdraw(f)
		}
		if got := r.Withdrawn().Rules.Key; got == nil || got.New.Verifier != "c" {
			t.Errorf("with the key %s first, the change is %+v, want the key c", order[0].Theirs.Key.Verifier, got)
		}
	}
}

// Members exchange their sightings until these stop changing.
func TestMemberOfLastReleaseChangesNoSighting(t *testing.T) {
	self, other := State{Cluster: "A"}, State{Cluster: "B", Ancestors: []string{"A"}, Index: 5, Key: keyAt("b", 2, "a")}
	f := Next(Facts{Self: self}, PeerSeen{Node: Node{Address: "b"}, Ours: self, Theirs: other})

	var relayed Sightings
	const withoutKey = `{"peers": [{"cluster": "B", "index": 5, "ancestors": ["A"], "nodes": [{"address": "b"}]}]}`
	if err := json.Unmarshal([]byte(withoutKey), &relayed); err != nil {
		t.Fatal(err)
	}
	if got := Next(f, MemberHeard{Seen: relayed}).Seen; got.Digest() != f.Seen.Digest() {
		t.Errorf("the sightings are %+v, want %+v", got, f.Seen)
	}
}
