package server

import (
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
)

func TestApplyKeepsApprovedWaivers(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		ms := z.add("m", 6, 1000)
		boss, dev := z.visitor("boss", true, z.nodes[0]), z.visitor("dev", false, z.nodes[1])
		pipeline := boss.at(z.nodes[2])

		const rules = "rules:\n- deny: example.com\n"
		apply := func(status int, q api.PolicyRequest, texts ...string) {
			body, _ := json.Marshal(q)
			pipeline.want(status, "POST /v1/policy", string(body), texts...)
		}
		approve := func(at *simNode, id, until string) {
			boss.at(at).want(http.StatusOK, "POST /v1/waivers/approve", fmt.Sprintf(`{"id":%q,"until":%q}`, id, until))
		}
		wantZip := func(i, status int) {
			visitor{t: z.t, node: z.nodes[2]}.want(status, "GET "+harness.ArtifactPath(ms[i], artifact.Zip), "")
		}
		apply(http.StatusOK, api.PolicyRequest{Text: rules})

		// Each approval races with a changed file, from another node and at another offset.
		for i, m := range ms {
			id := dev.ask(m)
			var both sync.WaitGroup
			both.Go(func() { approve(z.nodes[i%2], id, "1h") })
			time.Sleep(time.Duration(i) * 15 * time.Millisecond)
			apply(http.StatusOK, api.PolicyRequest{Text: fmt.Sprint(rules, "# ", i), KeepWaivers: true})
			both.Wait()
		}
		apply(http.StatusOK, api.PolicyRequest{Text: rules, KeepWaivers: true})
		for i := range ms {
			wantZip(i, http.StatusOK)
		}

		apply(http.StatusOK, api.PolicyRequest{Text: rules, KeepWaivers: true}, `"unchanged": true`)
		apply(http.StatusForbidden, api.PolicyRequest{Text: rules}, "would withdraw", ms[0].String(), "others")

		// A shorter waiver in the file does not stand in for an approved one.
		end := time.Now().Add(5 * time.Minute).UTC().Format(time.RFC3339)
		shorter := rules + "waivers:\n- {module: example.com, owner: a, reason: b, until: " + end + "}\n"
		apply(http.StatusForbidden, api.PolicyRequest{Text: shorter}, "would withdraw")
		apply(http.StatusOK, api.PolicyRequest{Text: shorter, KeepWaivers: true})
		z.sleep(6 * time.Minute)
		wantZip(0, http.StatusOK)

		// A waiver that an admin has withdrawn does not return.
		var current api.Policy
		if err := json.Unmarshal([]byte(pipeline.want(http.StatusOK, "GET /v1/policy", "")), &current); err != nil {
			z.t.Fatal(err)
		}
		apply(http.StatusOK, api.PolicyRequest{Text: rules, Replaces: &current.Version}, "withdraws the waiver")
		apply(http.StatusOK, api.PolicyRequest{Text: rules, KeepWaivers: true}, `"unchanged": true`)
		wantZip(0, http.StatusForbidden)
	})
}
