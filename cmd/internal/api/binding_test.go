package api

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
)

// loopback is a [Transport] that serves the endpoints of one pattern to a caller.
type loopback struct {
	caller   auth.Reader
	bindings []Binding
}

func asAdmin(bindings ...Binding) loopback { return loopback{auth.Reader{Admin: true}, bindings} }

func (l loopback) Call(ctx context.Context, method, path string, body []byte) (response []byte, err error) {
	err = errors.New("no route matches " + path)
	mux := http.NewServeMux()
	mux.HandleFunc(l.bindings[0].Pattern(), func(_ http.ResponseWriter, r *http.Request) {
		response, err = Serve(l.bindings, Request{Request: r, Caller: &l.caller})
	})
	mux.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, method, path, bytes.NewReader(body)))
	return response, err
}

func revocations() []Binding {
	return []Binding{
		RevokePerson.Bind(func(_ Request, q Revocation) (PersonRevoked, error) {
			return PersonRevoked{Made: []string{q.Person}}, nil
		}),
		RevokeToken.Bind(func(_ Request, q Revocation) (Token, error) { return Token{ID: q.Token}, nil }),
	}
}

func TestURLParametersReachHandler(t *testing.T) {
	node := asAdmin(Debug.Bind(func(_ Request, q DebugQuery) ([]byte, error) {
		return []byte(q.Part + " " + q.Seconds), nil
	}))

	got, err := Debug.Call(t.Context(), node, DebugQuery{Part: "cpu.pprof", Seconds: "1&ü=?"})
	if want := "cpu.pprof 1&ü=?"; err != nil || string(got) != want {
		t.Errorf("Call = %q, %v, want %q", got, err, want)
	}
}

func TestRequestSelectsEndpointOfSharedPattern(t *testing.T) {
	node := asAdmin(revocations()...)

	if got, err := RevokeToken.Call(t.Context(), node, Revocation{Token: "ci"}); err != nil || got.ID != "ci" {
		t.Errorf("RevokeToken = %+v, %v, want the token ci", got, err)
	}
	if got, err := RevokePerson.Call(t.Context(), node, Revocation{Person: "a"}); err != nil || len(got.Made) != 1 {
		t.Errorf("RevokePerson = %+v, %v, want one name in Made", got, err)
	}
}

func TestAdminEndpointRefusesOtherCallers(t *testing.T) {
	node := loopback{auth.Reader{Name: "ci"}, revocations()}

	if _, err := RevokeToken.Call(t.Context(), node, Revocation{}); !errors.Is(err, artifact.ErrPolicy) {
		t.Errorf("Call = %v, want a refusal", err)
	}
	_, err := RevokeToken.Invoke(node.bindings, Request{Caller: &node.caller}, Revocation{})
	if !errors.Is(err, artifact.ErrPolicy) {
		t.Errorf("Invoke = %v, want a refusal", err)
	}
}

func TestUnreadableBodyIsBadRequest(t *testing.T) {
	for name, body := range map[string]string{
		"empty":      "",
		"wrong type": `{"token":1}`,
		"too large":  `{"token":"` + strings.Repeat("x", int(RevokeToken.MaxBody)) + `"}`,
	} {
		t.Run(name, func(t *testing.T) {
			_, err := asAdmin(revocations()...).Call(t.Context(), RevokeToken.Method, RevokeToken.Path, []byte(body))
			if !errors.Is(err, artifact.ErrBadRequest) {
				t.Errorf("Call = %v, want a bad request", err)
			}
		})
	}
}

func TestURLKeepsEmptyParametersOfReleases(t *testing.T) {
	if got, want := ListTokens.URL(TokenQuery{}), "/v1/tokens?kind=&person="; got != want {
		t.Errorf("URL = %q, want %q", got, want)
	}
}

func TestQueryLeavesBodyUnread(t *testing.T) {
	body := strings.NewReader("module=body")
	r := httptest.NewRequest(http.MethodPost, "/?module=url", body)
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded") // the default of curl

	if got := PrepareImport.Query(r); got.Path != "url" || body.Len() == 0 {
		t.Errorf("Query = %+v with %d bytes left, want the module of the URL and an unread body", got, body.Len())
	}
}

func TestMissingQuorumSaysWhatDidNotHappen(t *testing.T) {
	admin := asAdmin(RevokeToken.Bind(func(Request, Revocation) (Token, error) {
		return Token{}, fmt.Errorf("there is no leader: %w", artifact.ErrNoQuorum)
	}))

	_, ofCommand := RevokeToken.Call(t.Context(), admin, Revocation{})
	_, ofPage := RevokeToken.Invoke(admin.bindings, Request{Caller: &admin.caller}, Revocation{})

	const want = "the revocation is not in force: the cluster has no quorum; start "
	for name, err := range map[string]error{"command": artifact.Explain(ofCommand), "page": ofPage} {
		if !strings.HasPrefix(err.Error(), want) {
			t.Errorf("the %s gets %q, want it to begin with %q", name, err, want)
		}
	}
}
