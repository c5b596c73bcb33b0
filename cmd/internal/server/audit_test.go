package server

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/mirror/base/report/problem"
	"modmirror/replicate/catalog"
)

func TestAuditPageAndAPIFilterAndPage(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		boss := z.visitor("boss", true, z.nodes[0])
		for i := 2; i <= 111; i++ {
			a := catalog.Audit{Time: time.Now(), Actor: "person a&b", Action: catalog.ActionRemove, Reason: fmt.Sprintf("<i>(%d)", i)}
			if err := boss.node.serving().n.replica.Proposer.Audit(z.t.Context(), a); err != nil {
				z.t.Error(err)
			}
		}

		const page = "/admin/audit?actor=a%26b"
		for _, tt := range []struct {
			path       string
			has, lacks []string
		}{
			{page, []string{"(111)", "(12)", page + "&before=12"}, []string{"(11)", "Newer entries"}},
			{page + "&before=12", []string{"(11)", "(2)", page + "&after=11"}, []string{"(12)", "boss reads", "Older entries"}},
			{page + "&after=11", []string{"(111)", "(12)"}, []string{"Newer entries"}},
			{page + "&after=5", []string{"(105)", "(6)", page + "&after=105"}, []string{"(106)"}},
			{page + "&until=1d", []string{"No entry"}, nil},
			{"/v1/audit?after=7&limit=2", []string{`"number": 8,`, "(9)"}, []string{"(7)", "(10)"}},
			{"/v1/audit?action=token&since=1d", []string{"token add"}, []string{"remove"}},
			{"/v1/audit?after=111", []string{"[]"}, nil},
		} {
			body := boss.want(200, "GET "+tt.path, "", tt.has...)
			for _, text := range tt.lacks {
				if strings.Contains(body, text) {
					z.t.Errorf("%s: got %q, want a response without it", tt.path, text)
				}
			}
		}

		for _, query := range []string{"after=-1", "after=9223372036854775807", "before=x", "limit=1001", "since=yesterday", "since=1d&until=2d"} {
			boss.want(400, "GET /v1/audit?"+query, "")
		}
		boss.want(400, "GET /admin/audit?since=soon", "", "want a date", `value="soon"`)
	})
}

func TestAuditProblemComesBeforeTheFirstDrop(t *testing.T) {
	for stored, want := range map[int64]int{799_999: 0, 800_000: 1, 1_000_000: 1} {
		var got problem.List
		addAuditProblems(&got, catalog.AuditSummary{Actions: []catalog.ActionCount{{Action: catalog.ActionTokenAdd, Stored: stored}}})
		if len(got) != want {
			t.Errorf("%d entries: got the problems %v, want %d", stored, got, want)
		}
	}
}

func TestAuditPeriodIs400DaysByDefault(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		ctx, replica := z.t.Context(), z.nodes[0].serving().n.replica
		add := func(age time.Duration, action, reason string) {
			a := catalog.Audit{Time: time.Now().Add(-age), Actor: "root@host", Action: action, Reason: reason}
			if err := replica.Proposer.Audit(ctx, a); err != nil {
				z.t.Error(err)
			}
		}

		const keep = 400 * 24 * time.Hour
		add(keep+time.Hour, catalog.ActionRemove, "expired")
		add(keep-time.Hour, catalog.ActionRemove, "kept")
		var writers sync.WaitGroup
		for i := range 50 { // the newest 1,000 entries never expire
			writers.Go(func() {
				for j := range 20 {
					add(time.Duration(i), catalog.ActionTokenAdd, fmt.Sprint(i, j))
				}
			})
		}
		writers.Wait()

		for _, node := range z.nodes {
			node.serving().n.expireAudits(ctx)
		}
		z.sleep(time.Second)

		got, err := replica.Catalog.SearchAudits(ctx, catalog.AuditFilter{Action: catalog.ActionRemove})
		if err != nil || len(got) != 1 || got[0].Reason != "kept" {
			z.t.Errorf("got the removals %v, %v, want only the younger one", got, err)
		}
	})
}
