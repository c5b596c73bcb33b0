package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/feature/signin"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/replicate/catalog"
	"modmirror/replicate/tokens"
)

// signedIn signs a person in at a node, and returns the secrets of the session and a personal token.
func signedIn(z *zones, at *simNode, id tokens.Identity) (session, token string) {
	z.t.Helper()
	p, ctx := at.serving().n.logins.People, z.t.Context()
	session, row, err := p.SignIn(ctx, id, "browser")
	token, hash := catalog.NewPersonalSecret()
	if err == nil {
		row, err = p.Issue(ctx, new(tokens.ReaderOf(row)), tokens.Request{Hash: hash, Label: "laptop", Lifetime: 1000 * 24 * time.Hour})
	}
	if err != nil || time.Until(row.Expires) > tokens.DefaultMaxSSO {
		z.t.Errorf("sign in %s: expires %v, %v", id.Name, row.Expires, err)
	}
	return session, token
}

// wantAnswer sends a request with a token over loopback. A body makes it a POST.
func wantAnswer(z *zones, n *simNode, token, path, body string, status int, text string) string {
	z.t.Helper()
	r := httptest.NewRequestWithContext(z.t.Context(), http.MethodGet, path, strings.NewReader(body))
	if r.RemoteAddr = "127.0.0.1:4000"; body != "" {
		r.Method = http.MethodPost
	}
	r.Header.Set("Authorization", "Bearer "+token)
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("X-Forwarded-Prefix", "/go")
	w := httptest.NewRecorder()
	n.serving().n.port.ServeHTTP(w, r)
	if w.Code != status || !strings.Contains(w.Body.String(), text) {
		z.t.Errorf("%s %s at %s: %d, want %d and %q:\n%s", path, body, n.name, w.Code, status, text, w.Body)
	}
	return w.Body.String()
}

// Personal tokens and sessions work on all nodes at once, and stop working on all nodes. The clock
// is simulated.
func TestTokensOfPeople(t *testing.T) {
	private := func(n *simNode) {
		n.private = privateOf("[{match: " + simSecret + ", upstream: 'http://" + simUpstream + "'}]")
	}
	inZones(t, 1, private, func(z *zones) {
		t := z.t
		z.sleep(30 * time.Second) // for the feature level
		lead := z.lead().node
		near, far := z.nodes[(lead.number+1)%3], z.nodes[(lead.number+2)%3]
		const advice = "modmirror login http://example.com/go\n"

		// The follower has not received the commit when the request arrives.
		z.net.setCut(lead.ip, far.ip, true)
		session, alice := signedIn(z, lead, tokens.Identity{Name: "Alice@example.com", Read: []string{simSecret + "/a"}})
		if _, err := far.serving().n.replica.Catalog.TokenOf(t.Context(), alice); err == nil {
			t.Error("the follower does not lag")
		}
		time.AfterFunc(100*time.Millisecond, z.net.heal) // simulated time, so the request arrives first
		wantAnswer(z, far, alice, "/v1/me", "", 200, `"name": "person Alice@example.com"`)
		wantAnswer(z, far, session, "/v1/me", "", 401, advice)
		wantAnswer(z, far, "mmt_p_GUESS", "/"+simSecret+"/a/@v/list", "", 401, advice)
		wantAnswer(z, far, alice, "/"+simSecret+"/@v/list", "", 404, "only modules below")
		wantAnswer(z, far, alice, "/"+simSecret+"/@v/v1.0.0.zip", "", 403, "no permission")
		wantAnswer(z, far, alice, "/"+simSecret+"/b/@v/list", "", 403, "no permission")
		wantAnswer(z, far, alice, "/v1/tokens", "", 403, "not an admin")

		// An expired token gets the same advice.
		people := near.serving().n.logins.People
		short, shortHash := catalog.NewPersonalSecret()
		_, row, err := people.SignIn(t.Context(), tokens.Identity{Name: "short@example.com"}, "")
		if err == nil {
			_, err = people.Issue(t.Context(), new(tokens.ReaderOf(row)), tokens.Request{Hash: shortHash, Lifetime: time.Minute})
		}
		if err != nil {
			t.Error(err)
		}
		z.sleep(2 * time.Minute)
		if got := wantAnswer(z, far, short, "/"+simSecret+"/a/@v/list", "", 401, advice); !strings.Contains(got, "expired at") {
			t.Errorf("got %q, want the time of the expiry", got)
		}

		// Owners see and revoke only their own tokens.
		_, boss := signedIn(z, near, tokens.Identity{Name: "boss@example.com", Admin: true})
		var own []api.Token
		if err := json.Unmarshal([]byte(wantAnswer(z, near, alice, "/v1/me/tokens", "", 200, "laptop")), &own); err != nil || len(own) != 2 {
			t.Errorf("own tokens: %v, %v", own, err)
			return
		}
		wantAnswer(z, near, boss, "/v1/me/tokens/revoke", `{"token":"`+own[0].ID+`"}`, 403, "has no token")
		_, second := signedIn(z, near, tokens.Identity{Name: "boss@example.com", Admin: true})
		wantAnswer(z, near, second, "/v1/me/tokens/revoke", `{}`, 200, `"current": true`)
		wantAnswer(z, far, second, "/v1/me", "", 401, advice)

		// A personal token can administer, but cannot create an admin token, not even through a
		// session.
		hash := `"hash":"` + strings.Repeat("ab", 32) + `"`
		request := api.TokenRequest{Name: "root", Admin: true, Hash: strings.Repeat("ab", 32)}
		wantAnswer(z, near, boss, "/v1/tokens", `{"name":"root","admin":true,`+hash+`}`, 403, "cannot create or rotate")
		n := near.serving().n
		reader, err := n.logins.Access.Verify(t.Context(), boss)
		if err != nil {
			t.Error(err)
			return
		}
		_, pasted, err := n.logins.People.Session(t.Context(), reader, "")
		r := httptest.NewRequest(http.MethodPost, "/", nil)
		_, refused := signin.Tokens{Raft: n.cluster.Raft}.AddToken(api.Request{Request: r, Caller: new(tokens.ReaderOf(pasted))}, request)
		if err != nil || !errors.Is(refused, artifact.ErrPolicy) {
			t.Errorf("the session of a personal token makes an admin token: %v, %v", err, refused)
		}
		if _, _, err := n.logins.People.Session(t.Context(), &auth.Reader{Name: "a job of an issuer"}, ""); !errors.Is(err, artifact.ErrPolicy) {
			t.Errorf("a JWT signs in: %v", err)
		}
		wantAnswer(z, near, boss, "/v1/tokens", `{"name":"ci","read":["secret.exmaple"],`+hash+`}`, 200, "matches no private")

		// One request revokes all tokens of a person.
		wantAnswer(z, near, boss, "/v1/tokens?person=alice@example.com&kind=personal", "", 200, "laptop")
		if list := wantAnswer(z, near, boss, "/v1/tokens", "", 200, `"ci"`); strings.Contains(list, "laptop") {
			t.Errorf("the plain list has personal tokens:\n%s", list)
		}
		wantAnswer(z, near, boss, "/v1/tokens/revoke", `{"person":"alice@example.com"}`, 200, own[0].ID)
		for _, n := range z.nodes {
			wantAnswer(z, n, alice, "/v1/me", "", 401, advice)
			wantAnswer(z, n, alice, "/v1/setup", "", 401, advice)
		}

		// It names the CI tokens that the person made, also through another one.
		root := catalog.Token{Name: "root"}
		rootSecret := root.NewSecret()
		_, adminSession, _ := n.logins.People.SignIn(t.Context(), tokens.Identity{Name: "gone@example.com", Admin: true}, "")
		request.Hash = fmt.Sprintf("%x", root.Hash)
		if _, err := (signin.Tokens{Raft: n.cluster.Raft}).AddToken(api.Request{Request: r, Caller: new(tokens.ReaderOf(adminSession))}, request); err != nil {
			t.Error(err)
		}
		wantAnswer(z, near, rootSecret, "/v1/tokens", `{"name":"backdoor","read":["*"],`+hash+`}`, 200, "backdoor")
		var gone api.PersonRevoked
		_ = json.Unmarshal([]byte(wantAnswer(z, near, boss, "/v1/tokens/revoke", `{"person":"gone@example.com"}`, 200, "")), &gone)
		if got := strings.Join(gone.Made, " "); got != "backdoor root" {
			t.Errorf("the person made %q, want backdoor and root", got)
		}

		// So does the revocation of an admin token, and that token's tokens remain.
		wantAnswer(z, near, boss, "/v1/tokens/revoke", `{"token":"root"}`, 200, `"backdoor"`)
		wantAnswer(z, near, boss, "/v1/tokens", "", 200, `"backdoor"`)

		// A sweep without expired tokens commits nothing, and only the leader sweeps.
		sweeps := func(n *simNode, after time.Duration) bool {
			tokens := n.serving().n.replica.Tokens
			before, _ := tokens.Applied(t.Context())
			err := tokens.Sweep(t.Context(), time.Now().Add(after))
			now, _ := tokens.Applied(t.Context())
			return err != nil || now > before
		}
		if sweeps(lead, 0) || sweeps(far, 24*time.Hour) || !sweeps(lead, 24*time.Hour) || sweeps(lead, 24*time.Hour) {
			t.Error("want one sweep, by the leader, after the sessions have expired")
		}

		// Without a quorum, existing tokens still work, but no new token is created.
		z.cutOff(far.zone)
		z.sleep(30 * time.Second)
		began := time.Now()
		_, _, err = far.serving().n.logins.People.SignIn(t.Context(), tokens.Identity{Name: "new"}, "")
		if !errors.Is(err, artifact.ErrNoQuorum) || !strings.Contains(err.Error(), "keep working") || time.Since(began) > 10*time.Second {
			t.Errorf("a sign-in without a quorum, after %v: %v", time.Since(began), err)
		}
		wantAnswer(z, far, boss, "/v1/me", "", 200, "boss@")
		wantAnswer(z, far, "mmt_p_GUESS", "/v1/me", "", 401, advice)
		z.net.heal()
		z.sleep(time.Minute)
		z.awaitAll()
	})
}
