package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"modmirror/cmd/internal/api"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
)

func TestPolicyApplyReplacesOnlyTheNamedVersion(t *testing.T) {
	apply := "policy apply " + configFileWith(t, "rules: []")
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := api.PolicyRequest{Replaces: new(int64(99))}
		_ = json.NewDecoder(r.Body).Decode(&q)
		_ = json.NewEncoder(w).Encode(api.Policy{Version: *q.Replaces + 1})
	}))
	defer echo.Close()

	wantOutput(t, commandAt(t, echo.URL, apply), 0, "policy 100 is in force")
	wantOutput(t, commandAt(t, echo.URL, apply+" --replaces 0"), 0, "policy 1 is in force")
	wantOutput(t, commandAt(t, echo.URL, apply+" --replaces -1"), 2, "policy show")

	unchanged := mirrorThatSends(t, api.Policy{Version: 7, Unchanged: true})
	wantOutput(t, commandAt(t, unchanged, apply+" --replaces 7"), 0, "is unchanged")
	wantOutput(t, commandAt(t, unchanged, apply+" --replaces 6"), 1, "version 7 is in force, not 6")

	wantOutput(t, commandAt(t, mirrorThatSends(t, api.Policy{}), "policy show"), 0, "^policy 0")
}

func TestKeepWaiversIsNotSentToAnOlderRelease(t *testing.T) {
	apply := "policy apply --keep-waivers " + configFileWith(t, "rules: []")
	for name, tt := range map[string]struct {
		level replicate.Level
		exit  int
		want  string
	}{
		"this node is older":  {replicate.Level{Now: 24, Newest: 24}, 1, "older release"},
		"a peer is older":     {replicate.Level{Now: 24, Newest: 25, Waits: []string{"b"}}, 1, "older release"},
		"the rollback window": {replicate.Level{Now: 24, Newest: 25}, 0, "is in force"},
		"a later upgrade":     {replicate.Level{Now: 25, Newest: 26, Waits: []string{"b"}}, 0, "is in force"},
	} {
		t.Run(name, func(t *testing.T) {
			wantOutput(t, commandAt(t, mirrorThatSends(t, cluster.View{Level: tt.level}), apply), tt.exit, tt.want)
		})
	}
}
