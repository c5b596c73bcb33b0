package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"modmirror/cmd/internal/api"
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
