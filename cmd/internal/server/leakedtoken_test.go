//go:build long

package server

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/replicate/catalog"
)

func TestLeakedTokenIsTracedAtNodesAndEdges(t *testing.T) {
	withRequestSite(t, "", func(s *requestSite) {
		edge, zip := s.edgeOf(s.a1), "GET "+zipPath(s.release("example.com/m", kib).Version)
		visitor{t: s.t, node: s.a2, secret: s.ci, from: "198.51.100.1:1"}.want(http.StatusOK, zip, "")
		visitor{t: s.t, node: s.a3, secret: s.ci, from: "198.51.100.2:1"}.want(http.StatusOK, "GET /v1/me", "")
		visitor{t: s.t, node: edge, secret: s.ci, from: "203.0.113.9:1"}.want(http.StatusOK, zip, "")
		time.Sleep(2 * time.Second) // until the edge has sent its ledger

		admin := s.adminAt(s.a2)
		admin.want(http.StatusOK, "POST /admin/tokens/revoke", "token=ci|confirmed=1", "search Downloads for the client ci")
		visitor{t: s.t, node: s.a2, secret: s.ci, from: "203.0.113.66:1"}.want(http.StatusUnauthorized, "GET /v1/me", "")

		for _, route := range []string{"/v1/who", "/who", "/admin/ledger"} {
			body := admin.want(http.StatusOK, "GET "+route+"?client=ci", "", "198.51.100.1", "198.51.100.2", "203.0.113.9")
			for _, text := range []string{"203.0.113.66", "missing", "no address"} {
				if strings.Contains(body, text) {
					s.t.Errorf("%s has %q:\n%s", route, text, body)
				}
			}
		}
	})
}

func TestRevocationsAndRemovalsNameASilentEdge(t *testing.T) {
	withRequestSite(t, "", func(s *requestSite) {
		edge, admin := s.edgeOf(s.a1), s.adminAt(s.a2)
		wantSilent := func(want int, v visitor, e *api.Spec, body string) {
			s.t.Helper()
			var c api.Confirmation
			s.must(json.Unmarshal([]byte(v.want(http.StatusOK, e.Pattern(), body)), &c))
			if len(c.SilentEdges) != want {
				s.t.Errorf("%s %s: got the silent edges %v, want %d", e.Path, body, c.SilentEdges, want)
			}
		}
		rotation := func(overlap int) string {
			_, hash := api.NewSecret("ci")
			return fmt.Sprintf(`{"name":"ci","hash":%q,"overlap":%d}`, hash, overlap)
		}
		const removal = `{"module":"example.com/m","version":"v1.0.0","reason":"secret","undo":%t}`

		wantSilent(0, admin, api.RotateToken.Spec, rotation(0))
		s.setLinkCut(edge, s.a1, true)
		time.Sleep(2 * time.Minute)

		wantSilent(1, admin, api.RotateToken.Spec, rotation(0))
		wantSilent(0, admin, api.RotateToken.Spec, rotation(60))
		wantSilent(1, admin, api.Remove.Spec, fmt.Sprintf(removal, false))
		wantSilent(0, admin, api.Remove.Spec, fmt.Sprintf(removal, true))
		wantSilent(0, admin, api.ApplyPolicy.Spec, `{"text":"rules: []"}`)
		wantSilent(1, admin, api.RevokeToken.Spec, `{"token":"ci"}`)
		wantSilent(1, admin, api.RevokePerson.Spec, `{"person":"dev@example.com"}`)

		s.addToken(s.a1, catalog.Token{Name: "other"})
		s.adminAt(s.a1).want(http.StatusOK, "POST /admin/tokens/revoke", "token=other|confirmed=1",
			"Edge edge does not have this change", "modmirror token revoke edge")
		wantSilent(0, admin, api.RevokeToken.Spec, `{"token":"edge"}`)
		wantSilent(0, admin, api.Remove.Spec, fmt.Sprintf(removal, false))
	})
}
