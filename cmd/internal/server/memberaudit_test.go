package server

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/replicate/catalog"
)

func TestChangesOfMembersAreAudited(t *testing.T) {
	mayVote := func(n *simNode) { n.extra = append(n.extra, "--role=voter") }
	inZones(t, 2, mayVote, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		leader := z.lead()
		request := func(verb string, n *simNode) error {
			r := httptest.NewRequestWithContext(leader.ctx, http.MethodPost, "/", nil)
			change := api.MemberChange{Verb: verb, ID: n.serving().n.replica.ID(), By: "ada@laptop"}
			_, err := operator{leader.n}.changeMembers(api.Request{Request: r}, change)
			return err
		}
		change := func(verb string, n *simNode) {
			if err := request(verb, n); err != nil {
				z.t.Errorf("%s %s: %v", verb, n.name, err)
			}
		}

		founders, joiners := z.nodes[:3], z.nodes[3:]
		for _, n := range joiners {
			z.wantAudits(catalog.ActionNodeAdd, "node add "+n.name, 1)
		}

		t.Log("a refused request, and one without an effect, get no entry")
		i := slices.IndexFunc(founders, func(n *simNode) bool { return n != leader.node })
		voter, spare := founders[i], joiners[i] // they share a zone
		if err := request("demote", leader.node); err == nil {
			z.t.Error("the leader has demoted itself")
		}
		change("promote", voter)
		z.wantAudits("node", "ada@laptop", 0)

		t.Log("the leader replaces a demoted voter by itself")
		change("demote", voter)
		change("demote", voter)
		z.sleep(time.Minute)
		z.wantAudits(catalog.ActionNodeDemote, "ada@laptop node demote "+voter.name, 1)
		z.wantAudits(catalog.ActionNodePromote, "node "+leader.node.label()+" node promote "+spare.name, 1)

		change("promote", voter)
		change("remove", spare)
		z.wantAudits(catalog.ActionNodePromote, "ada@laptop node promote "+voter.name, 1)
		z.wantAudits(catalog.ActionNodeRemove, "ada@laptop node remove "+spare.name, 1)
	})
}
