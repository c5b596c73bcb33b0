//go:build long

package e2e

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/server"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/remote/edge"
)

const linkTeam = harness.CompanyHost + "/team"

// linked is the link of an edge, in the process of the test.
type linked struct {
	*edge.Client
	access *auth.Access
	ledger *ledger.Ledger
	rules  atomic.Value // string
	stop   func()
}

func startLink(t *testing.T, centre, token string, transport http.RoundTripper) *linked {
	t.Helper()
	dir := t.TempDir()
	l := &linked{ledger: ledger.Open(ledger.Config{Dir: dir + "/ledger"})}
	l.rules.Store("")
	var err error
	l.Client, err = edge.New(edge.Config{URL: centre, Token: func() string { return token }, Dir: dir, Transport: transport,
		OfflineTokens: time.Hour, Ledger: l.ledger, Version: "v9.9.9", Counters: func() (int64, int64) { return 3, 1 },
		Adopt: func(_ context.Context, _, body []byte, _ note.Verifier) error {
			l.rules.Store(string(body))
			return nil
		}})
	if err != nil {
		t.Fatal(err)
	}
	l.access = auth.New(auth.Config{Verifiers: []auth.Verifier{l.Client}, Changes: l.Changes})
	ctx, cancel := context.WithCancel(context.Background())
	var g sync.WaitGroup
	g.Go(func() { l.Run(ctx) })
	l.stop = sync.OnceFunc(func() { cancel(); g.Wait(); l.ledger.Close() })
	t.Cleanup(l.stop)
	return l
}

func (l *linked) describe() string { return fmt.Sprintf("%+v %s", l.Status(), l.rules.Load()) }

// waitAnswer waits until a credential gets an answer of a class at the edge.
func (l *linked) waitAnswer(s *harness.Company, what, credential string, class error) {
	s.T.Helper()
	r := httptest.NewRequest("GET", "/", nil)
	r.SetBasicAuth("any", credential)
	var err error
	s.WaitFor(what, func() bool { err = l.access.May(r, linkTeam+"/lib"); return errors.Is(err, class) },
		func() string { return fmt.Sprint(err, " ", l.describe()) })
}

type roundTripFunc func(*http.Request) (*http.Response, error)

func (f roundTripFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// postWithToken sends a request with a token, and returns the status and the body.
func postWithToken(t *testing.T, url, token, contentType, body string) (int, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), "POST", url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if r.Header.Set("Content-Type", contentType); token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := http.DefaultTransport.RoundTrip(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(b)
}

const formType = "application/x-www-form-urlencoded"

// Two edges share a token, and a balancer sends each of their requests to another node.
func TestEdgesBehindABalancer(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	lib, other, public := s.AddPrivate("team/lib"), s.AddPrivate("hr/payroll"), s.AddPublic("public")
	feed := fmt.Sprintf(`[{"id":"GO-2030-0001","affected":[{"package":{"ecosystem":"Go","name":%q},"versions":["1.0.0"]}]}]`, public.Path)
	feeds := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, feed) }))
	defer feeds.Close()
	s.Source = append(s.Source, s.PrivateFlag())
	s.StartNodes(s.Nodes...)
	s.WaitVoters(3)
	n1, n2, n3 := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	at := func(n *harness.Node, args ...string) string {
		return strings.TrimSpace(s.MustRun(s.ArgsFor(n, args...)...))
	}
	token := at(n1, "token", "add", "paris", "--edge", "--read", linkTeam)
	ci := at(n2, "token", "add", "ci", "--read", linkTeam, "--admin")

	var turn, lostAnswers atomic.Int64
	var cut atomic.Bool
	balancer := roundTripFunc(func(r *http.Request) (*http.Response, error) {
		if cut.Load() {
			return nil, errors.New("no route to host")
		}
		r = r.Clone(r.Context())
		r.URL.Host = s.Nodes[turn.Add(1)%3].Listen
		resp, err := http.DefaultTransport.RoundTrip(r)
		if err == nil && r.URL.Path == edge.LedgerPath && lostAnswers.Add(-1) >= 0 {
			resp.Body.Close()
			return nil, errors.New("connection reset")
		}
		return resp, err
	})
	edgeSecret, _, err := edge.ParseToken(token)
	if err != nil {
		t.Fatal(err)
	}
	a, b := startLink(t, "http://centre", token, balancer), startLink(t, "http://centre", token, balancer)

	_, page := postWithToken(t, n3.URL+"/account", ci, formType, "days=1&label=laptop")
	personal := regexp.MustCompile(`mmt_p_\w+`).FindString(page)
	for _, l := range []*linked{a, b} {
		l.waitAnswer(s, "a CI token", ci, nil)
		l.waitAnswer(s, "a personal token", personal, nil)
		l.waitAnswer(s, "the edge's own token", edgeSecret, artifact.ErrLogin)
	}
	if reader, err := a.Verify(t.Context(), ci); err != nil || reader.Admin || reader.Name != "token ci" {
		t.Errorf("at the edge, the admin token is %+v, %v", reader, err)
	}
	zip, mod, info, err := a.Sums(t.Context(), lib)
	if wantZip, wantMod := s.Vault.Sums(lib); zip != wantZip || mod != wantMod || !strings.Contains(string(info), "v1.0.0") {
		t.Errorf("Sums: %s %s %s, %v", zip, mod, info, err)
	}
	if _, _, _, err := a.Sums(t.Context(), other); !errors.Is(err, artifact.ErrPolicy) {
		t.Errorf("Sums beyond the edge's right: %v", err)
	}
	if _, _, _, err := a.Sums(t.Context(), module.Version{Path: lib.Path, Version: "v2.0.0+incompatible"}); !artifact.IsAbsent(err) {
		t.Errorf("Sums of a missing version: %v", err)
	}

	// The rules and their feed arrive, without the names beyond the edge's right.
	at(n3, "policy", "apply", s.Write("policy.yaml",
		fmt.Sprintf("rules: [{deny: example.com/bad}, {deny: %s}, {advisories: %q}]", other.Path, feeds.URL)))
	digest := sha256.Sum256([]byte(feed))
	for _, l := range []*linked{a, b} {
		s.WaitFor("the policy", func() bool { return strings.Contains(l.describe(), hex.EncodeToString(digest[:])) }, l.describe)
	}
	if rules := a.describe(); !strings.Contains(rules, "example.com/bad") || strings.Contains(rules, "payroll") {
		t.Errorf("the rules are %s", rules)
	}
	s.WaitFor("the feed", func() bool {
		body, err := a.OpenFeed(t.Context(), hex.EncodeToString(digest[:]))
		if err != nil {
			return false
		}
		defer body.Close()
		got, _ := io.ReadAll(body)
		return string(got) == feed
	}, a.describe)

	// Rows from an outage arrive once, although the answers to three batches are lost.
	s.WantStatus(harness.CompanyLogin(n1.Process, edgeSecret), "/"+lib.Path+"/@v/v1.0.0.zip", http.StatusOK)
	cut.Store(true)
	lostAnswers.Store(3)
	for _, l := range []*linked{a, a, b} {
		l.ledger.Record("token ci", lib, "", time.Now())
		l.ledger.Record("10.1.2.3", public, "", time.Now())
	}
	cut.Store(false)
	var who string
	s.WaitFor("the rows", func() bool {
		who, _, _ = s.TryRun(s.ArgsFor(n2, "who", "--csv")...)
		return lostAnswers.Load() <= -2 && a.Status().Unsent+b.Status().Unsent == 0 && strings.Count(who, ",3,,paris\n") == 2
	}, func() string { return who })
	if strings.Count(who, "\n") != 3 || !strings.Contains(who, lib.Path+",v1.0.0,token ci,") {
		t.Errorf("who lists more or other rows than those of the edge's clients:\n%s", who)
	}
	waitLogContains(t, n1.Process, "advisory feed updated")
	s.WantContains(at(n1, "affected"), "10.1.2.3", "GO-2030-0001", "paris")

	for _, n := range s.Nodes {
		s.WaitFor("the edges in the status", func() bool {
			who = at(n, "status")
			return strings.Contains(who, "paris: current, 2 running, lag none, hit rate 75%")
		}, func() string { return who })
	}
	s.WantContains(s.WantStatus(n1.Process, "/metrics", http.StatusOK), `modmirror_edges_running{edge="paris"} 2`,
		`modmirror_edges_hit_ratio{edge="paris"} 0.75`)
	waitPageContains(s.PolicySite, n1.Process, "/metrics", `modmirror_edges_lag_seconds{edge="paris"} 0`)
	s.WantContains(s.WantStatus(n2.Process, "/health", http.StatusOK), "<td>paris</td>", "75%", "v9.9.9")
	s.WantContains(at(n1, "token", "list"), "(edge)")

	// Revocations arrive while a node is gone.
	n3.Kill()
	s.WaitFor("the revocation of the personal token", func() bool {
		status, _ := postWithToken(t, n1.URL+"/v1/me/tokens/revoke", personal, "application/json", "{}")
		return status == http.StatusOK || status == http.StatusUnauthorized
	}, n1.Output)
	a.waitAnswer(s, "a revoked personal token", personal, artifact.ErrLogin)
	a.waitAnswer(s, "its parent", ci, nil)
	s.RunUnconfirmed(s.ArgsFor(n1, "token", "revoke", "ci")...)
	b.waitAnswer(s, "a revoked CI token", ci, artifact.ErrLogin)
	rotated, _ := s.RunUnconfirmed(s.ArgsFor(n1, "token", "rotate", "paris", "--overlap", "0")...)
	next := startLink(t, n2.URL, strings.TrimSpace(rotated), nil)
	a.waitAnswer(s, "a revoked edge", ci, edge.ErrRevoked)
	s.WaitFor("the rotated token", func() bool { return next.Status().Current }, next.describe)
	next.stop()
}

// The token of an edge does no more than no token, on every route but those that an edge needs.
func TestStolenEdge(t *testing.T) {
	t.Parallel()
	s := &guardSite{Company: harness.NewCompany(t, 0), tokens: map[string]string{}}
	lib, other := s.AddPrivate("team/lib"), s.AddPrivate("hr/payroll")
	s.p = s.Start(s.KeyFlag(), s.PrivateFlag())
	operator := func(args ...string) string {
		return strings.TrimSpace(s.MustRun(append(args, "--data-dir", s.Data)...))
	}
	whole := operator("token", "add", "stolen", "--edge", "--read", linkTeam)
	secret, _, err := edge.ParseToken(whole)
	if err != nil {
		t.Fatal(err)
	}
	s.tokens["edge"] = secret
	s.WantStatus(harness.CompanyLogin(s.p, s.AddReadToken("ci", "*")), "/"+other.Path+"/@v/v1.0.0.zip", http.StatusOK)
	s.WantStatus(harness.CompanyLogin(s.p, secret), "/"+lib.Path+"/@v/v1.0.0.zip", http.StatusOK)
	s.WantStatus(harness.CompanyLogin(s.p, secret), "/"+other.Path+"/@v/v1.0.0.zip", http.StatusForbidden)
	operator("policy", "apply", s.Write("policy.yaml", "rules: [{deny: "+lib.Path+"}]"))
	state := func() string {
		return operator("cluster", "audit") + operator("token", "list", "--kind", "all") + operator("waiver", "list")
	}
	before := state()

	rows := guardRows()
	needed := regexp.MustCompile(`^(MODULE/|/sumdb/|/cached-only/sumdb/|/index$|/vulndb|/v1/edge/)`)
	for _, route := range routesOf(t, server.ClientPort) {
		if len(rows[route.Path()]) == 0 {
			t.Errorf("the route %s has no rows in guardRows", route.Pattern)
		}
		for _, row := range rows[route.Path()] {
			status, body := s.ask(row, lib, guardEscapes[0], "edge")
			anonymous, _ := s.ask(row, lib, guardEscapes[0], "anonymous")
			isRefused := status == http.StatusUnauthorized || status == http.StatusForbidden
			if !needed.MatchString(route.Path()) && status != anonymous && !isRefused ||
				strings.Contains(body, "payroll") || status >= 500 {
				t.Errorf("%s %s: %d %.300q; without a token: %d", row.method, row.url, status, body, anonymous)
			}
		}
	}
	for _, q := range []struct{ path, token, contentType, body string }{
		{"/signin", "", formType, "token=" + secret},
		{"/account", secret, formType, "days=1"},
		{"/refused/" + lib.String(), secret, formType, "reason=please"},
		{"/v1/waivers", secret, "application/json", `{"module":"` + lib.Path + `","version":"v1.0.0","reason":"please"}`},
		{"/v1/me/tokens/revoke", secret, "application/json", "{}"},
		{"/warm", secret, "text/plain", "example.com/any@v1.0.0\n"},
	} {
		if status, body := postWithToken(t, s.p.URL+q.path, q.token, q.contentType, q.body); status != http.StatusForbidden {
			t.Errorf("POST %s: %d %.300q", q.path, status, body)
		}
	}

	// Its rows carry its name, whatever they say.
	future := time.Now().AddDate(50, 0, 0)
	row := func(mv module.Version, client string) ledger.Row {
		return ledger.Row{Client: client, Module: mv.Path, Version: mv.Version, First: future, Last: future, Count: 7, Edge: "paris"}
	}
	batch, _ := json.Marshal(edge.Batch{Instance: "AAAAAAAA", Now: time.Now(), Rows: []ledger.Row{
		row(lib, "token ci\x1b[2J"), row(other, "token ci"), row(module.Version{Path: "<script>", Version: "v1.0.0"}, "x")}})
	for body, want := range map[string]int{string(batch): 200, "[": 400, `{"instance":"../.."}`: 400,
		`{"instance":"AAAAAAAA","rows":[` + strings.Repeat("{},", edge.MaxRows) + "{}]}": 400} {
		if status, text := postWithToken(t, s.p.URL+edge.LedgerPath, secret, "application/json", body); status != want {
			t.Errorf("the batch %.60s: %d %s", body, status, text)
		}
	}
	var who ledger.Answer
	if err := json.Unmarshal([]byte(operator("who", "--json")), &who); err != nil || len(who.Rows) != 2 ||
		who.Rows[0].Module != other.Path || who.Rows[0].Count != 1 || who.Rows[0].Edge != "" ||
		who.Rows[1].Edge != "stolen" || who.Rows[1].Last.After(time.Now()) || strings.Contains(who.Rows[1].Client, "\x1b") {
		t.Errorf("who: %+v, %v", who.Rows, err)
	}
	if after := state(); after != before {
		t.Errorf("the centre has changed from\n%s\nto\n%s", before, after)
	}
	if out, code := s.Site.RunWithExitCode("token", "add", "both", "--edge", "--admin",
		"--data-dir", s.Data); code == 0 {
		t.Errorf("an edge became an admin: %s", out)
	}
}

// A job logs in at an edge with its JWT, after many wrong guesses of other clients.
func TestJWTAtAnEdge(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 1)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	issuer := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var answer any = jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), KeyID: "1"}}}
		if r.URL.Path != "/keys" {
			answer = map[string]string{"issuer": "https://" + r.Host, "jwks_uri": "https://" + r.Host + "/keys"}
		}
		_ = json.NewEncoder(w).Encode(answer) // the client may have gone
	}))
	defer issuer.Close()
	n := s.Nodes[0]
	n.Env = []string{"SSL_CERT_FILE=" + s.Write("issuer.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issuer.Certificate().Raw})))}
	s.LaunchWith(n, append(s.Flags(), "--require-login", "--config", s.Write("modmirror.yaml", fmt.Sprintf(
		"oidc: [{issuer: %q, audience: modmirror, rules: [{claims: {repository_owner: acme}, read: %s}]}]", issuer.URL, linkTeam)))...)
	if err := n.WaitReady(time.Minute); err != nil {
		t.Fatal(err)
	}
	jobOf := func(owner string) string {
		signer, _ := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, (&jose.SignerOptions{}).WithHeader("kid", "1"))
		token, err := jwt.Signed(signer).Claims(map[string]any{"iss": issuer.URL, "aud": "modmirror", "sub": "job", "repository_owner": owner,
			"exp": time.Now().Add(time.Hour).Unix()}).Serialize()
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	l := startLink(t, n.URL, s.MustRun("token", "add", "paris", "--edge", "--data-dir", s.Data), nil)
	s.WaitFor("the link", func() bool { return l.Status().Current }, l.describe)
	for i := range 30 {
		for _, guess := range []string{fmt.Sprint("mmt_0123456789abcdef_", i), jobOf("stranger")} {
			if _, err := l.Verify(t.Context(), guess); err == nil || errors.Is(err, artifact.ErrUnavailable) {
				t.Fatalf("guess %d: %v", i, err)
			}
		}
	}
	l.waitAnswer(s, "the job", jobOf("acme"), nil)
	// The address of the edge has not used up its guesses, which would give 429.
	s.WantStatus(harness.CompanyLogin(n.Process, "wrong"), "/example.com/m/@v/list", http.StatusUnauthorized)
}

// A zip that clients use only at an edge stays at a centre with --max-size.
func TestCentreKeepsWhatAnEdgeUses(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	used, unused := s.AddPublic("used"), s.AddPublic("idle")
	p, size := s.Start(), 0
	for _, mv := range []module.Version{used, unused} { // the used one is the older one
		size += len(s.WantStatus(p, "/"+mv.Path+"/@v/v1.0.0.zip", http.StatusOK))
	}
	token := s.MustRun("token", "add", "paris", "--edge", "--data-dir", s.Data)
	s.MustStop(p)

	p = s.Start("--max-size", "1GB", "--keep-recent", "1s")
	l := startLink(t, p.URL, token, nil)
	applied := func() float64 {
		return harness.MetricIn(s.WantStatus(p, "/metrics", http.StatusOK), "modmirror_replicate_applied_index")
	}
	s.WaitFor("the link", func() bool { return l.Status().Current }, l.describe)
	before := applied()
	l.ledger.Record("10.1.2.3", used, "", time.Now())
	s.WaitFor("the commit of the use", func() bool { return l.Status().Unsent == 0 && applied() > before }, l.describe)
	l.stop()
	s.WantContains(s.MustRun("status", "--data-dir", s.Data), "paris: stopped")
	s.MustStop(p)

	p = s.Start("--max-size", fmt.Sprint(size-1, "B"), "--keep-recent", "1s")
	s.WaitFor("a drop", func() bool {
		return harness.MetricIn(s.WantStatus(p, "/metrics", http.StatusOK), "modmirror_room_dropped_total") > 0
	}, p.Output)
	s.WantStatus(p, "/cached-only/"+used.Path+"/@v/v1.0.0.zip", http.StatusOK)
}

// A restored centre keeps its key and its tokens. It has a new id, older rules and no ledger.
func TestEdgeOfARestoredCentre(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	var centre atomic.Pointer[harness.Process]
	centre.Store(s.Start())
	token := s.MustRun("token", "add", "paris", "--edge", "--data-dir", s.Data)
	early := s.AddReadToken("early", linkTeam)
	s.MustRun("backup", s.Dir+"/backup", "--data-dir", s.Data)
	late := s.AddReadToken("late", linkTeam)
	s.MustRun("policy", "apply", s.Write("policy.yaml", "rules: [{deny: example.com/bad}]"), "--data-dir", s.Data)
	l := startLink(t, "http://centre", token, roundTripFunc(func(r *http.Request) (*http.Response, error) {
		r = r.Clone(r.Context())
		r.URL.Host = strings.TrimPrefix(centre.Load().URL, "http://")
		return http.DefaultTransport.RoundTrip(r)
	}))
	var who string
	hasRow := func() bool {
		who, _, _ = s.TryRun("who", "--csv", "--data-dir", s.Data)
		return strings.HasSuffix(who, ",1,,paris\n")
	}
	l.waitAnswer(s, "a token from after the backup", late, nil)
	l.ledger.Record("token late", module.Version{Path: "example.com/m", Version: "v1.0.0"}, "", time.Now())
	s.WaitFor("the row", hasRow, func() string { return who })

	s.MustStop(centre.Load())
	s.Data = s.Dir + "/restored"
	s.MustRun("restore", s.Dir+"/backup", "--data-dir", s.Data, "--sumdb", s.DB.Key())
	centre.Store(s.Start())
	l.waitAnswer(s, "a token that the restored centre lacks", late, artifact.ErrLogin)
	l.waitAnswer(s, "a token from before the backup", early, nil)
	s.WaitFor("the restored rules", func() bool { return !strings.Contains(l.describe(), "example.com/bad") },
		l.describe)
	s.WaitFor("the row at the restored centre", hasRow, func() string { return who })
}

// A hold is the centre's decision, which an edge only passes on. Its row must name the client.
func TestHoldAtAnEdgeIsInTheLedger(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	young := s.AddPublic("young")
	centre := s.Start("--access-log", s.Dir+"/access.log")
	token := s.Write("edge.token", s.MustRun("token", "add", "paris", "--edge", "--data-dir", s.Data))
	s.MustRun("policy", "apply", s.Write("policy.yaml", "rules: [{hold: example.com/young, for: 7d}]"), "--data-dir", s.Data)
	p, err := harness.StartProcess(s.Bin, s.Dir, s.Dir+"/edge.log", s.Env(), []string{"--data-dir", s.Dir + "/edge",
		"--edge", centre.URL, "--edge-token-file", token, "--cache-size", "1GB", "--sumdb", s.DB.Key()})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Kill()
	s.WantResponse(p, "/"+young.Path+"/@v/v1.0.0.zip", http.StatusForbidden, "hold")
	var who string
	s.WaitFor("the refusal", func() bool {
		who = s.MustRun("who", "--refused", "--csv", "--data-dir", s.Data)
		return strings.HasSuffix(who, ",1,centre,paris\n")
	}, func() string { return who })
	if strings.Count(who, "\n") != 2 || !strings.Contains(who, ",127.0.0.1,") {
		t.Errorf("want one row, of the client:\n%s", who)
	}
	s.WaitFor("the edge in the access log", func() bool {
		return strings.Contains(harness.ReadFile(t, s.Dir+"/access.log"), `"token paris"`)
	}, centre.Output)
}

// An open poll ends with a change, and when its node begins to drain. 50 polls leave room for clients
// at their address.
func TestOpenPolls(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	p := s.Start("--drain-timeout", "20s")
	removal := []string{"remove", "example.com/bad@v1.0.0", "--reason", "test"}
	s.MustRun(append(removal, "--data-dir", s.Data)...)
	secret, _, _ := edge.ParseToken(s.MustRun("token", "add", "paris", "--edge", "--data-dir", s.Data))
	q := edge.Poll{Report: edge.Report{Instance: "AAAAAAAA"}}
	poll := func(q edge.Poll) (int, string) {
		body, _ := json.Marshal(q)
		return postWithToken(t, p.URL+edge.PollPath, secret, "application/json", string(body))
	}
	catchUp := func() { // the last poll is without news, so the next one stays open
		for q.Wait = 0; ; q.Wait = 1 {
			var news edge.News
			if _, body := poll(q); json.Unmarshal([]byte(body), &news) != nil {
				t.Fatal(body)
			}
			if news.Mark == q.Mark && news.Rules == nil && q.Wait > 0 {
				q.Wait = 25
				return
			}
			if q.Mark = news.Mark; news.Rules != nil {
				q.Rules = fmt.Sprintf("%x", sha256.Sum256(news.Rules))
			}
		}
	}
	waitRunning := func(want int) {
		s.WaitFor("the polls", func() bool {
			return harness.MetricIn(s.WantStatus(p, "/metrics", http.StatusOK), `modmirror_edges_running{edge="paris"}`) == float64(want)
		}, p.Output)
	}
	var g sync.WaitGroup
	s.AddReadToken("ci", linkTeam)
	// These changes wait for no confirmation, which the polls of this test would not send.
	for i, change := range [][]string{{"token", "rotate", "ci"}, append(removal, "--undo")} {
		catchUp()
		q.Report.Instance = fmt.Sprint("CHANGED", i)
		waitEnds := time.Now().Add(time.Duration(q.Wait) * time.Second)
		g.Go(func() {
			if status, body := poll(q); status != http.StatusOK || time.Now().After(waitEnds) {
				t.Errorf("%q has not ended the poll: %d %s", change, status, body)
			}
		})
		waitRunning(2 + i)
		s.MustRun(append(change, "--data-dir", s.Data)...)
		g.Wait()
	}

	catchUp()
	var answered atomic.Int64
	for i := range 50 {
		q := q
		q.Report.Instance = fmt.Sprintf("%08d", i)
		g.Go(func() {
			if status, _ := poll(q); status == http.StatusServiceUnavailable {
				answered.Add(1)
			}
		})
	}
	waitRunning(53)
	s.WantStatus(p, "/"+s.AddPublic("m").Path+"/@v/v1.0.0.zip", http.StatusOK)
	s.MustStop(p)
	if g.Wait(); answered.Load() != 50 || strings.Contains(p.Output(), "were aborted") {
		t.Errorf("%d polls were answered:\n%s", answered.Load(), p.Output())
	}
}
