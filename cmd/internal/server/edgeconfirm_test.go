//go:build long

package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

func (s *transferSite) setLinkCut(a, b *simNode, isCut bool) {
	s.net.setCut(a.ip, b.ip, isCut)
	s.net.setCut(b.ip, a.ip, isCut)
}

// restartAll stops all given nodes, and then starts them again.
func (s *transferSite) restartAll(nodes ...*simNode) {
	for _, n := range nodes {
		n.stop()
	}
	for _, server := range s.servers[:len(nodes)] { // the nodes were started first
		s.must(server.Close())
	}

	for _, n := range nodes {
		s.start(n)
	}
	for _, n := range nodes {
		if !waitOnFakeClock(func() bool { return n.serving() != nil }) {
			s.t.Fatalf("%s does not serve", n.name)
		}
	}
}

// wantConfirmed sends a change, and checks how many edges have not confirmed it, and how long it took.
func (v visitor) wantConfirmed(e *api.Spec, body string, silent int, within time.Duration) {
	v.t.Helper()
	began := time.Now()

	var c api.Confirmation
	if err := json.Unmarshal([]byte(v.want(http.StatusOK, e.Pattern(), body)), &c); err != nil {
		v.t.Fatal(err)
	}
	if took := time.Since(began); len(c.SilentEdges) != silent || took > within {
		v.t.Errorf("%s: got the silent edges %v after %v, want %d within %v", body, c.SilentEdges, took, silent, within)
	}
}

func wantEdgeState(t *testing.T, n *simNode, want string) {
	t.Helper()
	time.Sleep(2 * time.Second) // until the node asks its peers again
	if got := n.serving().n.edges.List(t.Context()); got[0].State != want {
		t.Errorf("%s says that the edge is %v, want %s", n.name, got[0], want)
	}
}

func TestChangeIsInForceAtAnEdgeWhenItsRequestReturns(t *testing.T) {
	withRequestSite(t, "", func(s *requestSite) {
		edge, admin := s.edgeOf(s.a1), s.adminAt(s.a2)
		client := visitor{t: s.t, node: edge, secret: s.ci}
		const soon = 2 * time.Second

		// The changes meet the edge's polls in different phases.
		for i := range 8 {
			mv := s.release(fmt.Sprint("example.com/m", i), kib).Version
			client.want(http.StatusOK, "GET "+zipPath(mv), "")
			time.Sleep(time.Duration(i) * 870 * time.Millisecond)

			admin.wantConfirmed(api.Remove.Spec, fmt.Sprintf(`{"module":%q,"version":%q,"reason":"x"}`, mv.Path, mv.Version), 0, soon)
			client.want(http.StatusForbidden, "GET "+zipPath(mv), "")
		}

		admin.wantConfirmed(api.EditToken.Spec, `{"name":"edge","read":["a.example"]}`, 0, soon)
		if got := edge.serving().n.rules.centreRules.Current().Read; !slices.Equal(got, []string{"a.example"}) {
			s.t.Errorf("after the edit of its token, the edge may read %q", got)
		}

		wantAccess := func(want error) {
			s.t.Helper()
			r := httptest.NewRequest(http.MethodGet, "/", nil)
			r.SetBasicAuth("", s.ci)
			if err := edge.serving().n.logins.Access.May(r, "a.example/m"); !errors.Is(err, want) {
				s.t.Errorf("the edge gives the token %v, want %v", err, want)
			}
		}
		wantAccess(nil)
		admin.wantConfirmed(api.EditToken.Spec, `{"name":"ci","read":["b.example"]}`, 0, soon)
		wantAccess(artifact.ErrPolicy)
		admin.wantConfirmed(api.RevokeToken.Spec, `{"token":"ci"}`, 0, soon)
		wantAccess(artifact.ErrLogin)

		_, hash := api.NewSecret("edge")
		admin.wantConfirmed(api.RotateToken.Spec, fmt.Sprintf(`{"name":"edge","hash":%q}`, hash), 0, 2*soon)
		if status := edge.serving().n.reporter.status(s.t.Context()).Centre; !status.Revoked {
			s.t.Errorf("after the rotation of its token, the edge has the status %+v, want it revoked", status)
		}
		wantEdgeState(s.t, s.a2, api.EdgeSilent)
	})
}

func TestEdgeWhoseLinkHasJustBrokenIsSilentUntilItConfirms(t *testing.T) {
	withRequestSite(t, "", func(s *requestSite) {
		edge := s.edgeOf(s.a1)
		s.setLinkCut(edge, s.a1, true)
		s.adminAt(s.a2).wantConfirmed(api.RevokeToken.Spec, `{"token":"ci"}`, 1, 12*time.Second)
		wantEdgeState(s.t, s.a3, api.EdgeSilent)

		s.setLinkCut(edge, s.a1, false)
		time.Sleep(40 * time.Second)
		wantEdgeState(s.t, s.a2, api.EdgeCurrent)
		wantEdgeState(s.t, s.a3, api.EdgeCurrent)
	})
}

func TestRotationOfItsOwnTokenNamesAnUnreachableEdge(t *testing.T) {
	for name, tt := range map[string]struct {
		cutFor          time.Duration // zero if the link works
		overlap, silent int
		within          time.Duration
	}{
		"the link has just broken":     {cutFor: time.Millisecond, silent: 1, within: 12 * time.Second},
		"the link broke long ago":      {cutFor: 2 * time.Minute, silent: 1, within: 12 * time.Second},
		"an overlap, and no link":      {cutFor: 2 * time.Minute, overlap: 3600, silent: 1, within: time.Second},
		"an overlap, and a valid link": {overlap: 3600, within: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withRequestSite(t, "", func(s *requestSite) {
				s.setLinkCut(s.edgeOf(s.a1), s.a1, tt.cutFor > 0)
				time.Sleep(tt.cutFor)

				_, hash := api.NewSecret("edge")
				rotation := fmt.Sprintf(`{"name":"edge","hash":%q,"overlap":%d}`, hash, tt.overlap)
				s.adminAt(s.a2).wantConfirmed(api.RotateToken.Spec, rotation, tt.silent, tt.within)
			})
		})
	}
}

// Such an edge still serves public modules, and gets no new rules.
func TestLockedOutEdgeConfirmsNoOtherChange(t *testing.T) {
	withRequestSite(t, "", func(s *requestSite) {
		s.edgeOf(s.a1)
		admin := s.adminAt(s.a2)
		_, hash := api.NewSecret("edge")
		admin.wantConfirmed(api.RotateToken.Spec, fmt.Sprintf(`{"name":"edge","hash":%q}`, hash), 0, 4*time.Second)
		admin.wantConfirmed(api.Remove.Spec, `{"module":"example.com/m","version":"v1.0.0","reason":"x"}`, 1, 12*time.Second)
	})
}

func TestRevokedEdgeTokenGetsNoAllClear(t *testing.T) {
	withRequestSite(t, "", func(s *requestSite) {
		const omitted = "with an edge's own token are omitted"
		admin := s.adminAt(s.a2)
		hasNote := func(path string) bool { return strings.Contains(admin.want(http.StatusOK, "GET "+path, ""), omitted) }
		if hasNote("/v1/who") {
			s.t.Error("a mirror that never had an edge has the note about edges")
		}

		s.edgeOf(s.a1)
		visitor{t: s.t, node: s.a1, secret: s.ci}.want(http.StatusOK, "GET "+zipPath(s.release("example.com/m", kib).Version), "")
		admin.want(http.StatusOK, "POST /admin/tokens/revoke", "token=edge|confirmed=1", "can serve its stored modules")

		for _, route := range []string{"/v1/who", "/who", "/admin/ledger"} {
			for query, want := range map[string]bool{"?q=example.com/m": true, "?client=edge": true, "?client=ci": false} {
				if got := hasNote(route + query); got != want {
					s.t.Errorf("%s%s has the note: %v, want %v", route, query, got, want)
				}
			}
		}
	})
}

func TestRestartedPrimaryKnowsItsEdges(t *testing.T) {
	for name, tt := range map[string]struct {
		before func(s *transferSite, primary, edge *simNode)
		silent int
		within time.Duration
	}{
		"the link works":  {func(*transferSite, *simNode, *simNode) {}, 0, 6 * time.Second},
		"the link is cut": {func(s *transferSite, primary, edge *simNode) { s.setLinkCut(primary, edge, true) }, 1, 12 * time.Second},
		"the edge has stopped": {
			func(_ *transferSite, _, edge *simNode) { edge.stop() }, 0, 100 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			withTransfers(t, func(s *transferSite) {
				primary := s.single()
				admin := visitor{t: s.t, node: primary, secret: s.addToken(primary, catalog.Token{Name: "ops", Admin: true})}
				s.addToken(primary, catalog.Token{Name: "ci"})
				tt.before(s, primary, s.edgeOf(primary))

				s.restartAll(primary)
				time.Sleep(time.Second) // until it leads again
				admin.wantConfirmed(api.RevokeToken.Spec, `{"token":"ci"}`, tt.silent, tt.within)
			})
		})
	}
}

// A restored node has only the catalog.
func TestFirstPollOfAnEdgeIsCommitted(t *testing.T) {
	withRequestSite(t, "", func(s *requestSite) {
		s.edgeOf(s.a1)
		wantUsed(s.t, s.a3, "edge", time.Now())
	})
}

func wantUsed(t *testing.T, n *simNode, name string, at time.Time) {
	t.Helper()
	token, err := n.serving().n.replica.Catalog.TokenByID(t.Context(), catalog.TokenID(name))
	if want := at.Truncate(24 * time.Hour); err != nil || !token.Used.Equal(want) {
		t.Errorf("the token %s was last used on %v (%v), want %v", name, token.Used, err, want)
	}
}

func TestLastUseSurvivesACleanRestartOfAllNodes(t *testing.T) {
	withRequestSite(t, "", func(s *requestSite) {
		nodes := []*simNode{s.a1, s.a2, s.a3} // the last one stops without a quorum
		for _, n := range nodes {
			secret := s.addToken(n, catalog.Token{Name: n.name})
			visitor{t: s.t, node: n, secret: secret}.want(http.StatusOK, "GET /v1/me", "")
		}

		s.restartAll(nodes...)
		time.Sleep(15 * time.Second) // for an election
		for _, n := range nodes {
			wantUsed(s.t, s.a1, n.name, time.Now())
		}
	})
}

func TestEditOfATokenRefusesBadInput(t *testing.T) {
	withRequestSite(t, "", func(s *requestSite) {
		s.addToken(s.a1, catalog.Token{Name: "site", Edge: true})
		admin, route := s.adminAt(s.a1), api.EditToken.Pattern()

		admin.want(http.StatusBadRequest, route, `{"name":"ci"}`, "publish")
		admin.want(http.StatusBadRequest, route, `{"name":"ci","read":["a["]}`, "pattern")
		admin.want(http.StatusForbidden, route, `{"name":"cj","read":[]}`, "there is no token")
		admin.want(http.StatusForbidden, route, `{"name":"site","publish":["a.example"]}`, "cannot publish")
		admin.want(http.StatusForbidden, route, fmt.Sprintf(`{"name":"ci","read":["a.b/%s"]}`, strings.Repeat("a", 1100)))
		visitor{t: s.t, node: s.a1, secret: s.ci}.want(http.StatusForbidden, route, `{"name":"ci","read":["*"]}`)

		admin.want(http.StatusOK, route, `{"name":"ci","read":["typo.example"]}`, "typo.example matches no private modules")
	})
}
