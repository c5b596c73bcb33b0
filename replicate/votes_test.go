package replicate

import (
	"fmt"
	"strings"
	"testing"

	"modmirror/replicate/catalog"
)

// votesOf parses nodes such as "a1v b1-": zone, id and flags. The first node leads.
func votesOf(text string) clusterView {
	v := clusterView{wantedVoters: 3, requiredSeq: 9, configSeq: 9}
	for _, f := range strings.Fields(text) {
		p := nodeState{Peer: catalog.Peer{ID: f[:2], Zone: f[:1], Role: catalog.RoleVoter, Member: true}, responsive: true, completeSeq: 9}
		for _, c := range f[2:] {
			switch c {
			case 'v':
				p.Voter = true
			case '-':
				p.responsive = false
			case '?':
				p.completeSeq = 8
			case '!':
				p.unhealthy = true
			case 'h':
				p.Demoted = true
			case 'r':
				p.Role = catalog.RoleReplica
			case 'o':
				p.Member = false
			case 'x':
				p.removed = true
			default:
				panic(f)
			}
		}
		v.nodes = append(v.nodes, p)
	}
	v.self = v.nodes[0].ID
	return v
}

func (s voteChange) String() string {
	text := strings.TrimSpace([]string{"stay", "drop", "promote", "demote", "move"}[s.action] + " " + s.node)
	if s.delayed {
		text += " after a while"
	}
	return text
}

func TestNextVote(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, nodes, moving, want string
	}{
		{"one of a zone without a voter", "a1v a2 b1", "", "promote b1"},
		{"it lacks a blob", "a1v a2 b1?", "", "promote a2"},
		{"it cannot do everything", "a1v b1! b2", "", "promote b2"},
		{"there is no other", "a1v b1!", "", "promote b1"},
		{"held back, a replica, no member, silent", "a1v b1h c1r d1o e1-", "", "stay"},
		{"a voter lacks what others had acked", "a1v a2v? b1", "", "stay"},
		{"a majority answers then", "a1v a2v- b1", "", "promote b1"},
		{"no majority answers then", "a1v- a2v- b1", "", "stay"},
		{"as many as wanted", "a1v b1v c1v c2", "", "stay"},
		{"removed", "a1v b1vx c1", "", "drop b1"},
		{"removed, and a vote is on its way", "a1v b1vx c1", "c1", "drop b1"},
		{"the leader is removed", "a1vx b1v c1v", "", "stay"},

		{"a crowded zone", "a1v a2v a3v b1", "", "move b1 after a while"},
		{"a difference of one", "a1v a2v b1v b2", "", "stay"},
		{"a voter is silent", "a1v a2v a3v- b1", "", "stay"},
		{"the other zone's node lacks a blob", "a1v a2v a3v b1?", "", "stay"},
		{"it is held back", "a1v a2v a3v b1h", "", "stay"},
		{"it is a replica", "a1v a2v a3v b1r", "", "stay"},
		{"it cannot do everything", "a1v a2v a3v b1!", "", "stay"},
		{"more voters than wanted", "a1v a2v a3v b1v", "", "stay"},

		{"on its way", "a1v a2v a3v b1", "b1", "promote b1"},
		{"to one that is not the next", "a1v a2v a3v b1 c1", "c1", "promote c1"},
		{"to one that lacks a blob", "a1v a2v a3v b1?", "b1", "move"},
		{"to nobody", "a1v a2v a3v b1", "z9", "move"},
		{"too few voters by now", "a1v a2v b1", "b1", "move"},
		{"a voter lacks what others had acked", "a1v a2v? a3v b1", "b1", "stay"},

		{"it has come", "a1v a2v a3v b1v", "b1", "demote a3"},
		{"it has come, and one of the crowded zone is silent", "a1v a2v- a3v b1v", "b1", "demote a2"},
		{"one of the crowded zone cannot do everything", "a1v a2v! a3v b1v", "b1", "demote a2"},
		{"who has got it lacks a blob", "a1v a2v a3v b1v?", "b1", "stay"},
		{"who has got it is silent", "a1v a2v a3v b1v-", "b1", "demote b1 after a while"},
		{"one of a third zone is silent", "a1v a2v c1v- b1v", "b1", "demote c1 after a while"},
		{"two are silent", "a1v a2v c1v- b1v-", "b1", "stay"},
		{"an operator has taken one away", "a1v a2v b1v", "b1", "move"},
		{"no zone is crowded any more", "a1v b1v c1v d1v", "d1", "move"},
	} {
		v := votesOf(tt.nodes)
		v.moveTarget = tt.moving
		if got := fmt.Sprint(nextChange(v)); got != tt.want {
			t.Errorf("%s: %s, moving %q: %s, want %s", tt.name, tt.nodes, tt.moving, got, tt.want)
		}
	}
	v := votesOf("a1v b1")
	if v.requiredSeq = -1; nextChange(v) != (voteChange{}) {
		t.Errorf("before it is known who holds every blob: %v", nextChange(v))
	}
}

// Five voters in three zones become 2, 2 and 1, in any order of joining. Within a zone, fit nodes
// come first.
func TestVotersSpread(t *testing.T) {
	t.Parallel()
	v := votesOf("a3v a1 a2 b1! b2 b3 c1 c2 c3")
	v.wantedVoters = 5
	var order []string
	for s := nextChange(v); s.action == actionPromote; s = nextChange(v) {
		order = append(order, s.node)
		for i := range v.nodes {
			v.nodes[i].Voter = v.nodes[i].Voter || v.nodes[i].ID == s.node
		}
	}
	if got, want := strings.Join(order, " "), "b2 c1 a1 b3"; got != want {
		t.Errorf("after a3 %s become voters, want %s", got, want)
	}
}
