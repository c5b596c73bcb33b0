package server

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/mirrortest/poll"
)

// A node that is cut off keeps its policy, also for zips that it would pass through uncommitted.
// The clock is simulated.
func TestPolicyDuringAPartition(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 1, func(n *simNode) { n.sim.loss = config.LossPassThrough }, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		lead, ms := z.lead().node, z.add("m", 2, 1000)
		cut := z.nodes[(lead.number+1)%3]
		deny := func(m module.Version) {
			body := api.PolicyRequest{Text: fmt.Sprintf("rules: [{deny: %s, versions: %s}]", m.Path, m.Version)}
			r := httptest.NewRequest(http.MethodPost, "/v1/policy", nil)
			if _, err := lead.serving().n.policy.Apply(api.Request{Request: r, Caller: &auth.Reader{Name: "security"}}, body); err != nil {
				t.Errorf("deny %s: %v", m, err)
			}
			z.sleep(time.Second)
		}
		want := func(m module.Version, status int, nodes ...*simNode) {
			t.Helper()
			for _, n := range nodes {
				if a, _ := n.serving().ask(harness.ArtifactPath(m, artifact.Zip)); a.status != status {
					t.Errorf("%s at node %d: %d, want %d: %.200q", m, n.number, a.status, status, a.body)
				}
			}
		}
		deny(ms[0])
		want(ms[0], http.StatusForbidden, z.nodes...)

		z.cutOff(cut.zone)
		z.sleep(30 * time.Second)
		deny(ms[1])
		want(ms[1], http.StatusForbidden, lead)
		want(ms[0], http.StatusForbidden, cut)
		want(ms[1], http.StatusOK, cut)

		z.net.heal()
		z.sleep(2 * time.Minute)
		want(ms[1], http.StatusForbidden, z.nodes...)
		want(ms[0], http.StatusOK, z.nodes...)
		z.awaitAll()
	})
}

// A script may apply its policy as soon as a new cluster has a leader. The feature level is still 1
// then, although no node needs an upgrade.
func TestPolicyInTheFirstSecondOfACluster(t *testing.T) {
	apply := func(n *simNode) error {
		isFounded := func() bool { l := n.serving(); return l != nil && l.n.replica.Cluster() != "" }
		if !poll.WaitUntil(time.Minute, isFounded) {
			return errors.New("no leader has founded the cluster")
		}

		r := httptest.NewRequest(http.MethodPost, "/v1/policy", nil)
		body := api.PolicyRequest{Text: "rules: [{licenses: [MIT]}]"}
		_, err := n.serving().n.policy.Apply(api.Request{Request: r, Caller: &auth.Reader{Name: "script"}}, body)
		return err
	}

	var applied chan error
	applyDuringStart := func(n *simNode) {
		if n.number == 0 {
			applied = make(chan error, 1)
			go func() { applied <- apply(n) }()
		}
	}
	inZones(t, 1, applyDuringStart, func(z *zones) {
		if err := <-applied; err != nil {
			z.t.Errorf("apply the policy: %v", err)
		}
	})
}

func TestPolicyTestNamesVersionsWhoseRowsAreCut(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 1, nil, func(z *zones) {
		const versions = 20_000
		n, client := z.nodes[0].serving().n, strings.Repeat("x", 500)
		for i := range versions {
			mv := module.Version{Path: "example.com/m", Version: fmt.Sprintf("v1.%d.0", i)}
			n.ledger.Own().Record(client, mv, "", time.Now())
		}

		r := api.Request{Request: httptest.NewRequest(http.MethodPost, "/v1/policy", nil), Caller: &auth.Reader{}}
		report, err := n.policy.Test(r, api.PolicyRequest{Text: "rules: [{deny: example.com}]", Test: true})
		if err != nil || len(report.Refused) >= versions || len(report.NewlyRefused) != versions {
			z.t.Errorf("got %d new refusals, %d rows, %v; want %d new refusals and fewer rows",
				len(report.NewlyRefused), len(report.Refused), err, versions)
		}
	})
}
