package cli

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client/login"
	"modmirror/replicate/cluster"
)

var lagging = api.Confirmation{Unconfirmed: []cluster.Unconfirmed{{Name: "n3", Answers: true}}}

// mirrorThatSends returns the URL of a mirror that has one response for all requests.
func mirrorThatSends[R any](t *testing.T, response R) string {
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(response)
	}))
	t.Cleanup(mirror.Close)
	return mirror.URL
}

// commandAt returns the arguments that run a command line at a mirror.
func commandAt(t *testing.T, url, line string) []string {
	return append(strings.Fields(line), "--server", url, "--token-file", configFileWith(t, "secret"))
}

func TestOnlyRestrictionsFailWhileANodeLags(t *testing.T) {
	const named, committed = "node n3 does not have this change", "the change is committed"
	at := func(url, line string) []string { return commandAt(t, url, line) }

	decided := mirrorThatSends(t, api.ShadowedReport{Confirmation: lagging})
	wantOutput(t, at(decided, "private disown example.com/m"), 1, named, committed)
	wantOutput(t, at(decided, "private adopt example.com/m"), 0, named)

	blocks := []api.Block{{Module: "example.com/m", Version: "v1.0.0", State: api.Blocked}}
	blocked := mirrorThatSends(t, api.BlocksReport{Blocks: blocks, Confirmation: lagging})
	wantOutput(t, at(blocked, "blocks --confirm"), 1, named, committed)
	wantOutput(t, at(blocked, "blocks --recheck example.com/m"), 1, named, committed)

	clean := mirrorThatSends(t, api.BlocksReport{Confirmation: lagging})
	wantOutput(t, at(clean, "blocks --recheck example.com/m"), 0)
}

func TestRevocationsAndRemovalsFailWhileAnEdgeIsSilent(t *testing.T) {
	const named, retire = "edge paris does not have this change", "modmirror token revoke paris$"
	silent := api.Confirmation{SilentEdges: []api.Edge{{Name: "paris", State: api.EdgeSilent}}}

	revoked := mirrorThatSends(t, api.Token{Name: "ci", Confirmation: silent})
	wantOutput(t, commandAt(t, revoked, "token revoke ci"), 1, named, retire, "modmirror who --client ci$")
	wantOutput(t, commandAt(t, revoked, "token rotate ci --overlap 0"), 1, named, "^mmt_", "modmirror who --client ci$")
	wantOutput(t, commandAt(t, revoked, "token edit ci --read a.example"), 1, named, "^token ci .* now reads")
	wantOutput(t, commandAt(t, revoked, "token edit ci"), 2, "set --read or --publish")

	// Revoking the edge's token would stop its other instance too.
	partly := api.Confirmation{SilentEdges: []api.Edge{{Name: "paris", State: api.EdgeCurrent, Running: 1, Silent: 1}}}
	removed := mirrorThatSends(t, api.Removal{Confirmation: partly})
	wantOutput(t, commandAt(t, removed, "remove example.com/m@v1.0.0 --reason secret --yes"), 1, named, "1 of the 2.*an hour.$")
}

func TestLogoutFailsWhileANodeLags(t *testing.T) {
	home := t.TempDir()
	for _, name := range []string{"HOME", "XDG_CONFIG_HOME", "AppData"} {
		t.Setenv(name, home)
	}
	t.Setenv("GOENV", filepath.Join(home, "env"))
	t.Setenv("NETRC", filepath.Join(home, "netrc"))
	t.Setenv("GO_TELEMETRY_CHILD", "2") // keeps the go command from writing to home in the background

	state := login.State{Logins: []login.Login{{URL: mirrorThatSends(t, api.Token{Confirmation: lagging}), Token: "t"}}}
	if err := state.Save(); err != nil {
		t.Fatal(err)
	}
	wantOutput(t, []string{"logout"}, 1, "You are logged out", "is committed, but not all nodes")
	wantOutput(t, []string{"logout"}, 0, "You are not logged in")
}

func TestRevocationOfACITokenPrintsItsReplacement(t *testing.T) {
	revoked := mirrorThatSends(t, api.Token{Name: "ci", Kind: "ci", Read: []string{"corp.example"}})
	wantOutput(t, commandAt(t, revoked, "token revoke ci"), 0, "modmirror token add ci --read corp.example --expires never$")
}
